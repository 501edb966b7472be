from collections.abc import Callable
from enum import IntEnum
from typing import final

from dynafast._ext.client.messages import Request, Response
from dynafast.errors import DynafastError

__all__ = ["OUTPUT_SIZE", "OUTSTANDING_MAX_BYTES", "OUTSTANDING_MAX_COUNT", "OVERDUE_S", "Link", "State", "Ticket"]

OUTSTANDING_MAX_COUNT: int
OUTSTANDING_MAX_BYTES: int
OUTPUT_SIZE: int
OVERDUE_S: float

class State(IntEnum):
    OPENING = 1
    GREETING = 2
    OPEN = 3
    CLOSED = 4

@final
class Ticket:
    link: Link
    number: int
    deadline: float
    owner: object
    handed: bool
    response: Response | DynafastError | None
    failure: DynafastError | None
    sequel: Ticket | None
    @property
    def settled(self) -> bool: ...
    def hand_to(self, owner: object) -> None: ...

@final
class Link:
    address: str
    cluster: bytes | None
    state: State
    since: float
    heard_at: float
    pinged_at: float
    silent: bool
    time: int
    revision: int
    full: bool
    progress: Callable[[], tuple[int, int]] | None
    @property
    def outstanding(self) -> int: ...
    @property
    def waiting(self) -> int: ...
    def __init__(self, address: str, *, cluster: bytes | None, now: float, token: str | None = None) -> None: ...
    def send(self, request: Request, deadline: float, owner: object) -> Ticket: ...
    def recall(self, ticket: Ticket) -> bool: ...
    def ping(self, now: float) -> None: ...
    def connected(self, now: float) -> None: ...
    def output(self, now: float, time: int, lead: int = ...) -> bytes: ...
    def receive(self, data: bytes, now: float) -> list[Ticket]: ...
    def lose(self, failure: DynafastError) -> list[Ticket]: ...
