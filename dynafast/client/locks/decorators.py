"""A lock as a decorator. It is held while the function's body runs, whatever kind of function that is.

The call of a coroutine function or a generator function only makes an object. Its body runs later, so the lock is taken
at the first step of that object, and released when it ends or is closed.
"""

import inspect
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, aclosing
from copy import copy
from functools import partial, wraps
from typing import Any

from dynafast._ext.client.core import Core
from dynafast.client.calls import Call, CallSteps
from dynafast.client.locks.aio import AsyncLock
from dynafast.client.locks.blocking import Lock
from dynafast.client.transports import Transport

type Function = Callable[..., Any]


def decorated(lock: Lock, function: Function) -> Function:
    """Return a function of the same kind, whose body holds a copy of a blocking *lock*."""
    if inspect.isgeneratorfunction(function):
        return wraps(function)(_generator(lock, function))
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        return async_decorated(_for_tasks(lock), function)

    @wraps(function)
    def locked(*args: Any, **options: Any) -> Any:
        with copy(lock):
            result = function(*args, **options)
        # A lambda or another decorator may hide the kind of a function. Then its body has yet to run.
        if inspect.iscoroutine(result):
            return _coroutine(_for_tasks(lock), lambda: result)()
        if inspect.isasyncgen(result):
            return _async_generator(_for_tasks(lock), lambda: result)()
        if _is_generator_body(result):
            return _generator(lock, lambda: result)()
        if _is_made_context_manager(function, result):
            raise _hidden_body(function)
        return result

    return locked


def async_decorated(lock: AsyncLock, function: Function) -> Function:
    """Return an asynchronous function, whose body holds a copy of *lock*."""
    if inspect.isasyncgenfunction(function):
        return wraps(function)(_async_generator(lock, function))
    if _has_generator_body(function) and not inspect.iscoroutinefunction(function):
        raise TypeError(
            f"the lock of an AsyncClient cannot cover the body of {_name(function)}: "
            "put it directly above an `async def`, or use the lock of a Client"
        )
    return wraps(function)(_coroutine(lock, function))


def _generator(lock: Lock, function: Function) -> Function:
    def locked(*args: Any, **options: Any) -> Generator[Any, Any, Any]:
        with copy(lock):
            return (yield from function(*args, **options))

    return locked


def _coroutine(lock: AsyncLock, function: Function) -> Function:
    async def locked(*args: Any, **options: Any) -> Any:
        async with copy(lock):
            result = function(*args, **options)
            if inspect.isawaitable(result):
                return await result
        if inspect.isasyncgen(result) or _is_generator_body(result):
            raise _hidden_body(function)
        return result

    return locked


def _async_generator(lock: AsyncLock, function: Function) -> Function:
    async def locked(*args: Any, **options: Any) -> AsyncGenerator[Any, Any]:
        # This is ``yield from``, which asynchronous generators lack.
        async with copy(lock), aclosing(function(*args, **options)) as body:
            step = body.asend(None)
            while True:
                try:
                    value = await step
                except StopAsyncIteration:
                    return
                try:
                    sent = yield value
                except GeneratorExit:
                    raise
                except BaseException as error:  # noqa: BLE001 - it is for the body
                    step = body.athrow(error)
                else:
                    step = body.asend(sent)

    return locked


def _is_generator_body(result: object) -> bool:
    """Whether a result is the body of a generator function. A generator expression is only a result."""
    return inspect.isgenerator(result) and result.gi_code.co_name != "<genexpr>"


def _has_generator_body(function: Function) -> bool:
    """Whether a function is a generator function of either kind, or wraps one."""
    innermost = inspect.unwrap(function)
    return inspect.isgeneratorfunction(innermost) or inspect.isasyncgenfunction(innermost)


def _is_made_context_manager(function: Function, result: object) -> bool:
    """Whether a decorator such as ``contextmanager`` has turned the function's body into the result."""
    return isinstance(result, AbstractContextManager | AbstractAsyncContextManager) and _has_generator_body(function)


def _hidden_body(function: Function) -> TypeError:
    return TypeError(
        f"the body of {_name(function)} would run after its lock is released: "
        "put the lock directly above the `def` that has the `yield`"
    )


def _name(function: Function) -> str:
    return getattr(function, "__qualname__", None) or repr(function)


def _for_tasks(lock: Lock) -> AsyncLock:
    transport = _TaskTransport(lock._transport)
    return AsyncLock(transport, lock._name, lock._ttl_s, timeout=lock._wait_s, renew=lock._renews)


class _TaskTransport:
    """Lets a task use the transport of a blocking client.

    Its requests block the event loop, as all of that client's do. Its pauses do not, so that a task which waits for a
    lock lets the holder finish.
    """

    def __init__(self, blocking: Transport) -> None:
        self._blocking = blocking

    @property
    def _core(self) -> Core:
        return self._blocking._core

    async def run[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> T:
        return self._blocking.run(begin, size=size)

    async def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        self._blocking.run_last(begin)

    def needed(self) -> AbstractContextManager[None]:
        return self._blocking.needed()

    async def sleep(self, seconds: float) -> None:
        import anyio  # here: only a task needs it

        await anyio.sleep(seconds)

    def repeating(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> AbstractContextManager[None]:
        return self._blocking.repeating(pause_s, partial(_without_loop, step))


def _without_loop[T](step: Callable[[], Awaitable[T]]) -> T:
    """Run a coroutine that awaits only `_TaskTransport.run`, and so is never suspended."""
    try:
        step().__await__().send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a renewal has waited for an event loop")
