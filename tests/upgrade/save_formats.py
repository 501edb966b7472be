"""Saves a cluster in each earlier data format: ``python save_formats.py DIRECTORY``. Only release 0.5.0 can run it.

Each machine is killed after it has taken writes without the others. So they hold hints and diverged overwrites, and in
format 4 a record has a version that an overwrite hides.
"""

import lzma
import pickle
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from dynafast._ext.data.record import Record
from dynafast.sim.machines.disk import record_of
from dynafast.storage.interface import FORMAT_KEY, Batch, Family, walk
from dynafast.storage.rocks import RocksStore
from dynafast.testing import COMMAND
from tests.cluster.load import eventually
from tests.upgrade.machines import Machines
from tests.upgrade.save import anonymous, write, write_atomic, write_items

ALONE = {"w": 1, "dw": 1}


def create(machine, data_format):
    """Create a cluster whose first store is as an earlier release has left it. Nodes that join take its format."""
    subprocess.run([*COMMAND[:-1], "init", "--data", machine.folder, *machine.options], check=True)
    batch = Batch()
    batch.put(Family.META, FORMAT_KEY, b"%d" % data_format)
    batch.delete(Family.META, b"format.enabled")
    if data_format > 2:
        batch.put(Family.META, b"format.enabled", b"%d" % data_format)
    store = RocksStore(machine.folder / "0")
    store.write(batch)
    store.close()


def record_at(machine, key) -> Record:
    store = RocksStore(machine.folder)
    pages = list(walk(store, Family.OBJECTS, b"", None, limit=1000))
    store.close(clean=False)
    return next(record_of(data) for page in pages for stored, data in page if stored[8:] == key)


def save(target, data_format, folder):
    with Machines(folder, f"127.0.4{data_format}") as machines:
        a, b, c = machines.all
        create(a, data_format)
        for machine in machines.all:
            machines.start(COMMAND, machine)
        machines.wait_until_clean()
        with machines.client() as client:
            assert client.status()["format"] == data_format
            expected = {"values": write(client, b"all/"), "atomic": write_atomic(client)}
            expected["items"] = write_items(client) if data_format > 2 else {}
            client.put(b"deleted", b"before")
        machines.wait_until_clean()
        for machine in (b, c):
            machine.stop()

        # Two overwrites of one key meet, while the third machine is down.
        with machines.client(a) as client:
            client.put(b"hidden", b"loser", overwrite=True, **ALONE)
        a.end()
        machines.start(COMMAND, b)
        with machines.client(b) as client:
            client.put(b"hidden", b"winner", overwrite=True, **ALONE)
        machines.start(COMMAND, a)
        with machines.client(a, b) as client:
            eventually(lambda: len(client.check()["divergent"]) == 0, "both have merged the overwrites")
            expected["context"] = client.get(b"hidden").context
            client.atomic.put(b"missed", b"by c")
        b.end()

        # Each machine takes an overwrite that no other one gets.
        for machine in machines.all:
            if machine is not a:
                machines.start(COMMAND, machine)
            with machines.client(machine) as client:
                client.put(b"diverged", machine.name.encode(), overwrite=True, **ALONE)
                client.put(b"only/" + machine.name.encode(), b"here", **ALONE)
                if machine is b:
                    client.delete(b"deleted", r=1, **ALONE)
                assert any(client.status(at=at)["hints"] for at in machines.addresses(machine))
            machine.end()

    with tarfile.open(target / "cluster.tar.xz", "w:xz") as archive:
        for machine in machines.all:
            archive.add(machine.folder, machine.name, filter=anonymous)
    record = record_at(b, b"hidden")
    assert (len(record.versions), len(record.shown_at(0))) == (2, 1 if data_format == 4 else 2)

    # Before format 4, overwrites that do not know of each other become siblings.
    overwritten = {b"hidden": [b"loser", b"winner"], b"diverged": [b"a", b"b", b"c"]}
    expected["values"] |= {key: values[-1:] if data_format == 4 else values for key, values in overwritten.items()}
    expected["values"] |= {b"deleted": [], b"only/a": [b"here"], b"only/b": [b"here"], b"only/c": [b"here"]}
    expected["atomic"][b"missed"] = b"by c"
    (target / "expected.pickle.xz").write_bytes(lzma.compress(pickle.dumps(expected)))


if __name__ == "__main__":
    for number in (2, 3, 4):
        directory = Path(sys.argv[1]).resolve() / f"cluster-{number}"
        directory.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch:
            save(directory, number, Path(scratch))
