"""Deleted data leaves the disk: within the budget, on request, and by periodic compaction."""

import random
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from dynafast.errors import StoreBusyError, StoreError
from dynafast.storage import erasure
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.interface import Batch, Family
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until
from tests.storage.files import files, flip_byte

SECRET = random.Random(-1).randbytes(10_000)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[RocksStore]:
    store = RocksStore(tmp_path)
    yield store
    store.close(clean=False)


def on_disk(directory: Path) -> bool:
    for path in directory.iterdir():
        with suppress(FileNotFoundError):
            if SECRET[:50] in path.read_bytes():
                return True
    return False


def fill(store: RocksStore, count: int, size: int = 1000) -> None:
    for number in range(count):
        store.put(b"%05d" % number, random.randbytes(size))


def delete(store: RocksStore, key: bytes, family: Family = Family.OBJECTS) -> None:
    store.write(Batch([(family, key, None)]))


def erase(store: RocksStore) -> int:
    """Run a requested pass, and return its number of steps."""
    store.compact()
    steps = 0
    while store.compaction()["state"] == "running":
        assert store.eraser.due(0.0)
        store.eraser.work()
        steps += 1
    return steps


@pytest.mark.parametrize(
    ("family", "size"), [(Family.OBJECTS, 10_000), *((family, 1000) for family in Family)]
)  # the first is in a blob file, beside live values
def test_a_requested_pass_erases_deleted_values(store: RocksStore, tmp_path: Path, family: Family, size: int) -> None:
    fill(store, 20, size)
    store.write(Batch([(family, b"secret", SECRET[:size])]))
    erase(store)
    assert on_disk(tmp_path)
    delete(store, b"secret", family)
    erase(store)
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")
    assert store.compaction()["done"] == store.compaction()["total"] != 0
    assert store.get(b"00007") is not None


def test_a_store_with_several_levels_is_erased_in_steps(
    store: RocksStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "STEP_BYTES", 500_000)
    store._objects.set_options({"target_file_size_base": "100000", "max_bytes_for_level_base": "400000"})
    fill(store, 2000)
    secrets = [b"%05d+" % number for number in range(0, 2000, 50)]
    for key in secrets:
        store.put(key, SECRET[:1000])
    erase(store)
    for turn in range(4):
        for key in secrets[turn::4]:
            delete(store, key)
        store._objects.flush()
    wait_until(lambda: not store.number("num-files-at-level0"), "level 0 is compacted")
    assert on_disk(tmp_path)
    assert erase(store) > len(Family)
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")


def test_a_file_that_spans_a_step_without_a_key_in_it_is_no_failure(
    store: RocksStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "STEP_BYTES", 300_000)
    store._objects.set_options({"target_file_size_base": "100000", "max_bytes_for_level_base": "400000"})
    fill(store, 2000)
    store.put(b"01000+", SECRET[:1000])
    erase(store)
    delete(store, b"01000+")
    store.compact()
    steps = 0
    while store.compaction()["state"] == "running":
        for _ in range(4):  # enough files to be merged into a level of their own
            store.put(b"00000", b"low")
            store.put(b"01999", b"high")
            store._objects.flush()
        wait_until(lambda: not store.number("num-files-at-level0"), "level 0 is compacted")
        store.eraser.work()
        steps += 1
    assert (store.compaction()["state"], steps > len(Family) + 2) == ("done", True)
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")


