"""Backpressure from the compaction backlog."""

from itertools import pairwise
from pathlib import Path

from dynafast.storage.budget import LARGE_DISK, MIB, Budget
from dynafast.storage.rocks import RocksStore
from dynafast.storage.throttle import DEBT_BYTES, DELAY_MAX_NS, RATE_MIN, Backlog, Throttle
from tests.client.server import wait_until

SECOND = 1_000_000_000


def test_each_kind_of_backlog_raises_the_pressure() -> None:
    assert Backlog(level0_files=8, debt=DEBT_BYTES, size=0, memtables=1.9).pressure == 0
    assert Backlog(level0_files=18, debt=0, size=0, memtables=0).pressure == 0.5
    assert Backlog(level0_files=0, debt=3 * DEBT_BYTES, size=2 * DEBT_BYTES, memtables=0).pressure == 0.5
    assert Backlog(level0_files=0, debt=0, size=0, memtables=2.5).pressure == 0.5
    assert Backlog(level0_files=500, debt=0, size=0, memtables=0).pressure == 1


def test_writers_pay_in_turn_and_never_wait_long() -> None:
    written = [100 * MIB]  # before there was any pressure: free
    throttle = Throttle(lambda: sum(written))
    throttle.adjust(1.0)
    assert throttle.charge(SECOND) == 0
    for waits_ns in (SECOND // 8, SECOND // 4):
        written.append(RATE_MIN // 8)
        assert throttle.charge(SECOND) == SECOND + waits_ns
    assert throttle.charge(SECOND) == 0  # a reader
    written.append(8 * RATE_MIN)
    assert throttle.charge(SECOND) == SECOND + DELAY_MAX_NS
    throttle.adjust(0.0)
    written.append(RATE_MIN)
    assert throttle.charge(SECOND) == 0


def test_the_rate_falls_gradually_without_a_stall_and_recovers(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("dynafast.storage.rocks.BACKLOG_BYTES", 1)  # each put stands for a whole memtable
    store = RocksStore(tmp_path)
    store._objects.set_options({"level0_file_num_compaction_trigger": "60"})
    rates = []
    for number in range(28):
        store.put(b"key", b"%d" % number)
        store._objects.flush()
        store.tick()
        rates.append(store.throttle.rate)
    assert not any(rates[:10])
    assert all(later <= rate < later * 1.5 for rate, later in pairwise(rates[10:]))
    assert (store.stats()["write_limit"], store.stats()["level0_files"], store.pauses) == (RATE_MIN, 28, False)
    store._objects.set_options({"level0_file_num_compaction_trigger": "4"})
    wait_until(lambda: store.tick() or not store.throttled, "compaction has caught up")
    store.close()


def test_a_large_disk_gathers_more_of_level_0_before_it_merges_or_slows_writers(tmp_path: Path) -> None:
    assert [Budget(disk=disk).level0_trigger for disk in (None, LARGE_DISK - 1, LARGE_DISK)] == [4, 4, 8]
    assert Budget(8192 * MIB, 0, LARGE_DISK).level0_trigger == 6  # of larger memtables
    assert Backlog(level0_files=14, level0_trigger=8, debt=0, size=0, memtables=0).pressure == 0
    store = RocksStore(tmp_path, Budget(disk=LARGE_DISK))
    for number in range(8):
        assert (store.backlog().level0_files, store.number("compaction-pending")) == (number, 0)
        store.put(b"key", b"%d" % number)
        store._objects.flush()
    wait_until(lambda: store.backlog().level0_files == 0, "level 0 is merged")
    assert store.backlog().level0_trigger == 8
    store.close()
