"""Runs jobs against real clusters. The jobs run in the calling thread, and their calls wait in others."""

import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Any

from dynafast.client.blocking import Client
from dynafast.copies.jobs import Job, Scheduler, Task

THREADS_MAX = 16  # further calls wait for their turn


def run[T](job: Job[T], *, source: Client | None = None, target: Client | None = None) -> T:
    """Run a job, and return its result. Unless this is interrupted, none of the job's calls is in flight then."""
    scheduler = Scheduler(job, time.monotonic)
    threads = ThreadPoolExecutor(THREADS_MAX, "dynafast-copy")
    calls: dict[Future[Any], Task[Any]] = {}
    ended: SimpleQueue[Future[Any]] = SimpleQueue()
    try:
        while True:
            for task, leg in scheduler.advance():
                client = source if leg.of_source else target
                assert client is not None
                calls[future := threads.submit(client._run, leg.begin)] = task
                future.add_done_callback(ended.put)
            if scheduler.main.done:
                return scheduler.main.result()
            with suppress(Empty):
                due = scheduler.due
                future = ended.get(timeout=None if due is None else max(0.0, due - time.monotonic()))
                try:
                    scheduler.settle(calls[future], future.result())
                except Exception as error:  # noqa: BLE001 - it belongs to the job
                    scheduler.settle(calls[future], error=error)
                del calls[future]
    finally:
        has_ended = scheduler.main.done
        scheduler.main.cancel()
        threads.shutdown(wait=has_ended, cancel_futures=True)