def test_passes_succeed_over_random_keys_in_many_small_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Upper levels then cover only parts of a step, and RocksDB skips some old files of the last level."""
    monkeypatch.setattr(erasure, "STEP_BYTES", 2_000_000)
    store, rng = RocksStore(tmp_path, Budget(disk=96 * MIB)), random.Random(1)
    for count in (6000, 2000, 2000, 2000):
        for _ in range(count):
            with suppress(StoreBusyError):
                store.put(rng.randbytes(8), rng.randbytes(3000))
        erase(store)
        assert store.compaction()["state"] == "done"
    store.close()


def test_blob_files_are_rewritten_a_few_at_a_time_if_space_is_short(store: RocksStore, tmp_path: Path) -> None:
    store._objects.set_options({"blob_file_size": "100000"})
    fill(store, 200, 10_000)
    for number in range(0, 200, 20):
        store.put(b"%05d+" % number, SECRET)
    store._objects.flush()
    for number in range(0, 200, 20):
        delete(store, b"%05d+" % number)
    store.reserve.free = lambda: 600_000
    store.compact()
    while store.compaction()["state"] == "running":
        before = store.blob_files(Family.OBJECTS)
        store.eraser.work()
        assert sum(size for number, size in store.blob_files(Family.OBJECTS).items() if number not in before) < 600_000
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")
    assert all(store.get(b"%05d" % number) for number in range(200))


@pytest.mark.parametrize(("written", "seconds"), [(0, range(41, 70)), (10_000_000, range(21, 41))])
def test_a_step_waits_until_the_budget_covers_it(
    store: RocksStore, tmp_path: Path, written: int, seconds: range
) -> None:
    fill(store, 2000)  # 40 s at the base rate
    store.put(b"secret", SECRET[:1000])
    assert not store.eraser.due(0.0)
    delete(store, b"secret")
    assert not store.eraser.due(0.0)
    store.accepted_bytes += written
    worked = [now for now in range(1, 200) if store.eraser.due(now) and not store.eraser.work()]
    assert worked[0] in seconds
    assert len(worked) == len(Family)  # one pass, and then no more
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")


@pytest.mark.parametrize(("slow_until", "erased_at"), [(0, 20), (100, 100), (10_000, 620)])
def test_a_slow_disk_postpones_the_changes_of_options_that_would_stall_the_node(store, tmp_path, slow_until, erased_at):
    store.put(b"secret", SECRET)
    store._objects.flush()
    delete(store, b"secret")
    changed_at = []
    set_cutoff = store.set_blob_cutoff
    assert store.time_sync() > 0
    store.time_sync = lambda: 0.4 if now < slow_until else 0.001
    store.set_blob_cutoff = lambda cutoff: (changed_at.append(now), set_cutoff(cutoff))
    for now in range(0, 700, 10):
        if store.eraser.due(now):
            store.eraser.work()
    assert changed_at[0] == erased_at
    wait_until(lambda: not on_disk(tmp_path), "the old files are deleted")


def test_periodic_compaction_erases_an_overwritten_value(
    store: RocksStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure, "PERIOD_S", 1)
    store.put(b"secret", SECRET[:1000])
    erase(store)
    store.put(b"secret", b"new")
    days = iter(range(1, 10_000))

    def a_day_passes() -> bool:
        time.sleep(0.2)
        if store.eraser.due(next(days) * erasure.REMINDER_S):
            store.eraser.work()
        return not on_disk(tmp_path)

    wait_until(a_day_passes, "RocksDB has rewritten the old file")


def test_an_idle_store_is_flushed_after_a_day_and_not_soon_after_its_start(store: RocksStore, tmp_path: Path) -> None:
    store.put(b"key", b"value")
    assert not store.eraser.due(0)
    flushed = []
    for now in (erasure.FIRST_REMINDER_S, erasure.FIRST_REMINDER_S + erasure.REMINDER_S):
        assert store.eraser.due(now)
        store.eraser.work()
        flushed.append(bool(files(tmp_path, ".sst")))
    assert flushed == [False, True]


def test_a_pass_fails_if_rocksdb_does(store: RocksStore, tmp_path: Path) -> None:
    fill(store, 200)
    erase(store)
    flip_byte(max(files(tmp_path, ".sst"), key=lambda path: path.stat().st_size), 100_000)
    with pytest.raises(StoreError):
        erase(store)
    assert store.compaction()["state"] == "failed"
    assert "checksum mismatch" in str(store.compaction()["error"])
    store.tick()
    store.put(b"key", b"writes continue")


def test_closing_aborts_a_pass(tmp_path: Path) -> None:
    store = RocksStore(tmp_path)
    fill(store, 20_000)

    def erasing() -> None:
        with suppress(StoreError):
            erase(store)

    thread = threading.Thread(target=erasing)
    thread.start()
    wait_until(lambda: store.in_use.locked() or not thread.is_alive(), "the pass has begun")
    store.close()
    thread.join()
    store = RocksStore(tmp_path)
    assert store.was_clean
    assert store.get(b"19999") is not None
    store.close()


@pytest.mark.parametrize(("refusals", "state"), [(erasure.ATTEMPTS_MAX - 1, "done"), (erasure.ATTEMPTS_MAX, "failed")])
def test_on_a_nearly_full_disk_a_refused_step_is_retried_after_a_pause(store, monkeypatch, refusals, state):
    compact, attempts = store.eraser._compact, []

    def refusing(*given):
        attempts.append(now)
        if len(attempts) <= refusals:
            raise StoreError("RocksDB has not compacted a file")
        compact(*given)

    monkeypatch.setattr(store.eraser, "_compact", refusing)
    monkeypatch.setattr(store.reserve, "free", lambda: 10 * MIB)
    fill(store, 10)
    store.compact()
    for now in range(400):
        if store.compaction()["state"] == "running" and store.eraser.due(now / 10):
            with suppress(StoreError):
                store.eraser.work()
    assert store.compaction()["state"] == state
    assert attempts[1] - attempts[0] >= 10 * erasure.RETRY_S
