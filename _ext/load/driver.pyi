from collections.abc import Callable
from typing import final

from dynafast._ext.load.keys import Keys
from dynafast._ext.load.links import Links

__all__ = ["KIND_NAMES", "LoadDriver", "clock_ns"]

KIND_NAMES: tuple[str, ...]

def clock_ns() -> int: ...

@final
class LoadDriver(Links):
    done: int
    failed: int
    wrong: int
    unsent: int
    retries: int
    queued: int
    in_flight: int
    @property
    def silences_ns(self) -> dict[int, int]: ...
    @property
    def version_counts(self) -> dict[int, int]: ...
    @property
    def errors(self) -> dict[str, int]: ...
    def __new__(
        cls,
        codec: object,
        nodes: tuple[tuple[str, int], ...],
        *,
        greeting: bytes,
        get_tail: bytes,
        put_tail: bytes,
        replace_tail: bytes,
        need: int,
        begin_tls: Callable[[], object] | None,
        routed: bool,
        connections: int,
        slots: int,
        number: int,
        keys: Keys,
        mix: tuple[int, ...],
        range_max: int,
        owners: bytes,
        timeout_ns: int,
    ) -> LoadDriver: ...
    def route(self, table: bytes, replicas: int) -> None: ...
    def schedule(self, paces: tuple[tuple[int, float], ...], start_ns: int) -> None: ...
    def count_from(self, begin_ns: int) -> None: ...
    def limit(self, requests: int) -> None: ...
    def connect(self, until_ns: int) -> None: ...
    def run(self, until_ns: int) -> bool: ...
    def drain(self, until_ns: int) -> None: ...
    def take(self) -> dict[str, bytes]: ...
    def take_lag(self) -> bytes: ...
