from collections.abc import Callable, Hashable, Sequence
from typing import Any, final

from typing_extensions import disjoint_base

from dynafast._ext.clock import Clock
from dynafast._ext.data.atomic import Register
from dynafast._ext.data.journal import Journal
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.storage.interface import Store

__all__ = [
    "LOG_PREFIX",
    "LogWriter",
    "LoggedReplica",
    "atomic_state",
    "group_keys",
    "live_states",
    "read_entry",
    "read_records",
    "recalls",
    "register_tag",
    "states_of",
    "tag_of",
]

LOG_PREFIX: bytes

@final
class LogWriter:
    head: bytes
    paused: bool
    def __init__(self, journal: Journal, clock: Clock, salt: int) -> None: ...
    def entry(self) -> tuple[bytes, ...] | None: ...
    def accepted(self) -> None: ...
    def refused(self) -> None: ...

@disjoint_base
class LoggedReplica(Replica):
    def __init__(self, store: Store, *, clock: Clock, salt: int, **options: Any) -> None: ...
    @property
    def writer(self) -> LogWriter: ...
    def start(self, seats: Sequence[int]) -> None: ...

def read_entry(entry: bytes, prefixes: tuple[bytes, ...], tags: dict[bytes, int]) -> int: ...
def register_tag(register: Register) -> int: ...
def tag_of(object_key: bytes, record: Record) -> int: ...
def atomic_state(register: Register) -> list[Any]: ...
def read_records(
    replica: Replica, position_of: Callable[[bytes], int], names: list[bytes], size_max: int
) -> tuple[list[bytes], list[int], list[Record | None]]: ...
def group_keys(
    object_keys: list[bytes],
    partitions: list[int],
    records: list[Record | None],
    kinds: Sequence[Hashable],
    own_seats: Sequence[int],
) -> list[tuple[int, list[int]]]: ...
def states_of(object_keys: list[bytes], records: list[Record], cluster: bytes) -> list[list[Any] | None]: ...
def live_states(records: list[tuple[bytes, Record]], now: int, cluster: bytes) -> list[tuple[bytes, list[Any]]]: ...
def recalls(replica: Replica, object_key: bytes, digest: int) -> bool: ...
