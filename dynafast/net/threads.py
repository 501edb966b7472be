"""Runs blocking work beside the event loop. Work that cannot get a thread is put off."""

import errno
from collections.abc import Callable, Sequence
from typing import Any

import structlog
import trio

RETRY_S = 0.5

log = structlog.get_logger("dynafast")


async def in_thread[T](work: Callable[[], T], name: str, limiter: trio.CapacityLimiter | None = None) -> T:
    """Return the result of *work*, which is abandoned if the caller is cancelled. The log calls it *name*."""
    has_begun = False
    has_warned = False

    def run() -> T:
        nonlocal has_begun
        has_begun = True
        return work()

    while True:
        try:
            return await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=limiter)
        except RuntimeError:
            if has_begun:
                raise
        if not has_warned:
            has_warned = True
            log.warning("thread.refused", waiting=name, hint="raise the limit of threads: TasksMax, pids or ulimit -u")
        await trio.sleep(RETRY_S)


async def open_process(command: Sequence[str], **options: Any) -> trio.Process:
    """Start a process as trio does, in a thread. Raises OSError, also if there is no thread for that."""
    try:
        return await trio.lowlevel.open_process(command, **options)
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, "the system's limit of threads is reached") from error
