"""OpenTelemetry spans for the calls of `Client` and `AsyncClient`, by the semantic conventions for databases.

Like other instrumentations, `instrument` wraps the methods of the classes. So it also covers clients that a framework
creates, and a program that does not call it pays nothing. It needs the extra ``tracing``.
"""

import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, aclosing, contextmanager
from functools import partial, wraps
from typing import Any, get_origin

try:
    from opentelemetry import trace
except ImportError as missing:
    raise ImportError("dynafast.tracing needs OpenTelemetry: in a checkout, run pip install '.[tracing]'") from missing

from dynafast import __version__
from dynafast.client import aio, blocking
from dynafast.client.atomic import AsyncAtomic, Atomic
from dynafast.client.counters.aio import AsyncCounter
from dynafast.client.counters.blocking import Counter
from dynafast.client.locks.aio import AsyncLock
from dynafast.client.locks.blocking import Lock
from dynafast.client.maps import aio as async_maps
from dynafast.client.maps import blocking as maps
from dynafast.errors import BulkError, RequestError
from dynafast.text.wording import key_text

__all__ = ["instrument", "uninstrument"]

# What the names of spans begin with -> the classes, and their methods. Other methods, and typed views, call these.
_MAP_METHODS = "get put delete update range page count put_many delete_many delete_range _pop"
_TRACED: dict[str, tuple[tuple[type, ...], str]] = {
    "": (
        (blocking.Client, aio.AsyncClient),
        "get put delete update touch get_many put_many delete_many scan pages scan_items",
    ),
    "atomic.": ((Atomic, AsyncAtomic), "get get_many put delete update increment expire scan items scan_items"),
    "atomic.lock.": ((Lock, AsyncLock), "_wait extend"),
    "counter.": ((Counter, AsyncCounter), "add add_and_get value reset"),
    "map.": ((maps.SortedMap, async_maps.AsyncSortedMap), f"{_MAP_METHODS} touch renew"),
    "atomic.map.": ((maps.AtomicSortedMap, async_maps.AsyncAtomicSortedMap), f"{_MAP_METHODS} increment expire renew"),
}
# The span of a lock covers the wait for it, not the block that holds it.
_RENAMED = {"atomic.lock.wait": "atomic.lock"}
# The first parameter of a method -> the attribute for it.
_NAMES = {"key": "dynafast.key", "item": "dynafast.item", "prefix": "dynafast.prefix"}

_Span = AbstractContextManager[trace.Span]
_undo = ExitStack()


def instrument(*, tracer_provider: trace.TracerProvider | None = None, keys: bool = False) -> None:
    """Make a span for each call on data, from all clients of this process. A second call replaces the settings.

    Args:
        tracer_provider: None: the global one.
        keys: whether spans may contain the names of keys and items, and error messages, which can quote them.
    """
    uninstrument()
    tracer = trace.get_tracer("dynafast", __version__, tracer_provider)
    for start, (classes, names) in _TRACED.items():
        for cls in classes:
            for name in names.split():
                method = getattr(cls, name)
                _undo.callback(
                    partial(setattr, cls, name, method) if name in vars(cls) else partial(delattr, cls, name)
                )
                operation = start + name.lstrip("_")
                setattr(cls, name, _traced(method, _RENAMED.get(operation, operation), tracer, keys=keys))


def uninstrument() -> None:
    """Stop making spans."""
    _undo.close()


def _traced(method: Callable[..., Any], operation: str, tracer: trace.Tracer, *, keys: bool) -> Callable[..., Any]:
    signature = inspect.signature(method)
    first = list(signature.parameters)[1]

    def span_of(args: tuple[Any, ...], options: dict[str, Any]) -> _Span:
        attributes = {"db.system.name": "dynafast", "db.operation.name": operation}
        if keys:
            attributes |= _names(args[0], first, args[1] if len(args) > 1 else options.get(first))
        return _span(tracer, operation, attributes, messages=keys)

    def call(*args: Any, **options: Any) -> Any:
        with span_of(args, options) as span, _current(span):
            return method(*args, **options)

    async def async_call(*args: Any, **options: Any) -> Any:
        with span_of(args, options) as span, _current(span):
            return await method(*args, **options)

    def lazy_call(*args: Any, **options: Any) -> Any:
        entries = method(*args, **options)
        iterate = _iterate if isinstance(entries, Iterator) else _async_iterate
        return iterate(entries, span_of(args, options))

    if get_origin(signature.return_annotation) in (Iterator, AsyncIterator):
        return wraps(method)(lazy_call)
    return wraps(method)(async_call if inspect.iscoroutinefunction(method) else call)


def _names(target: object, parameter: str, argument: object) -> dict[str, str]:
    names = {}
    if isinstance(target, maps.BaseMap | async_maps.AsyncBaseMap):
        names["dynafast.key"] = key_text(bytes(target._items.key))
    if isinstance(target, Counter | AsyncCounter):
        names["dynafast.key"] = key_text(bytes(target._series.items.key))
    if isinstance(target, Lock | AsyncLock):
        names["dynafast.key"] = key_text(target._name)
    if parameter in _NAMES and isinstance(argument, str | bytes):
        names[_NAMES[parameter]] = key_text(
            argument.encode(errors="replace") if isinstance(argument, str) else argument
        )
    return names


@contextmanager
def _span(tracer: trace.Tracer, name: str, attributes: dict[str, str], *, messages: bool) -> Iterator[trace.Span]:
    span = tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes)
    try:
        yield span
    except Exception as error:
        _fail(span, error, str(error) if messages else None)
        raise
    finally:
        span.end()


def _current(span: trace.Span) -> _Span:
    return trace.use_span(span, record_exception=False, set_status_on_exception=False)


def _fail(span: trace.Span, error: Exception, message: str | None = None) -> None:
    span.set_status(trace.StatusCode.ERROR, message)
    if isinstance(error, BulkError):
        error = error.worst
    if isinstance(error, RequestError):
        span.set_attributes({"error.type": error.code, "db.response.status_code": error.code})
    else:
        span.set_attribute("error.type", type(error).__qualname__)


# The span of an iterator lasts until its end. It is never the current span, since the caller's code runs in between.


def _iterate(entries: Iterator[Any], begin: _Span) -> Iterator[Any]:
    with begin:
        yield from entries


async def _async_iterate(entries: AsyncGenerator[Any], begin: _Span) -> AsyncIterator[Any]:
    with begin:
        async with aclosing(entries):  # trio warns of a generator that is left to the garbage collector
            async for entry in entries:
                yield entry
