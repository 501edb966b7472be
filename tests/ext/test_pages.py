"""A streamed page leaves the receiver as merging its records one by one would."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynafast._ext.codec import dumps
from dynafast._ext.data.pages import PageMerger, PageReader
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.errors import PeerProtocolError, StoreError
from dynafast.sim.machines.disk import Disk
from dynafast.storage.interface import Family, object_key, partition_range

TARGET = b"target-1"
# Key number -> (actor, counter, whether the record is also a hint).
contents = st.dictionaries(st.integers(0, 40), st.tuples(st.integers(1, 2), st.integers(1, 3), st.booleans()))


def key(number: int) -> bytes:
    return object_key(number << 56, b"k")


def record(actor: int, counter: int) -> Record:
    return Record([(actor, counter, 0)], [(actor, counter, 0, bytes([actor, counter]) * 8, b"v%d" % counter)])


def node(content: dict[int, tuple[int, int, bool]]) -> tuple[Disk, Replica]:
    disk = Disk()
    replica = Replica(disk, partitions=2)
    replica.start(bytes([1, 1]))
    for number, (actor, counter, hinted) in content.items():
        replica.merge(key(number), record(actor, counter), TARGET if hinted else None)
    return disk, replica


def read(donor: Replica, limit: int = 100) -> PageReader:
    reader = PageReader(donor, 0, *partition_range(0, 2))
    while not reader.over:
        reader.read(limit)
    return reader


def merge(receiver: Replica, page: bytes, limit: int = 100) -> PageMerger:
    merger = PageMerger(receiver, 0, b"", page)
    while not merger.over:
        merger.merge(limit)
    return merger


@settings(max_examples=150)
@given(contents, contents, st.integers(1, 9))
def test_stream_equals_merges(theirs: dict, ours: dict, limit: int) -> None:
    (disk, receiver), (model_disk, model) = node(ours), node(ours)
    merger = merge(receiver, read(node(theirs)[1], limit).take(), limit)
    for number, (actor, counter, _) in theirs.items():
        model.merge(key(number), record(actor, counter))
    assert merger.merged == len(theirs)
    for family in (Family.OBJECTS, Family.HINTS):
        assert disk.scan(family, b"", None, limit=100) == model_disk.scan(family, b"", None, limit=100)
    assert receiver.trees.root(0) == model.trees.root(0)


def test_corrupt_records_are_neither_sent_nor_replaced() -> None:
    (donor_disk, donor), (disk, receiver) = node(dict.fromkeys((1, 2, 3), (1, 1, False))), node({2: (1, 2, False)})
    donor_disk.corrupt_record(key(1))
    disk.corrupt_record(key(2))
    reader = read(donor)
    merger = merge(receiver, reader.take())
    assert (reader.corrupt, donor.corrupt_keys) == ([key(1)], {key(1)})
    assert (merger.corrupt, receiver.corrupt_keys, merger.merged) == ([key(2)], {key(2)}, 1)
    assert receiver.read(key(1)) is None


def test_refused_slice_leaves_no_trace_and_can_be_merged_again() -> None:
    (_, donor), (disk, receiver) = node(dict.fromkeys((1, 2), (1, 1, False))), node({})
    merger, empty = PageMerger(receiver, 0, b"", read(donor).take()), receiver.trees.root(0)
    disk.full = True
    with pytest.raises(StoreError):
        merger.merge(10)
    assert (receiver.trees.root(0), receiver.read(key(1)), merger.after) == (empty, None, b"")
    disk.full = False
    merger.merge(10)
    assert receiver.trees.root(0) == donor.trees.root(0) != empty


@pytest.mark.parametrize("keys", [[key(2), key(1)], [key(1), key(1)], [key(200)], [bytes(8)], [7]])
def test_page_with_wrong_keys_is_refused(keys: list[bytes]) -> None:
    disk, receiver = node({})
    with pytest.raises(PeerProtocolError):
        merge(receiver, b"".join(dumps(one) + dumps(record(1, 1).encode()) for one in keys))
    assert disk.object_keys() == []


def test_page_that_is_cut_short_is_refused() -> None:
    page = read(node({1: (1, 1, False)})[1]).take()
    for size in range(1, len(page)):
        with pytest.raises(PeerProtocolError):
            merge(node({})[1], page[:size])
