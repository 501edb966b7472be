# Generated from aio.py by `make client`. Do not edit.
"""The blocking counterpart of the module `aio`."""

from _thread import allocate_lock
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Any, cast

from dynafast._ext.client.arguments import as_key, as_seconds, ttl_ms
from dynafast._ext.client.limiter import URGENT
from dynafast._ext.client.process import current_process
from dynafast.client.calls.bulk import WRITE_SIZE
from dynafast.client.locks.decorators import decorated
from dynafast.client.locks.tenure import Tenure
from dynafast.client.transports import Transport
from dynafast.errors import (
    ConfigError,
    DynafastError,
    LockHeldError,
    LockLostError,
    NotReachedError,
    OverloadedError,
    RequestTimeoutError,
    ThrottledError,
    UnavailableError,
    WriteUncertainError,
)
from dynafast.protocol.lock_ids import new_id

# A waiter pauses for a random time between two tries. The longest pause is a share of its wait so far, within bounds,
# so that a short wait ends promptly, and a standby that waits for days costs little.
PAUSE_SHARE = 0.01
PAUSE_MIN_S = 0.05
PAUSE_MAX_S = 1.0
# These are shares of the TTL: the pause after a renewal, and after one that has failed.
RENEWAL_SHARE = 1 / 3
RETRY_SHARE = 1 / 20

# A waiter continues after these errors.
_PASSING = (
    LockHeldError,
    NotReachedError,
    OverloadedError,
    RequestTimeoutError,
    ThrottledError,
    UnavailableError,
    WriteUncertainError,
)


class Lock:
    """A lock, from `Atomic.lock`. A ``with`` statement takes it, gives the block a fencing token, and releases it.

    The token is an integer that is higher for each holder. A lock expires even if its holder is only paused, so pass
    the token as *fence* to each atomic write that the lock protects. Then a late holder changes nothing.

    A waiter keeps trying during an outage, and each try has the timeout of the client. Waiters are served in no
    particular order. One object serves one block at a time, but as a decorator it takes the lock for each call. The
    lock belongs to the process that has taken it: a forked child neither holds, extends nor releases it.

    Raises:
        LockHeldError: at the beginning, if somebody else still has the lock when the wait ends.
        LockLostError: at the end, if the lock has expired meanwhile, or may have and the cluster cannot be asked. An
            exception of the block takes precedence.
    """

    def __init__(
        self,
        transport: Transport,
        name: bytes | str,
        ttl: float | timedelta,
        *,
        timeout: float | timedelta | None = None,
        renew: bool = False,
    ) -> None:
        self._transport = transport
        self._name = as_key(name)
        self._ttl_s = ttl_ms(ttl) / 1000
        self._wait_s = transport._core.timeout_s if timeout is None else _checked_wait(timeout)
        self._renews = renew
        self._process = current_process()
        self._in_use = allocate_lock()
        self._tenure: Tenure | None = None
        self._cleanup = ExitStack()

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle and copy the lock as one that is not held."""
        remake = partial(type(self), timeout=self._wait_s, renew=self._renews)
        return remake, (self._transport, self._name, self._ttl_s)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}{', held' * self.held}>"

    def __call__[Function: Callable[..., Any]](self, function: Function) -> Function:
        """Return a function that holds the lock while the body of *function* runs, even that of a generator."""
        return cast("Function", decorated(self, function))

    @property
    def held(self) -> bool:
        """Whether the block still has the lock, judged by its last extension. This sends no request."""
        tenure = self._tenure
        if tenure is None or tenure.is_lost or tenure.is_inherited:
            return False
        return self._transport._core.clock() < tenure.until

    def extend(self, ttl: float | timedelta | None = None) -> None:
        """Let the lock last for at least *ttl* seconds from now; None: for its own *ttl*. The token stays valid.

        Raises:
            LockLostError: the lock has expired or was deleted, or this process is a forked child of its holder.
        """
        if (tenure := self._tenure) is None:
            raise RuntimeError("this lock is not held: call extend() inside its with block")
        ttl_s = self._ttl_s if ttl is None else ttl_ms(ttl) / 1000
        self._transport.run(partial(tenure.extend, ttl_s=ttl_s), size=URGENT)

    def __enter__(self) -> int:
        if self._process != current_process():
            # A forked child may wait for the lock like anybody else, even if its parent was using this object.
            self._in_use = allocate_lock()
            self._process = current_process()
        with ExitStack() as cleanup:
            if not self._in_use.acquire(blocking=False):
                raise RuntimeError("this lock object is in use: call lock() again for each thread, task or inner block")
            cleanup.callback(self._in_use.release)
            cleanup.enter_context(self._transport.needed())
            tenure = Tenure(self._name, new_id(self._transport._core.random.randbytes))
            try:
                token = self._wait(tenure)
                if self._renews:
                    renew = partial(self._renew, tenure)
                    cleanup.enter_context(self._transport.repeating(self._ttl_s * RENEWAL_SHARE, renew))
            except BaseException:
                if tenure.may_have_key and not tenure.is_inherited:
                    with suppress(DynafastError):
                        self._transport.run_last(tenure.release)
                raise
            self._tenure = tenure
            self._cleanup = cleanup.pop_all()
        return token

    def __exit__(
        self, kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None, /
    ) -> None:
        was_held = self.held
        tenure = self._tenure
        self._tenure = None
        with self._cleanup:
            # A forked child leaves its parent's block too, for example by `sys.exit`.
            if tenure is None or tenure.is_inherited:
                return
            try:
                self._transport.run_last(tenure.release)
            except LockLostError:
                if kind is None:
                    raise
            except DynafastError as error:
                # A lock that was not released expires by itself.
                if kind is None and not was_held:
                    raise LockLostError(f"the lock {self._name!r:.100} may have expired while held: {error}") from error

    def _wait(self, tenure: Tenure) -> int:
        """Take the lock, and return the token. A pause is no call, so waiters never keep a holder from its release."""
        core = self._transport._core
        began = core.clock()
        while True:
            try:
                return self._transport.run(partial(tenure.take, ttl_s=self._ttl_s), size=WRITE_SIZE)
            except _PASSING:
                waited_s = core.clock() - began
                if waited_s >= self._wait_s or core.closed:
                    raise
            longest_s = min(max(waited_s * PAUSE_SHARE, PAUSE_MIN_S), PAUSE_MAX_S)
            self._transport.sleep(min(core.random.uniform(0.0, longest_s), self._wait_s - waited_s))

    def _renew(self, tenure: Tenure) -> float | None:
        """Extend the lock, and return the pause before the next renewal, or None if there is to be none."""
        try:
            self._transport.run(partial(tenure.extend, ttl_s=self._ttl_s), size=URGENT)
        except DynafastError:
            is_over = tenure.is_lost or tenure.is_inherited or self._transport._core.closed
            return None if is_over else self._ttl_s * RETRY_SHARE
        return self._ttl_s * RENEWAL_SHARE


def _checked_wait(timeout: float | timedelta) -> float:
    seconds = as_seconds(timeout)
    if not isinstance(seconds, int | float):
        raise TypeError(f"timeout must be a number of seconds or a timedelta, not {type(timeout).__name__}")
    if not seconds >= 0:
        raise ConfigError(f"the timeout of a lock must be at least 0, or math.inf to wait without limit, got {seconds}")
    return seconds
