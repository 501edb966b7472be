"""Runs seeds in several processes, and reports a process that crashes."""

import faulthandler
import multiprocessing
import os
import signal
import sys
import sysconfig
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager

from dynafast.errors import WorkerFailedError

HUGE_PAGES = {"PYTHONMALLOC": "mimalloc", "MIMALLOC_ALLOW_LARGE_OS_PAGES": "1"}


def in_parallel[Seeds: (int, range), Result](
    run: Callable[[Seeds], Result], work: Iterable[Seeds], jobs: int, *, ahead: int = 1
) -> Iterator[Result]:
    """Yield the result of each seed or range of seeds. They come in order, so that they do not depend on *jobs*.

    Each process may run so many of them *ahead* of the slowest.

    Raises:
        WorkerFailedError: a process has crashed, or was killed.
    """
    if jobs == 1:
        yield from map(run, work)
        return
    os.environ["PYTHONSAFEPATH"] = "1"  # otherwise the pool's processes begin with imports from the current directory
    pool = ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), initializer=_prepare_worker)
    running: deque[tuple[Seeds, Future[Result]]] = deque()

    def oldest() -> Result:
        result = running[0][1].result()
        running.popleft()
        return result

    try:
        for seeds in work:
            with _huge_pages():
                running.append((seeds, pool.submit(run, seeds)))
            if len(running) > jobs * ahead:
                yield oldest()
        while running:
            yield oldest()
    except BrokenProcessPool:
        suspects = [_named(seeds) for seeds, future in running if future.exception() is not None][:jobs]
        raise WorkerFailedError(
            f"a process died while these seeds ran: {', '.join(suspects) or 'none'}. Run each alone. If none crashes,"
            " an earlier seed may have corrupted memory, which the build of make sanitize shows"
        ) from None
    finally:
        pool.shutdown(cancel_futures=True)


@contextmanager
def _huge_pages() -> Iterator[None]:
    """Have the processes that start in a ``with`` block keep their objects in huge pages, where Python can do that.

    Each event of a run touches little of many objects. So it often misses the TLB, which is slow in a virtual machine.
    An allocator that the environment names is left alone.
    """
    is_possible = sys.platform == "linux" and sysconfig.get_config_var("WITH_MIMALLOC")
    added = HUGE_PAGES if is_possible and HUGE_PAGES.keys().isdisjoint(os.environ) else {}
    os.environ.update(added)
    try:
        yield
    finally:
        for name in added:
            del os.environ[name]


def _named(seeds: int | range) -> str:
    return f"{seeds[0]} to {seeds[-1]}" if isinstance(seeds, range) else str(seeds)


def _prepare_worker() -> None:
    """Make this process print its stack if it crashes, and end at Ctrl-C or with its parent."""
    faulthandler.enable()
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    if (parent := multiprocessing.parent_process()) is not None:
        parent.join()
        os._exit(1)
