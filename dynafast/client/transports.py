"""What the transports of both clients share: what they offer, how one is made, and calls with other defaults.

A client and its handles reach the cluster only through their transport, and a transport is pickled as the arguments of
`new_transport`. So none of them needs code of its own to be pickled.
"""

import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import Any, Protocol

from dynafast._ext.client.boottime import monotonic_s
from dynafast._ext.client.core import Core
from dynafast.client.calls import Call, CallSteps, Defaults
from dynafast.client.results import Resolver
from dynafast.client.secure import SCHEME, Token, read_addresses


class Transport(Protocol):
    """What atomic keys and locks need from the transport of a `Client`."""

    @property
    def _core(self) -> Core: ...

    def run[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> T:
        """Run one call, and return its result. *size* is that of its `Slot`."""

    def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """Run a call that cleans up: at once, and even if its caller is interrupted."""

    def needed(self) -> AbstractContextManager[None]:
        """Mark a block that ends with `run_last`."""

    def sleep(self, seconds: float) -> None:
        """Wait, without counting as a call in flight."""

    def repeating(self, pause_s: float, step: Callable[[], float | None]) -> AbstractContextManager[None]:
        """During a block, call *step* in the background after a pause. It returns the next pause, or None to stop."""


class AsyncTransport(Protocol):
    """The `Transport` of an `AsyncClient`."""

    @property
    def _core(self) -> Core: ...

    async def run[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> T:
        """See `Transport`."""

    async def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """See `Transport`."""

    def needed(self) -> AbstractContextManager[None]:
        """See `Transport`."""

    async def sleep(self, seconds: float) -> None:
        """See `Transport`."""

    def repeating(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> AbstractContextManager[None]:
        """See `Transport`."""


class Entropy(SystemRandom):
    """The core's random source. It keeps no state, since a forked process would draw the same write ids as its parent.

    Bytes come without a call in Python, because each put draws its write id.
    """

    randbytes = staticmethod(os.urandom)  # type: ignore[assignment]


class Remade:
    """A transport whose copy is a new one, with connections of its own."""

    _remake: Callable[..., object]

    def __reduce__(self: Any) -> tuple[Any, ...]:
        return partial(self._remake, route=self._core.route), ()


def new_transport[TransportT: Remade](
    kind: Callable[..., TransportT],
    addresses: str | Sequence[str],
    timeout_s: float,
    resolver: Resolver | None,
    *,
    ca: str | Path | None,
    token: Token,
    zone: str | None,
    route: Callable[[str], str] | None = None,
) -> TransportT:
    """Return a transport of a *kind*, which has not connected yet. `Core` describes *route*, and `Client` the rest."""
    plain, encrypt = read_addresses(addresses, ca, token)
    core = Core(plain, timeout_s=timeout_s, clock=monotonic_s, random=Entropy(), token=token, probe=True, zone=zone)
    core.route = route
    transport = kind(core, resolver, encrypt)
    seeds = plain if encrypt is None else [f"{SCHEME}{address}" for address in plain]
    transport._remake = partial(new_transport, kind, seeds, timeout_s, resolver, ca=ca, token=token, zone=zone)
    return transport


def run_tuned(
    run: Callable[..., Any],
    resolver: Resolver | None,
    defaults: Defaults,
    begin: Callable[[Call], CallSteps[Any]],
    *,
    size: int = 0,
) -> Any:
    """Have *run* run a call with another resolver and other defaults. A `partial` of the first three is a `Runs`."""
    return run(lambda call: begin(call.tuned(resolver, defaults)), size=size)
