"""The lock of a `Client` as a decorator, of any kind of function. `async_decorators` says when it is held."""

import inspect
from collections.abc import Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from copy import copy
from functools import wraps
from typing import Any

from dynafast.client.locks.aio import AsyncLock
from dynafast.client.locks.async_decorators import (
    Function,
    async_decorated,
    has_generator_body,
    hidden_body,
    is_generator_body,
    locked_async_generator,
    locked_coroutine,
)


def decorated(lock: AbstractContextManager[int], function: Function) -> Function:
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
            return locked_coroutine(_for_tasks(lock), lambda: result)()
        if inspect.isasyncgen(result):
            return locked_async_generator(_for_tasks(lock), lambda: result)()
        if is_generator_body(result):
            return _generator(lock, lambda: result)()
        if _is_made_context_manager(function, result):
            raise hidden_body(function)
        return result

    return locked


def _generator(lock: AbstractContextManager[int], function: Function) -> Function:
    def locked(*args: Any, **options: Any) -> Generator[Any, Any, Any]:
        with copy(lock):
            return (yield from function(*args, **options))

    return locked


def _is_made_context_manager(function: Function, result: object) -> bool:
    """Whether a decorator such as ``contextmanager`` has turned the function's body into the result."""
    return isinstance(result, AbstractContextManager | AbstractAsyncContextManager) and has_generator_body(function)


def _for_tasks(lock: Any) -> AsyncLock:
    """Return a lock that a task can await, with the arguments and the connections of a blocking one."""
    # This loads anyio, which most users of the blocking client do not need.
    from dynafast.client.locks.task_transport import TaskTransport

    transport = TaskTransport(lock._transport)
    return AsyncLock(transport, lock._name, lock._ttl_s, timeout=lock._wait_s, renew=lock._renews)
