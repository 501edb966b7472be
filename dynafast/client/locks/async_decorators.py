"""The lock of an `AsyncClient` as a decorator. It is held while the function's body runs.

The call of a coroutine function or a generator function only makes an object. Its body runs later, so the lock is taken
at the first step of that object, and released when it ends or is closed.
"""

import inspect
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from copy import copy
from functools import wraps
from typing import Any

type Function = Callable[..., Any]


def async_decorated(lock: AbstractAsyncContextManager[int], function: Function) -> Function:
    """Return an asynchronous function, whose body holds a copy of *lock*."""
    if inspect.isasyncgenfunction(function):
        return wraps(function)(locked_async_generator(lock, function))
    if has_generator_body(function) and not inspect.iscoroutinefunction(function):
        raise TypeError(
            f"the lock of an AsyncClient cannot cover the body of {_name(function)}: "
            "put it directly above an `async def`, or use the lock of a Client"
        )
    return wraps(function)(locked_coroutine(lock, function))


def locked_coroutine(lock: AbstractAsyncContextManager[int], function: Function) -> Function:
    """Return a coroutine function that holds the lock while it calls *function*, and awaits its result."""

    async def locked(*args: Any, **options: Any) -> Any:
        async with copy(lock):
            result = function(*args, **options)
            if inspect.isawaitable(result):
                return await result
        if inspect.isasyncgen(result) or is_generator_body(result):
            raise hidden_body(function)
        return result

    return locked


def locked_async_generator(lock: AbstractAsyncContextManager[int], function: Function) -> Function:
    """Return an asynchronous generator function that holds the lock until the one of *function* has ended."""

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


def is_generator_body(result: object) -> bool:
    """Whether a result is the body of a generator function. A generator expression is only a result."""
    return inspect.isgenerator(result) and result.gi_code.co_name != "<genexpr>"


def has_generator_body(function: Function) -> bool:
    """Whether a function is a generator function of either kind, or wraps one."""
    innermost = inspect.unwrap(function)
    return inspect.isgeneratorfunction(innermost) or inspect.isasyncgenfunction(innermost)


def hidden_body(function: Function) -> TypeError:
    """Return the error for a function whose body no lock can cover."""
    return TypeError(
        f"the body of {_name(function)} would run after its lock is released: "
        "put the lock directly above the `def` that has the `yield`"
    )


def _name(function: Function) -> str:
    return getattr(function, "__qualname__", None) or repr(function)
