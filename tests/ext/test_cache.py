"""The cache of hot records: it answers what was put last or nothing, stays within its bound, and survives a scan."""

import random
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.data.cache import HotRecords
from dynafast._ext.keys import item_key
from dynafast.protocol import ATOMIC_PREFIX

CAPACITY = 64 * 1024


def key(number: int) -> bytes:
    return random.Random(number).randbytes(8) + b"key-%d" % number


def record(counter: int, size: int = 600) -> bytes:
    return random.Random(counter).randbytes(size)


@given(st.lists(st.tuples(st.sampled_from("gpd"), st.integers(0, 120), st.integers(0, 3000))))
def test_it_answers_what_was_put_last_or_nothing_and_stays_within_its_bound(steps: list[tuple[str, int, int]]) -> None:
    hot, oracle = HotRecords(CAPACITY), {}
    for number, (step, which, size) in enumerate(steps, 1):
        name = key(which)
        if step == "p":
            oracle[name] = record(number, size)
            hot.put(name, oracle[name])
        elif step == "d":
            oracle.pop(name, None)
            hot.drop(name)
        found = hot.get(name)
        assert found is None or found == oracle[name]
        assert hot.size <= CAPACITY
    assert len(hot) <= len(oracle)


def test_what_fits_is_all_kept() -> None:
    hot = HotRecords(CAPACITY)
    for number in range(40):
        hot.put(key(number), record(1))
    assert all(hot.get(key(number)) is not None for number in range(40))
    assert len(hot) == 40


def test_records_that_were_only_written_may_fill_the_cache():
    hot = HotRecords(CAPACITY)
    for number in range(88):
        hot.put(key(number), record(1))
    assert len(hot) == 88


def test_a_resized_cache_keeps_its_new_bound():
    hot = HotRecords(CAPACITY)
    hot.resize(2 * CAPACITY)
    for number in range(1000):
        hot.put(key(number), record(1))
    assert 1.8 * CAPACITY < hot.size <= 2 * CAPACITY
    hot.resize(CAPACITY // 2)
    assert 0 < hot.size <= CAPACITY // 2
    with pytest.raises(ValueError, match="at least 0"):
        hot.resize(-1)


def test_packing_returns_any_bytes_as_they_were():
    rng, hot = random.Random(3), HotRecords(1 << 20)
    for _ in range(5000):
        pieces = [bytes(40), b"a" * 40, *(rng.randbytes(40) for _ in range(rng.randrange(4)))]
        stored = b"".join(rng.choice(pieces)[rng.randrange(3) : rng.randrange(41)] for _ in range(rng.randrange(30)))
        hot.put(key(1), stored)
        assert hot.get(key(1)) == stored


def test_records_that_are_used_again_take_all_of_the_room() -> None:
    hot, keys = HotRecords(CAPACITY), [key(number) for number in range(88)]
    for name in 2 * keys:
        if hot.get(name) is None:
            hot.put(name, record(1))
    assert len(hot) == len(keys)
    assert hot.size > 0.9 * CAPACITY


def test_a_scan_does_not_push_out_what_is_used() -> None:
    hot = HotRecords(CAPACITY)
    for number in range(30):
        hot.put(key(number), record(1))
    for number in range(30):
        hot.get(key(number))
    for number in range(1000, 21_000):
        hot.put(key(number), record(1))
    assert sum(hot.get(key(number)) is not None for number in range(30)) == 30


def test_skewed_reads_mostly_hit() -> None:
    """Zipf-like reads over 100 times as many keys as fit: the share of hits is near that of the best fixed set."""
    rng = random.Random(5)
    hot, hits = HotRecords(CAPACITY), 0
    keys = [key(number) for number in range(8000)]
    weights = [1 / (rank + 1) for rank in range(len(keys))]
    reads = rng.choices(range(len(keys)), weights, k=40_000)
    for number in reads:
        if hot.get(keys[number]) is None:
            hot.put(keys[number], record(1))
        else:
            hits += 1
    fits = len(hot)
    best = sum(number < fits for number in reads)
    assert hits > 0.8 * best


def test_a_record_too_large_is_not_kept_and_its_older_self_goes() -> None:
    hot = HotRecords(CAPACITY)
    hot.put(key(1), record(1))
    hot.put(key(1), record(2, CAPACITY))
    assert hot.get(key(1)) is None
    assert len(hot) == 0
    assert hot.size < 1000


def test_without_room_nothing_is_kept() -> None:
    hot = HotRecords(0)
    hot.put(key(1), record(1))
    assert hot.get(key(1)) is None
    assert len(hot) == 0


@pytest.mark.parametrize("capacity", [3000, CAPACITY, 64 << 20])
@pytest.mark.parametrize("hashes", [40, 2**64])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_long_histories_agree_with_a_dict(capacity: int, hashes: int, seed: int) -> None:
    """Also where keys share their hash. A cache that has room for everything forgets nothing."""
    rng = random.Random(seed)
    keys = [rng.randrange(hashes).to_bytes(5 + 3 * (hashes > 40), "big").ljust(8) + b"%d" % n for n in range(200)]
    hot, model, roomy = HotRecords(capacity), {}, capacity > CAPACITY
    for _ in range(8000):
        name = rng.choice(keys)
        if rng.random() < 0.5:
            model[name] = rng.randbytes(rng.choice([1, 30, 100, 110, 1000, 20_000]))
            hot.put(name, model[name])
        elif rng.random() < 0.3:
            model.pop(name, None)
            hot.drop(name)
        name = rng.choice(keys)
        assert hot.get(name) in ((model.get(name),) if roomy else (model.get(name), None))
        assert hot.size <= capacity
    assert len(hot) == sum(hot.get(name) is not None for name in keys) > 0
    assert hot.hits + hot.misses == 8000 + len(keys)


def test_keys_with_one_hash_cannot_make_lookups_slow() -> None:
    hot = HotRecords(64 << 20)
    for number in range(2000):
        hot.put(bytes(8) + b"%d" % number, b"%d" % number)
    assert len(hot) == 256
    assert all(hot.get(bytes(8) + b"%d" % number) in (None, b"%d" % number) for number in range(2000))


@pytest.mark.parametrize("kind", [b"", ATOMIC_PREFIX], ids=["ordinary", "atomic"])
@pytest.mark.parametrize("size", [1, 3000])
def test_the_items_of_a_key_are_all_kept_although_they_share_its_position(kind: bytes, size: int) -> None:
    hot = HotRecords(64 << 20)
    keys = [bytes(8) + kind + item_key(b"k" * size, b"%d" % number) for number in range(1000)]
    for name in keys:
        hot.put(name, name[-4:])
    assert [hot.get(name) for name in keys] == [name[-4:] for name in keys]


@pytest.mark.parametrize("count", [25_000, 50_000])
def test_a_record_takes_at_most_100_bytes_beyond_its_key_and_bytes(count: int) -> None:
    rng, hot = random.Random(1), HotRecords(32 << 20)
    tracemalloc.start()
    for _ in range(count):
        hot.put(rng.randbytes(24), bytes(200))
    allocated = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert len(hot) == count
    assert allocated == pytest.approx(hot.size, rel=0.01)
    assert allocated <= count * (224 + 100)


def test_memory_of_dropped_records_is_freed_long_before_the_cache_is_full() -> None:
    hot = HotRecords(64 << 20)
    for number in range(20_000):
        hot.put(key(number), bytes(1000))
        hot.drop(key(number - 100) if number >= 100 else bytes(8))
    assert len(hot) == 100
    assert hot.size < 1 << 20
