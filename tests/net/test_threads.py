"""While the system grants no thread, a node puts its work off, and still logs."""

import _thread
import errno
import os
import select
import sys
import threading
from types import SimpleNamespace

import pytest
import trio
from structlog.testing import capture_logs

from dynafast._ext.storage.readers import ReaderPool
from dynafast.errors import StoreBusyError
from dynafast.net import threads
from dynafast.net.names import Names
from dynafast.storage.rocks import RocksStore
from dynafast.storage.sectors import BadSectors
from dynafast.system.log_queue import LogQueue


@pytest.fixture
def limit(monkeypatch):
    """Refuse threads while ``is_reached`` is set."""
    limit = SimpleNamespace(is_reached=True, refused=0)

    def start(*arguments, **options):
        if limit.is_reached:
            limit.refused += 1
            raise RuntimeError("can't start new thread")
        return _thread.start_joinable_thread(*arguments, **options)

    monkeypatch.setattr(threading, "_start_joinable_thread", start)
    # trio would use the idle threads of earlier tests.
    monkeypatch.setattr(trio._core._thread_cache.THREAD_CACHE, "_idle_workers", {})
    monkeypatch.setattr(threads, "log", threads.structlog.get_logger())
    monkeypatch.setattr(threads, "RETRY_S", 0.001)
    return limit


async def once_lifted(limit, work):
    async def lift():
        while limit.refused < 3:
            await trio.sleep(0.001)
        limit.is_reached = False

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lift)
        return await work()


def test_work_waits_for_a_thread_and_warns_once(limit):
    with capture_logs() as lines:
        assert trio.run(once_lifted, limit, lambda: threads.in_thread(lambda: 7, "a compaction")) == 7
    assert [(line["event"], line["waiting"]) for line in lines] == [("thread.refused", "a compaction")]


def test_an_error_of_the_work_itself_is_not_taken_for_the_limit():
    def fail():
        raise RuntimeError("of the work")

    with pytest.raises(RuntimeError, match="of the work"):
        trio.run(threads.in_thread, fail, "a compaction")


def test_a_name_is_resolved_later(limit):
    with capture_logs():
        assert trio.run(once_lifted, limit, lambda: Names().resolve("localhost"))


def test_a_process_that_cannot_start_is_an_error_of_the_system(limit):
    with pytest.raises(OSError, match="limit of threads") as raised:
        trio.run(threads.open_process, [sys.executable, "-c", ""])
    assert (raised.value.errno, limit.refused) == (errno.EAGAIN, 1)


def test_the_first_line_of_the_log_needs_no_new_thread(limit):
    reads, writes = os.pipe()
    limit.is_reached = False
    log = LogQueue(writes)
    limit.is_reached = True
    log.write(b"why\n")
    assert log.drain(10)
    assert os.read(reads, 100) == b"why\n"
    os.close(reads)
    os.close(writes)


def test_slow_reads_are_served_without_threads(limit):
    found = {}
    core = SimpleNamespace(read=lambda keys, values: found.update(zip(keys, values, strict=True)))
    pool = ReaderPool(lambda keys: [key.upper() for key in keys])
    for key in (b"a", b"b", b"c"):
        limit.is_reached = key != b"c"
        core.reads_wanted = True
        core.take_reads = lambda _most, key=key: setattr(core, "reads_wanted", False) or [key]
        pool.begin(core)
        assert select.select([pool.done], [], [], 10)[0]
        pool.end(core)
    pool.close()
    assert (found, len(pool.threads)) == ({b"a": b"A", b"b": b"B", b"c": b"C"}, 1)


def test_a_store_ticks_and_puts_its_reopening_off(limit, tmp_path):
    store = RocksStore(tmp_path)
    store.tick()
    store.reopen_soon()
    with pytest.raises(StoreBusyError, match="limit of threads"):
        store._recover()
    store.put(b"key", b"value")
    limit.is_reached = False
    store.tick()
    assert not store.recovering
    assert store.get_many([b"key"]) == [b"value"]
    store.close()


def test_each_failed_read_tries_again_to_have_its_sector_checked(limit, tmp_path):
    sectors = BadSectors(tmp_path, print, print)
    error = Exception(f"IO error: While pread offset 0 len 10: {tmp_path}/000009.sst: Input/output error")
    assert [sectors.explain(error) for _ in range(2)] == [False, False]
    assert limit.refused == 2
