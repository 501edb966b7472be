"""A cluster of machines with workers and the change feed, which is operated by the commands of the manual."""

import contextlib
import io
import re
import threading
from itertools import count

from dynafast import Client
from dynafast.cli.main import main
from tests.cluster.load import Load, eventually
from tests.cluster.workers import Crew
from tests.storage.disks import small_disk

SETTLE_S = 120
LOCAL_OPTIONS = re.compile(r" --(data|listen|join) \S+| &$")


def unwrapped(output):
    """Join the lines that end with a backslash, as a shell does."""
    return re.sub(r"\\\n *", "", output)


class Machines(contextlib.ExitStack):
    """The first machine must be m1, through which the others join. It ends all processes when it is closed."""

    def __init__(self, directory):
        super().__init__()
        self.running = {}
        self._directory, self._numbers = directory, count()
        self._increments = 0

    def serve(self, command, *, has_small_disk=False):
        """Run a ``dynafast serve`` command on a new machine, with a directory and addresses of this test."""
        name = re.search(r"--(?:name|replace) (\S+)", command)[1]
        directory = self._directory / str(next(self._numbers))
        directory.mkdir(parents=True)
        machine = Crew(directory, name=name)
        if has_small_disk:
            self.enter_context(small_disk(machine.folder))
        self.callback(machine.end)
        self.start(machine, command)

    def start(self, machine, command):
        """Run such a command on the data directory of *machine*."""
        cluster = ["--join", self.address] if self.running else ["--partitions", "64"]
        machine.options = [
            *LOCAL_OPTIONS.sub("", command).split()[2:],
            "--listen",
            "127.0.0.1:0",
            "--feed",
            "1h",
            *cluster,
        ]
        machine.start()
        self.running[machine.name] = machine

    @property
    def address(self):
        return self.running["m1"].addresses[0]

    def client(self, timeout=10.0):
        return Client([self.address], timeout=timeout)

    def load(self, prefix=b""):
        return Load(self, workers=1, prefix=prefix, pause_s=0.04)

    def attempt(self, command):
        """Run a command in this process. Return its exit status and its output."""
        output, statuses = io.StringIO(), []
        words = [*command.split()[1:], "--at", self.address]
        thread = threading.Thread(target=lambda: statuses.append(main(words)), daemon=True)  # --wait has no time limit
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            thread.start()
            thread.join(SETTLE_S)
        assert statuses, (command, output.getvalue())
        return statuses[0], output.getvalue()

    def run(self, command):
        status, output = self.attempt(command)
        assert status == 0, (command, output)
        return output

    def members(self, at=None):
        with self.client() as client:
            return client.status(at=at or self.address)["members"]

    def lose(self, *names):
        """Kill machines, and wait until each node has noticed, since a command may ask any of them."""

        def have_noticed():
            views = [self.members(address) for machine in self.running.values() for address in machine.addresses]
            return not any(it["alive"] for view in views for it in view if it["host"] in names)

        for name in names:
            self.running.pop(name).end()
        eventually(have_noticed, f"{names} are down", every_s=0.2)

    def advice(self, name):
        """Return the one command that ``status`` advises for a host or a worker."""
        eventually(lambda: f"--replace {name}" in self.run("dynafast status"), f"advice for {name}", every_s=0.3)
        [command] = re.findall(rf"dynafast serve .*--replace {name}\b.*", unwrapped(self.run("dynafast status")))
        return command

    def settle(self):
        """Wait until the running workers are the only members, and ``check`` succeeds."""
        expected = {(name, address, "up") for name, machine in self.running.items() for address in machine.addresses}

        def is_settled():
            members = {(it["host"], it["address"], it["status"]) for it in self.members()}
            return members == expected and self.attempt("dynafast check")[0] == 0

        eventually(is_settled, "check succeeds", within_s=SETTLE_S, every_s=0.3)

    def increment(self):
        """Check that an atomic counter has kept all its increments."""
        self._increments += 1
        with self.client() as client:
            assert client.atomic.increment("counter") == self._increments

    def assert_whole(self, load):
        """Check that each write that *load* has had acknowledged is readable, and each key is on three machines."""
        self.settle()
        with self.client() as client:
            for key in load.written_keys():  # before any read can repair it
                holders = [
                    name
                    for name, machine in self.running.items()
                    if any(client.ring(key, at=address)["here"]["versions"] for address in machine.addresses)
                ]
                assert len(holders) >= 3, (key, holders)
        load.assert_nothing_lost(self)
