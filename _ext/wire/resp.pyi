from collections.abc import Callable
from typing import Any, Protocol, final

from dynafast._ext.wire.connection import Connection, Handler
from dynafast._ext.wire.gate import Gate
from dynafast.errors import RequestError

__all__ = [
    "ALTERNATIVE",
    "BEATEN",
    "REPLIES_MAX",
    "TRIES_MAX",
    "UNLIMITED",
    "WINDOW_MAX",
    "WORD_COST",
    "RespConnection",
    "Typed",
    "error_reply",
    "reply_size",
    "run_directly",
]

ALTERNATIVE: str
BEATEN: str
REPLIES_MAX: int
TRIES_MAX: int
UNLIMITED: frozenset[bytes]
WINDOW_MAX: int
WORD_COST: int

def error_reply(error: RequestError) -> str: ...
def reply_size(reply: Any) -> int: ...
def run_directly(
    name: bytes,
    arity: int,
    *,
    reads: bool,
    lww: bool,
    each: bytes | None = None,
    only_at_once: bool = False,
    shape: Callable[[Any, list[bytes], int], Any] | None = None,
) -> None: ...

class _Node(Protocol):
    def command(self, connection: RespConnection, words: list[bytes]) -> Any: ...
    def plan(self, connection: RespConnection, words: list[bytes]) -> Any: ...
    def step(self, connection: RespConnection, id: int, step: Any) -> None: ...
    def ended(self, connection: RespConnection, id: int, error: bytes | None) -> None: ...
    def listed(self, response: dict[str, Any]) -> Any: ...
    def lost_framing(self, connection: Connection) -> None: ...
    def overran(self, connection: Connection) -> None: ...
    def dropped(self, connection: Connection) -> None: ...

@final
class Typed:
    def __init__(self, mark: bytes, value: Any) -> None: ...

@final
class RespConnection(Connection):
    protocol: int
    in_multi: bool
    multi_failed: bool
    atomic: bool
    key_by_key: bool
    key_prefix: bytes
    gate: Gate | None
    pins: int
    session: Any
    subscriptions: int
    time: int
    def __init__(self, handler: Handler, node: _Node, number: int) -> None: ...
    @property
    def abandoned(self) -> bool: ...
    @property
    def number(self) -> int: ...
    @property
    def commands(self) -> int: ...
    @property
    def in_flight(self) -> int: ...
    def drain(self) -> None: ...
    def discard_input(self) -> None: ...
    def quit(self) -> None: ...
    def push(self, item: list[Any]) -> None: ...
    def hold_back(self, id: int) -> bool: ...
    def reserve(self, size: int, *, has_written: bool) -> bool: ...
    def release(self, size: int) -> None: ...
    def continue_command(self, id: int, response: Any) -> None: ...
