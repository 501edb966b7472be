"""Three machines with TLS, of which the first has workers. Each can run any release."""

from contextlib import ExitStack

from dynafast import Client
from dynafast.protocol.access import Level
from dynafast.security.authority import Authority
from tests.cluster.load import eventually
from tests.cluster.workers import Crew

WORKERS = {"a": 2, "b": None, "c": None}
NODES = 4
CONVERGE_S = 90.0


class Machines(ExitStack):
    """The data directories are in *folder*. A data directory holds no certificate, so these are new each time.

    Nodes dial the addresses that they have saved. So they listen in the loopback *network*, which no other test uses.
    """

    def __init__(self, folder, network, *, has_zones=False):
        super().__init__()
        authority = Authority.create(folder / "ca")
        self.tls = {"ca": str(authority.folder / "authority.crt"), "token": authority.token("tests", Level.ADMIN)}
        self.all = []
        for number, (name, workers) in enumerate(WORKERS.items(), 1):
            host = f"{network}.{number}"
            options = ["--listen", f"{host}:17411", "--resp", f"{host}:17511", "--host", name, "--memory", "64"]
            options += ["--certs", str(authority.node(name, [host]))]
            options += ["--zone", f"zone-{name}"] if has_zones else []
            options += ["--partitions", "4"] if number == 1 else ["--join", f"{network}.1:17411"]
            self.all.append(Crew(folder, *options, name=name, workers=workers))

    def launch(self, command, machine):
        machine.command = command
        machine.launch()
        self.callback(machine.end)

    def start(self, command, *machines):
        """Start some machines at the same time, or all."""
        for machine in machines or self.all:
            self.launch(command, machine)
        for machine in machines or self.all:
            machine.await_ready()

    def addresses(self, *machines):
        return [f"tls://{address}" for machine in machines or self.all for address in machine.addresses]

    def client(self, *machines, timeout=30):
        return Client(self.addresses(*machines), timeout=timeout, **self.tls)

    def wait_until_clean(self):
        """Wait until all nodes see each other, and all replicas agree."""

        def is_clean():
            for address in self.addresses():
                members = client.status(at=address)["members"]
                if [(member["status"], member["alive"]) for member in members] != [("up", True)] * NODES:
                    return False
            found = client.check()
            return not (found["divergent"] or found["unreachable"] or found["hints"])

        with self.client() as client:
            eventually(is_clean, "the cluster is clean", within_s=CONVERGE_S, every_s=0.2)
