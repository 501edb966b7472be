"""Looks at what a call or an event of a load has returned: its work may be undone, or may have failed unnoticed.

Either call would meet every SLA. `concurrent.futures.wait`, for example, returns futures in two sets, and
``asyncio.gather`` can return exceptions in place of results.
"""

import inspect
import sys
from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Any

from dynafast.testing.results import find_assertion

# The search counts toward the call's latency, so it is bounded.
DEPTH_MAX = 4
NESTED_MAX = 1000  # values at each depth, apart from the result's own elements

_CONTAINERS = list, tuple, set, dict
_END = object()


def undone_work(returned: object, background: list[Any] | None = None) -> str | None:
    """Describe the undone work in a function's result, with the remedy; None if it has none.

    With a list for *background*, work that continues by itself is not undone. Its futures are added to that list.

    Raises:
        Exception: the result has a failed assertion, or a future that has failed. Other returned errors are only data.
    """
    undone: list[str | None] = []
    failures: list[Exception] = []
    values: list[Any] = [returned]
    earlier = sys.exception()
    for depth in range(DEPTH_MAX + 1):
        kinds = set(filter(_is_of_interest, set(map(type, values))))
        if not kinds:
            break
        nested: list[object] = []
        for value in [value for value in values if type(value) in kinds]:
            if isinstance(value, _CONTAINERS):
                with suppress(RuntimeError):  # other calls share it, and have changed its size
                    nested += islice(_elements(value), max(0, NESTED_MAX - len(nested)) if depth else None)
            elif isinstance(value, Exception):
                failures += [value] if find_assertion(value, earlier) else []
            elif _is_future(value) and value.done():
                try:
                    nested.append(value.result())
                except Exception as error:  # noqa: BLE001 - a later future may have a failed assertion
                    failures.append(error)
            elif background is not None and _is_future(value):
                background.append(value)
            elif background is None or not _is_map_of_pool(value):
                undone.append(_undone(value))  # closes every coroutine
        values = nested
    if failures and not any(undone):
        raise next((error for error in failures if find_assertion(error, earlier)), failures[0])
    return next(filter(None, undone), None)


@lru_cache(1024)
def _is_of_interest(kind: Any) -> bool:
    return issubclass(kind, (*_CONTAINERS, Exception, Awaitable, Future, Iterator, AsyncIterator))


def _elements(container: Iterable[object]) -> Iterable[object]:
    return container.values() if isinstance(container, dict) else container


def _is_future(value: object) -> bool:
    return hasattr(value, "done") and hasattr(value, "result")


def _is_map_of_pool(value: object) -> bool:
    """Whether this is the result of ``Executor.map``, which has submitted all of its calls, unlike other iterators."""
    return inspect.isgenerator(value) and value.__qualname__.startswith("Executor.map.")


def is_queued(future: object) -> bool:
    """Whether the work of a future still waits for a thread of its pool."""
    # A future that only mirrors other work, as that of `run_coroutine_threadsafe` does, never says that it is running.
    # It has a callback, which passes a cancellation on.
    is_mirror = bool(getattr(future, "_done_callbacks", None))
    return isinstance(future, Future) and not (is_mirror or future.running() or future.done())


def _undone(work: Any) -> str | None:
    if _is_future(work):
        return "a future that is not done: wait for its result"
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
