"""Pacing of RocksDB's background work."""

import hashlib
import sys
import threading
import time
from contextlib import closing
from dataclasses import replace

import pytest

from dynafast.storage.budget import MIB
from dynafast.storage.pacing import FULL_RATE, IDLE_S, SHARE_MIN, Pacing, background_threads, share_for, thread_pacer
from dynafast.storage.rocks import RocksStore
from dynafast.storage.throttle import DEBT_BYTES, Backlog
from tests.client.server import wait_until

CALM = Backlog(level0_files=4, debt=0, size=0, memtables=1.0)

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has timers for threads")


def test_the_share_follows_the_write_rate():
    assert [share_for(CALM, rate) for rate in (0, FULL_RATE / 2, 9 * FULL_RATE)] == [SHARE_MIN, 0.5, 1]


@pytest.mark.parametrize(("name", "step"), [("level0_files", 1), ("memtables", 0.1), ("debt", DEBT_BYTES // 20)])
def test_pacing_ends_gradually_before_writers_are_slowed(name, step):
    backlog, shares = CALM, []
    while not backlog.pressure:
        shares.append(share_for(backlog, 0))
        backlog = replace(backlog, **{name: getattr(backlog, name) + step})
    assert shares == sorted(shares)
    assert len(set(shares)) > 3
    assert shares[-2:] == [1, 1]


@pytest.fixture
def compacting(tmp_path, monkeypatch):
    """A store that reports a flush and a compaction as running."""
    with closing(RocksStore(tmp_path)) as store:
        number = store.number
        monkeypatch.setattr(store, "number", lambda name, *rest: 1 if "running" in name else number(name, *rest))
        yield store


def test_only_a_store_in_use_is_paced(compacting):
    shares = []
    pacing = Pacing(compacting, shares.append)
    pacing.tick(10.0)
    compacting.peek(b"key")
    pacing.tick(11.0)
    pacing.tick(11.0 + IDLE_S)
    compacting.put(b"key", b"value")
    pacing.tick(20.0)
    assert shares == [1, SHARE_MIN / 2, 1, SHARE_MIN / 2]


def test_a_burst_of_writes_and_a_requested_compaction_are_not_paced(compacting):
    shares = []
    pacing = Pacing(compacting, shares.append)
    compacting.put(b"large", bytes(20 * MIB))
    pacing.tick(10.0)
    compacting.peek(b"key")
    pacing.tick(30.0)
    compacting.compact()
    pacing.tick(30.1)
    assert shares == [1, SHARE_MIN / 2, 1]


def test_a_store_that_must_be_reopened_is_not_paced(compacting):
    shares = []
    pacing = Pacing(compacting, shares.append)
    compacting.peek(b"key")
    compacting.failure(Exception("Corruption: block checksum mismatch in 000012.sst"))
    pacing.tick(10.0)
    assert shares == [1]


@linux_only
def test_rocksdb_finishes_its_work_while_it_is_paced(tmp_path):
    with closing(RocksStore(tmp_path)) as store:
        assert len(background_threads()) >= 2  # the names of RocksDB's threads are no part of its interface
        allow = thread_pacer()
        allow(SHARE_MIN)
        values = {b"%d" % i: hashlib.shake_128(b"%d" % i).digest(1000) for i in range(8000)}
        for number, (key, value) in enumerate(values.items(), 1):
            store.put(key, value)
            if number % 2000 == 0:
                store._objects.flush()
        wait_until(lambda: store.backlog().level0_files == 0, "level 0 is merged")
        del allow
        assert store.background_error() is None
        assert store.get_many(list(values)) == list(values.values())


@linux_only
def test_a_paced_thread_sleeps_until_the_pacer_is_gone():
    from dynafast._ext.storage.pacer import Pacer

    data = bytes(MIB)

    def processor_share():
        begun, used = time.monotonic(), time.thread_time()
        while time.monotonic() - begun < 0.4:
            hashlib.md5(data, usedforsecurity=False)
        return (time.thread_time() - used) / (time.monotonic() - begun)

    pacer = Pacer([threading.get_native_id()])
    with pytest.raises(ValueError, match="above 0"):
        pacer.allow(0)
    pacer.allow(0.02)
    paced = processor_share()
    del pacer
    assert paced < 0.1 < processor_share()
