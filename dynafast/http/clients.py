"""One client of the cluster for each token, so that each HTTP request acts with the rights of its own token."""

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

import anyio
from anyio.abc import TaskGroup

from dynafast import AsyncClient
from dynafast.client.secure import SCHEME
from dynafast.errors import AccessDeniedError, DynafastError, OverloadedError, RefusedError

CLIENTS_MAX = 64  # tokens in use at the same time; each has connections to all nodes
IDLE_S = 60.0  # a client that was not used for so long is closed
TIMEOUT_S = 5.0


@dataclass(eq=False)
class _Entry[T]:
    """The client of one token."""

    client: AsyncClient
    wrapped: T
    used_s: float
    opened: anyio.Event = field(default_factory=anyio.Event)
    closing: anyio.Event = field(default_factory=anyio.Event)


class Clients[T]:
    """The clients of all tokens; idle ones are closed. Use it in an ``async with`` statement.

    Args:
        addresses: nodes of the cluster, as for `AsyncClient`.
        ca: the certificate of the cluster's CA; None: the cluster has no TLS, and tokens mean nothing.
        wrap: makes what `of` returns for a new client.
        zone: as for `AsyncClient`.

    Attributes:
        members: those that `discover` has last found, as RING lists them. The nodes of the clients' region come first.
    """

    def __init__(
        self, addresses: Sequence[str], ca: Path | None, wrap: Callable[[AsyncClient], T], zone: str | None = None
    ) -> None:
        self._seeds = self._addresses = list(addresses)
        self._ca, self._wrap, self._zone = ca, wrap, zone
        self.members: list[dict[str, Any]] = []
        self._entries: dict[str | None, _Entry[T]] = {}
        self._stack = AsyncExitStack()
        self._tasks: TaskGroup | None = None

    async def __aenter__(self) -> Self:
        self._tasks = await self._stack.enter_async_context(anyio.create_task_group())
        self._tasks.start_soon(self._close_idle)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._tasks is not None:
            self._tasks.cancel_scope.cancel()
        await self._stack.aclose()

    async def of(self, token: str | None) -> T:
        """Return the wrapped client of a token. Raises `OverloadedError`."""
        token = None if self._ca is None else token
        entry = self._entries.get(token)
        if entry is None:
            if len(self._entries) >= CLIENTS_MAX:
                raise OverloadedError(
                    f"{CLIENTS_MAX} tokens are in use already", {"retry_after_ms": int(IDLE_S * 1000)}
                )
            if self._tasks is None:
                raise RuntimeError("use Clients inside `async with`")
            client = AsyncClient(self._addresses, timeout=TIMEOUT_S, ca=self._ca, token=token, zone=self._zone)
            entry = self._entries[token] = _Entry(client, self._wrap(client), time.monotonic())
            self._tasks.start_soon(self._keep, entry)
        entry.used_s = time.monotonic()
        if not entry.opened.is_set():
            await entry.opened.wait()
        return entry.wrapped

    def if_open(self, token: str | None) -> T | None:
        """Do as `of` if that need not wait, and else return None."""
        entry = self._entries.get(token)
        if entry is None or not entry.opened.is_set():
            return None
        entry.used_s = time.monotonic()
        return entry.wrapped

    def close(self, token: str | None) -> None:
        """Close the client of a token, for example one that the nodes refuse, so that guesses crowd out nobody."""
        entry = self._entries.pop(token, None)
        if entry is not None:
            entry.closing.set()

    def learn(self, members: Iterable[str]) -> None:
        """Give new clients the addresses of these members too, so that they connect while the seed nodes are down."""
        scheme = "" if self._ca is None else SCHEME
        self._addresses = list(dict.fromkeys([*self._seeds, *(scheme + address for address in members)]))

    async def discover(self, own_token: str | Callable[[], str] | None = None) -> bool:
        """Ask any node for the members, and `learn` them. Return whether one has responded.

        With TLS that takes a token: *own_token*, or else one that requests have used lately.
        """
        tokens = [None] if self._ca is None else [token for token in (own_token, *self._entries) if token]
        for token in tokens:
            try:
                async with AsyncClient(self._addresses, timeout=TIMEOUT_S, ca=self._ca, token=token) as client:
                    ring = await client.ring()
                    self.members = [*ring["nodes"], *ring.get("remote_nodes", ())]
                    self.learn(node["address"] for node in ring["nodes"])
                    return True
            except AccessDeniedError:
                continue
            except DynafastError as error:
                if isinstance(error, RefusedError) and error.code == "wrong-cluster":
                    self.learn([])  # another cluster has taken a former member's address
                break
        return False

    async def _keep(self, entry: _Entry[T]) -> None:
        """Hold a client open: the task that has entered it must also leave it."""
        async with entry.client:
            entry.opened.set()
            await entry.closing.wait()

    async def _close_idle(self) -> None:
        while True:
            await anyio.sleep(IDLE_S / 4)
            now_s = time.monotonic()
            for token, entry in list(self._entries.items()):
                if now_s - entry.used_s > IDLE_S:
                    self.close(token)
