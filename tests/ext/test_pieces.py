"""The pieces of a large leaf are the sums of its records, whatever happens, and cost what has changed."""

import random

import pytest
from xxhash import xxh3_64_intdigest

from dynafast._ext.data.replica import Replica
from dynafast.errors import StoreError
from dynafast.sim.checks.derived import check_derived
from dynafast.sim.machines.disk import Disk
from tests.ext.replicas import checkpoint, value

COUNT = 10_000


def item(number: int) -> bytes:
    return bytes(8) + b"%06d" % number


def started(disk: Disk, piece_keys: int = 256, *, seats: int = 1) -> Replica:
    replica = Replica(disk, partitions=2, piece_keys=piece_keys)
    replica.start(bytes([seats]) * 2)
    return replica


def finish(replica: Replica) -> None:
    while replica.trees.build(256) or replica.trees.cut(256):
        pass


def filled(disk: Disk) -> Replica:
    replica = started(disk)
    for number in range(COUNT):
        replica.merge(item(number), value())
    finish(replica)
    return replica


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.slow
def test_sums_are_right_at_every_step_and_borders_in_the_end(seed: int) -> None:
    rng, disk = random.Random(seed), Disk()
    replica = started(disk, 4)
    for counter in range(1, 600):
        key, dice = item(rng.randrange(120)), rng.random()
        if dice < 0.55:
            replica.merge(key, value(counter=counter))
        elif dice < 0.7 and (held := replica.read(key)) is not None:
            assert replica.gc.reap(key, held.digest())
        elif dice < 0.92:
            replica.trees.build(5)
            replica.trees.cut(rng.randint(1, 5))
        elif dice < 0.94:
            checkpoint(replica)
        elif dice < 0.96:
            disk.reopen()
            replica = started(disk, 4)
        elif dice < 0.98 and disk.corrupt_record(key):
            replica.restore(key, value(counter=counter))
        elif dice > 0.998:
            replica.trees.rebuild(0)
        check_derived("node", disk, replica, now_ms=0)
    finish(replica)
    pieces = replica.trees.pieces(0, 0, b"", None)
    assert pieces is not None
    assert pieces[0] == [key for key in disk.object_keys() if xxh3_64_intdigest(key) % 4 == 0]
    assert replica.trees.corrected == 0


def test_a_restart_recovers_the_pieces_and_reads_only_around_the_borders_written_since() -> None:
    disk = Disk()
    replica = filled(disk)
    checkpoint(replica)
    for number in range(0, COUNT, 50):
        replica.merge(item(number), value(counter=2))
    before = replica.trees.pieces(0, 0, b"", None)
    disk.reopen()
    replica = started(disk)
    finish(replica)
    assert before is not None
    assert len(before[0]) > 20
    assert replica.trees.pieces(0, 0, b"", None) == before
    assert replica.records_read < COUNT // 10


def test_a_refused_write_leaves_the_pieces_as_they_were(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = Disk()
    replica = filled(disk)
    before, read = replica.trees.pieces(0, 0, b"", None), replica.records_read

    def refuse(*_: object) -> int:
        raise StoreError("the disk is full")

    monkeypatch.setattr(disk, "put", refuse)
    with pytest.raises(StoreError):
        replica.merge(item(7), value(counter=2))
    finish(replica)
    assert (replica.trees.pieces(0, 0, b"", None), replica.records_read) == (before, read)


def test_a_corrupt_record_costs_the_reading_of_its_piece() -> None:
    disk = Disk()
    replica = filled(disk)
    root, read = replica.trees.root(0), replica.records_read
    disk.corrupt_record(item(5000))
    replica.restore(item(5000), value())
    assert replica.trees.root(0) == root
    assert replica.records_read - read < COUNT // 5


def test_a_corrupt_record_in_a_large_leaf_without_pieces_has_the_tree_built_in_steps() -> None:
    disk = Disk()
    replica = started(disk, 1 << 20)
    for number in range(COUNT):
        replica.merge(item(number), value())
    root = replica.trees.root(0)
    disk.corrupt_record(item(5000))
    replica.restore(item(5000), value())
    assert replica.records_read < COUNT // 2
    assert replica.trees.root(0) is None
    finish(replica)
    assert replica.trees.root(0) == root


def test_leftovers_of_a_large_key_are_deleted_in_steps() -> None:
    disk = Disk()
    filled(disk)
    disk.reopen()
    replica = started(disk, seats=0)
    replica.trees.build(256)
    assert len(disk.object_keys()) >= COUNT - 256
    finish(replica)
    assert disk.object_keys() == []
