"""The digest cache forgets what it must, keeps what it can, and stays within its memory."""

import os
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.data.cache import Digests, HotRecords, siphash13
from dynafast._ext.data.replica import MODE_GIVEN, MODE_NONE, Replica
from dynafast.storage.interface import Batch, object_key
from dynafast.storage.memory import MemoryStore

KEYS = [bytes(8) + b"%d" % number for number in range(40)]  # all of one position, as the items of a key are


def test_the_hash_is_that_of_python_without_a_seed():
    texts = [bytes(range(1, size + 1)) for size in range(1, 40)]
    program = f"import sys; print(sys.hash_info.algorithm, *(hash(text) % 2**64 for text in {texts}))"
    printed = subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": "0"})
    assert printed.decode().split() == ["siphash13", *(str(siphash13(text, 0)) for text in texts)]
    assert siphash13(b"key", 1) != siphash13(b"key", 0)


@given(
    capacity=st.sampled_from([0, 127, 128, 400, 1 << 16]),
    steps=st.lists(st.tuples(st.sampled_from(KEYS), st.none() | st.tuples(st.integers(0, 2**64 - 1), st.booleans()))),
)
def test_an_entry_is_the_last_one_noted_or_absent(capacity, steps):
    digests, model = Digests(capacity, 7), {}
    for key, entry in steps:
        if entry is None:
            digests.forget(key)
        else:
            digests.note(key, *entry)
        model[key] = entry
        assert digests.get(key) == (entry if capacity >= 128 else None)
    assert all(digests.get(key) in (None, model.get(key)) for key in KEYS)
    assert digests.size <= capacity
    digests.clear()
    assert (digests.size, [digests.get(key) for key in KEYS]) == (0, [None] * len(KEYS))


def test_a_cache_without_room_stays_empty_after_it_has_forgotten_positions():
    digests = Digests(0, 7)
    digests.forget_positions(0, 2**64 - 1)
    digests.note(KEYS[0], 5, True)
    assert digests.get(KEYS[0]) is None


def test_only_a_replaceable_entry_serves_a_write():
    digests = Digests(1024, 7)
    digests.note(KEYS[0], 5, False)
    assert [digests.has(KEYS[0], 5, False), digests.has(KEYS[0], 5, True)] == [True, False]
    digests.note(KEYS[0], 6, True)
    assert [digests.has(KEYS[0], 5, False), digests.has(KEYS[0], 6, True)] == [False, True]
    assert (digests.hits, digests.misses) == (2, 2)


def test_an_expiry_lasts_until_the_next_note_of_its_key():
    digests = Digests(1024, 7)
    assert digests.expiry_of(KEYS[0]) is None
    digests.note(KEYS[0], 5, True)
    digests.mark_expiring(KEYS[0], 1000)
    assert (digests.expiry_of(KEYS[0]), digests.get(KEYS[0])) == (1000, (5, True))
    digests.note(KEYS[0], 6, True)
    assert digests.expiry_of(KEYS[0]) == 0
    digests.mark_expiring(KEYS[0])
    assert digests.expiry_of(KEYS[0]) is None


def test_a_key_that_is_dropped_frees_the_entry_of_its_expiry():
    digests = Digests(1 << 16, 7)
    for key in KEYS:
        digests.note(key, 5, True)
        digests.mark_expiring(key, 1000)
        digests.forget(key)
    assert digests.size == 128


@pytest.mark.parametrize("count", [2_000, 120_000])
def test_memory_grows_with_the_keys_and_nearly_all_are_kept(count):
    digests, keys = Digests(3 << 20, 7), [bytes(8) + b"%d" % number for number in range(count)]
    for key in keys:
        digests.note(key, 1, True)
    assert digests.size <= min(3 << 20, 64 * count)
    assert sum(digests.has(key, 1, True) for key in keys) > 0.95 * count


@pytest.mark.parametrize("partitions", [1, 2, 64, 4096, 16384])
def test_the_digests_of_one_partition_are_forgotten(partitions):
    digests, span, dropped = Digests(1 << 20, 7), 2**64 // partitions, partitions // 2
    keys = {(p, at): (p * span + at).to_bytes(8, "big") + b"key" for p in range(partitions) for at in (0, span - 1)}
    keys = {place: key for place, key in keys.items() if abs(place[0] - dropped) < 32}
    for key in keys.values():
        digests.note(key, 1, True)
    keys = {place: key for place, key in keys.items() if digests.get(key)}  # a full bucket may have evicted some
    digests.forget_positions(dropped * span, (dropped + 1) * span - 1)
    forgotten = {place for place, key in keys.items() if digests.get(key) is None}
    assert forgotten == {(dropped + p, at) for p in range(max(1, partitions // 4096)) for at in (0, span - 1)}
    digests.note(keys[dropped, 0], 2, True)
    assert digests.get(keys[dropped, 0]) == (2, True)
    digests.forget(keys[dropped, 0])
    assert digests.get(keys[dropped, 0]) is None


def test_digests_take_their_memory_from_the_records():
    hot = HotRecords(1 << 20, 1 << 19)
    for number in range(40_000):
        key = os.urandom(8) + b"%d" % number
        hot.digests.note(key, 1, True)
        hot.put(key, bytes(100))
        hot.get(key)
    assert hot.digests.size == 1 << 19
    assert 1 << 18 < hot.size <= 1 << 19


def test_a_hand_over_drops_only_the_digests_of_its_partition():
    store, keys = MemoryStore(), [object_key(partition << 62, b"key") for partition in range(4)]
    replica = Replica(store, partitions=4, digest_bytes=1 << 16)
    replica.start(b"\1\1\1\1")
    for key in keys:
        replica.hot.digests.note(key, 1, True)

    def known():
        return [replica.hot.digests.get(key) is not None for key in keys]

    replica.take_modes({2: MODE_GIVEN}, {2: 0})
    assert known() == [True, True, True, True]  # the seat has moved, but the records are still there
    batch = Batch()
    replica.put_clearance(batch, 2)
    store.write(batch)
    replica.take_modes({2: MODE_NONE})
    replica.cleared(2)
    assert known() == [True, True, False, True]
