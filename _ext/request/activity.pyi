from typing import NamedTuple, final

from dynafast._ext.clock import Clock
from dynafast._ext.wire.connection import Origin

__all__ = ["SLOW_LOG_SIZE", "SLOW_US", "Sampler", "SlowLog", "SlowRequest", "user_key"]

SLOW_US: int
SLOW_LOG_SIZE: int

class SlowRequest(NamedTuple):
    id: int
    time_ms: int
    took_us: int
    op: str
    kind: str
    key: bytes
    origin: Origin | None
    error: str | None
    waits: list[tuple[str, tuple[str, ...], int]]

@final
class Sampler:
    def count(
        self, prefix: bytes, now_ns: int
    ) -> tuple[int, dict[tuple[str, bytes], list[int]], dict[Origin, list[int]]]: ...

@final
class SlowLog:
    def __init__(self, clock: Clock) -> None: ...
    @property
    def entries(self) -> list[SlowRequest]: ...

def user_key(stored: bytes) -> tuple[str, bytes]: ...
