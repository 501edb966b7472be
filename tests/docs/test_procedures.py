"""The procedures of membership.md, storage.md and disasters.md, on machines with workers, with the feed on.

Each page's procedures follow one another on one cluster, since starting processes takes most of the time.
"""

import os
import shutil
import signal
from contextlib import contextmanager

import pytest

from dynafast import UnavailableError
from tests.cluster.load import eventually
from tests.cluster.machines import LOCAL_OPTIONS, SETTLE_S, Machines
from tests.docs.typist import examples


class Page:
    """Hands out the commands of a page, and remembers which are still unused."""

    def __init__(self, name):
        self.unused = [example.text for example in examples(f"docs/operations/{name}")]

    def command(self, part):
        found = next(text for text in self.unused if part in text)
        self.unused.remove(found)
        return found


@contextmanager
def under_load(machines, name):
    """Run a procedure while a client writes. No request may fail, and nothing may be lost."""
    with machines.load(name.encode()) as load:
        load.more(10)
        yield
        machines.settle()
        machines.increment()
    assert load.failures == []
    machines.assert_whole(load)


def filled(machines):
    """Write to most partitions before the first procedure, and return that load."""
    machines.settle()
    with machines.load(b"before") as load:
        load.more(100)
    machines.settle()  # the last writes may not have reached their third replica
    return load


def is_advised(command, advice):
    return LOCAL_OPTIONS.sub("", command).startswith(LOCAL_OPTIONS.sub("", advice))


def await_status(machines, text):
    eventually(lambda: text in machines.run("dynafast status"), text, every_s=0.3)


def test_membership(tmp_path):
    page = Page("membership.md")
    with Machines(tmp_path) as machines:
        machines.serve("dynafast serve --workers 2 --name m1")
        before = filled(machines)
        with under_load(machines, "grow"):
            grow(machines, page)
        monitoring = Page("monitoring.md")
        for part in ("dynafast status", "dynafast check"):
            machines.run(monitoring.command(part))
        for procedure in (replace_a_machine, replace_a_worker, add, rebalance, cancel, decommission, remove):
            with under_load(machines, procedure.__name__):
                procedure(machines, page)
        machines.assert_whole(before)
    assert page.unused == []


def grow(machines, page):
    command = page.command("--name m2")
    for name in ("m2", "m3"):
        machines.serve(command.replace("m2", name))
        machines.settle()


def replace_a_machine(machines, page):
    old = machines.running["m3"]
    machines.lose("m3")
    assert "too-few-hosts" in machines.attempt("dynafast remove m3")[1]
    command = page.command("--replace m3 ")
    assert is_advised(command, machines.advice("m3"))
    machines.serve(command)
    machines.settle()
    old.launch()
    assert old.process.wait(SETTLE_S) != 0
    assert "was removed from its cluster" in old.log


def replace_a_worker(machines, page):
    machine = machines.running["m2"]
    for manifest in (machine.folder / "0").glob("MANIFEST-*"):
        manifest.write_bytes(b"x" * 500)
    os.kill(machine.pids(0)[-1], signal.SIGKILL)
    await_status(machines, "m2-1: worker m2-0 cannot open its store")
    command = page.command("--replace m2-0")
    assert is_advised(command, machines.advice("m2-0"))
    machine.stop()
    (machine.folder / "0").rename(machine.folder.parent / "corrupt")
    machines.start(machine, command)


def add(machines, page):
    assert "(new)" in machines.run(page.command("plan join"))
    machines.serve(page.command("--name m4"))


def rebalance(machines, page):
    assert "m4-1" in machines.run(page.command("plan weight")).partition("would move")[0]
    machines.run(page.command("dynafast weight"))
    workers = [member for member in machines.members() if member["host"] == "m4"]
    assert [worker["weight"] for worker in workers] == [2, 2]
    assert sum(worker["stored_partitions"] for worker in workers) == 64


def cancel(machines, page):
    """The departure cannot finish, because a machine that must take some of the data is down."""
    away = machines.running["m3"]
    assert away.stop() == 0
    machines.run("dynafast leave m4")
    assert "nodes: m4-0 m4-1" in machines.run(page.command("--cancel"))
    away.start()  # still with --replace, which must do nothing now


def decommission(machines, page):
    assert "m4-" not in machines.run(page.command("plan leave")).partition("disk of")[2]
    machines.run(page.command("dynafast leave"))
    assert machines.running.pop("m4").process.wait(SETTLE_S) == 0


def remove(machines, page):
    machines.serve("dynafast serve --workers 2 --name m4")
    machines.settle()
    machines.lose("m3")
    assert "m3-" not in machines.run(page.command("plan remove")).partition("disk of")[2]
    command = page.command("dynafast remove")
    assert "nodes: m3-0 m3-1" in machines.run(command)
    machines.run(command)  # a script may repeat it


