"""Notices that a call or an event of a load has returned its work undone. Such a call would meet every SLA."""

import inspect
from collections.abc import AsyncIterator, Awaitable, Iterator
from concurrent.futures import Future
from functools import lru_cache
from typing import Any

_END = object()


def undone_work(returned: object) -> str | None:
    """Describe the undone work in a function's result, or among its elements, with the remedy; None if it has none."""
    values = returned.values() if isinstance(returned, dict) else returned
    parts = list(values) if isinstance(returned, list | tuple | set | dict) else [returned]  # type: ignore[call-overload]
    lazy = set(filter(_may_be_lazy, set(map(type, parts))))
    found = [_undone(part) for part in parts if type(part) in lazy] if lazy else []  # closes every coroutine
    return next(filter(None, found), None)


@lru_cache(1024)
def _may_be_lazy(kind: Any) -> bool:
    return issubclass(kind, Awaitable | Future | Iterator | AsyncIterator)


def _undone(work: Any) -> str | None:
    if hasattr(work, "done") and hasattr(work, "result"):
        if not work.done():
            return "a future that is not done: wait for its result"
        work.result()  # its exception is the call's
        return None
    if isinstance(work, Awaitable):
        if inspect.iscoroutine(work):
            work.close()
        return "a coroutine that was not awaited: await it in an async function, and use await run_load_async(...)"
    return "an iterator that was not consumed: iterate over it to its end" if _has_more(work) else None


def _has_more(iterator: Any) -> bool:
    if inspect.isgenerator(iterator):
        return iterator.gi_frame is not None
    if inspect.isasyncgen(iterator):
        return iterator.ag_frame is not None
    if hasattr(iterator, "close") or hasattr(iterator, "aclose"):  # a response or a cursor, whose request was made
        return False
    return isinstance(iterator, AsyncIterator) or next(iterator, _END) is not _END
