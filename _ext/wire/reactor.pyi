from collections.abc import Callable
from typing import final

from typing_extensions import disjoint_base

from dynafast._ext.wire.connection import Connection, Handler
from dynafast.storage.syncer import Syncer
from dynafast.storage.throttle import Throttle

__all__ = ["Reactor"]

@disjoint_base
class Watched: ...

@final
class Listener(Watched): ...

@final
class SyncEnd(Watched): ...

@final
class ReadEnd(Watched): ...

@final
class Channel(Watched): ...

@final
class Reactor:
    patient: bool
    def __init__(
        self,
        handler: Handler,
        *,
        most: int,
        reserved: int,
        syncer: Syncer,
        synced: Callable[[int], None],
        read: Callable[[], None],
        read_fd: int,
        arrived: Callable[[], None],
        run_slice: Callable[[], bool],
        gap_ms: int,
        throttle: Throttle,
    ) -> None: ...
    @property
    def fd(self) -> int: ...
    def __len__(self) -> int: ...
    def listen(
        self, fd: int, make: Callable[..., Connection | None], accepted: Callable[[int, Connection], None]
    ) -> None: ...
    def add(self, fd: int, connection: Connection) -> None: ...
    def turn(self, limit_ns: int, patience_ms: int) -> bool: ...
    def pump(self) -> None: ...
    def push(self, connection: Connection) -> None: ...
    def sync(self) -> int: ...
    def check(self, stalled_ns: int) -> tuple[list[Connection], list[Connection]]: ...
    def take_refused(self) -> int: ...
    def close(self) -> None: ...