def test_a_customer_is_erased_from_disks_and_backups(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    page = Page("storage.md")
    erased, kept = os.urandom(64), os.urandom(64)

    def files_with(value):
        """Look for the middle of the value, since compression may change its ends."""
        files = [path for path in tmp_path.rglob("*") if path.is_file() and path.name != "RESERVE"]
        return {path.relative_to(tmp_path).parts[0] for path in files if value[16:48] in path.read_bytes()}

    with Machines(tmp_path / "machines") as machines:
        for name in ("m1", "m2", "m3"):
            machines.serve(f"dynafast serve --workers 1 --name {name}")
        machines.settle()
        with machines.client() as client:
            for prefix, value in (("customer/17/", erased), ("customer/170/", kept)):
                client.put(f"{prefix}profile", value)
                client.atomic.put(f"{prefix}balance", value)
                client.sorted_map(f"{prefix}orders")["first"] = value
                client.counter(f"{prefix}visits").add()
        machines.run("dynafast backup backups/")
        assert files_with(erased) == {"machines", "backups"}
        for part in ("delete", "check", "compact", "backup"):
            machines.run(page.command(part))
        with machines.client() as client:
            assert [client.counter(f"customer/{id}/visits").value() for id in (17, 170)] == [0, 1]
    assert files_with(erased) == set()
    assert files_with(kept) == {"machines", "backups"}


def test_a_departure_continues_once_space_is_freed(tmp_path):
    with Machines(tmp_path) as machines:
        for name in ("m1", "m2", "m3", "m4"):
            machines.serve(f"dynafast serve --workers 2 --name {name}", has_small_disk=name == "m1")
        before, ballast = filled(machines), machines.running["m1"].folder / "ballast"
        disk = machines.members()[0]["disk"]
        kept = disk["free"] - disk["spare"]  # with less than half of this, the node would refuse writes too
        ballast.write_bytes(bytes(shutil.disk_usage(ballast.parent).free - kept * 9 // 10))
        with under_load(machines, "space"):
            await_status(machines, "host m1: the disk is nearly full")
            assert "m1-0, m1-1 may be too small" in machines.run("dynafast plan leave m4")
            machines.run("dynafast leave m4")
            await_status(machines, "streaming: paused")
            ballast.unlink()
            assert machines.running.pop("m4").process.wait(SETTLE_S) == 0
        machines.assert_whole(before)


def test_disasters(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    page = Page("disasters.md")
    with Machines(tmp_path / "old") as machines, Machines(tmp_path / "new") as rebuilt:
        for options in ("m1 --zone a", "m2 --zone b", "m3 --zone c", "m4 --zone c"):
            machines.serve(f"dynafast serve --workers 2 --name {options}")
        before = filled(machines)
        with under_load(machines, "zone"):
            replace_a_zone(machines)
        machines.run("dynafast backup backups/")
        meanwhile = recover_from_the_survivor(machines, page)
        for load in (before, meanwhile):
            machines.assert_whole(load)
        machines.run(page.command("export"))
        machines.close()

        for name in ("m1", "m2", "m3"):
            rebuilt.serve(f"dynafast serve --workers 2 --name {name}")
        rebuilt.settle()
        rebuilt.run(page.command("restore"))  # it needs an empty cluster, so the load begins afterwards
        rebuilt.assert_whole(before)
        with rebuilt.load(b"after") as after:
            after.more(10)
            rebuilt.run(page.command("import"))
        for load in (before, meanwhile, after):
            rebuilt.assert_whole(load)
    assert page.unused == []


def replace_a_zone(machines):
    machines.lose("m3", "m4")
    machines.increment()
    machines.serve(machines.advice("m3"))
    machines.serve("dynafast serve --workers 3 --replace m4")
    machines.settle()
    in_zone = [member["name"] for member in machines.members() if member["zone"] == "c"]
    assert in_zone == ["m3-0", "m3-1", "m4-0", "m4-1", "m4-2"]


def recover_from_the_survivor(machines, page):
    """Return the load of the recovery. It begins after the loss, since the survivor may lack the last writes."""
    machines.lose("m2", "m3", "m4")
    with machines.client() as client, machines.load(b"survivor") as load:
        client.put("degraded", b"kept", degrade=True)
        with pytest.raises(UnavailableError):
            client.atomic.get("counter")
        assert machines.attempt("dynafast remove m2")[0] == 4
        for command in (page.command("remove m2"), page.command("remove m3"), "dynafast remove m4 --accept-loss"):
            machines.run(command)
        for options in ("m2 --zone b", "m3 --zone c"):
            machines.serve(f"dynafast serve --workers 2 --weight 2 --name {options}")
            machines.settle()
        load.more(10)
        assert client.get("degraded").value == b"kept"
    machines.increment()
    return load
