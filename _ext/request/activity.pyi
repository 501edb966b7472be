from collections.abc import Callable
from typing import final

from dynafast._ext.clock import Clock
from dynafast._ext.wire.connection import Origin

__all__ = ["SLOW_LOG_SIZE", "SLOW_US", "Sampler", "SlowLog", "SlowRequest", "user_key"]

SLOW_US: int
SLOW_LOG_SIZE: int

@final
class SlowRequest:
    @property
    def id(self) -> int: ...
    @property
    def time_ms(self) -> int: ...
    @property
    def took_us(self) -> int: ...
    @property
    def op(self) -> str: ...
    @property
    def kind(self) -> str: ...
    @property
    def key(self) -> bytes: ...
    @property
    def origin(self) -> Origin | None: ...
    @property
    def error(self) -> str | None: ...
    @property
    def waits(self) -> list[tuple[str, tuple[str, ...], int]]: ...

@final
class Sampler:
    def count(
        self, covers: Callable[[str, bytes], bool], now_ns: int
    ) -> tuple[int, dict[tuple[str, bytes], list[int]], dict[Origin, list[int]]]: ...

@final
class SlowLog:
    def __init__(self, clock: Clock) -> None: ...
    @property
    def entries(self) -> list[SlowRequest]: ...

def user_key(stored: bytes) -> tuple[str, bytes]: ...
