from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Any, TypeAlias, TypeGuard, final

from typing_extensions import disjoint_base

from dynafast._ext.client.link import Link, Ticket
from dynafast._ext.client.messages import Request
from dynafast._ext.client.ring import RingMap
from dynafast.errors import DynafastError, RequestError

__all__ = [
    "RING_AGE_MAX_S",
    "Close",
    "Core",
    "Open",
    "Turn",
    "Wake",
    "Write",
    "check_timeout",
]

RING_AGE_MAX_S: float

@final
class Open:
    link: Link
    def __new__(cls, link: Link) -> Open: ...

@final
class Write:
    link: Link
    def __new__(cls, link: Link) -> Write: ...

@final
class Close:
    link: Link
    def __new__(cls, link: Link) -> Close: ...

@final
class Wake:
    owner: Any
    def __new__(cls, owner: object) -> Wake: ...

@final
class Turn:
    owner: object
    settled: bool
    def __new__(cls, owner: object) -> Turn: ...

_Effect: TypeAlias = Open | Write | Close | Wake

@disjoint_base
class Core:
    seeds: tuple[str, ...]
    timeout_s: float
    clock: Callable[[], float]
    random: Random
    token: str | Callable[[], str] | None
    ring: RingMap | None
    cluster: bytes | None
    closed: bool
    down: dict[str, str]
    pending: list[_Effect]
    _health: dict[str, Any]
    @property
    def time(self) -> int: ...
    def __init__(
        self,
        addresses: str | Sequence[str],
        *,
        timeout_s: float,
        clock: Callable[[], float],
        random: Random,
        token: str | Callable[[], str] | None = None,
        probe: bool = False,
    ) -> None: ...
    def twin(self) -> Core: ...
    def hear(self, time: int) -> int: ...
    def effects(self) -> list[_Effect]: ...
    def connected(self, link: Link) -> None: ...
    def received(self, link: Link, data: bytes, reader: object = None) -> None: ...
    def lost(self, link: Link, reason: DynafastError | str) -> None: ...
    def close(self) -> None: ...
    def disconnect(self, reason: str) -> None: ...
    def begin_in_child(self) -> None: ...
    def output(self, link: Link) -> bytes: ...
    def is_alone(self, ticket: object) -> TypeGuard[Ticket]: ...
    def send(self, address: str, request: Request, deadline: float, owner: Any) -> Ticket: ...
    def link(self, address: str) -> Link: ...
    def take_turn(self, key: bytes, owner: object) -> Turn: ...
    def end_turn(self, key: bytes, turn: Turn) -> None: ...
    def first(self, key: bytes) -> str | None: ...
    def choose(self, key: bytes | None, tried: Collection[str], poor: bool) -> str | None: ...
    def spare(self, name: str) -> None: ...
    def refused(self, address: str, error: RequestError) -> None: ...
    def examine(self, ticket: Ticket, patience_s: float) -> None: ...
    def not_handed(self, ticket: Ticket) -> DynafastError: ...
    def refresh(self) -> None: ...

def check_timeout(timeout_s: float) -> float: ...
