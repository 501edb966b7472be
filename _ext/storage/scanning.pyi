from collections.abc import Callable
from typing import Any, final

from rocksdict import ReadOptions

from dynafast._ext.staging import StagedWrites
from dynafast._ext.storage.lookup import Lookup
from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Family, Matches

__all__ = ["PAUSE_MAX_NS", "PIECE_NS", "READAHEAD", "SCAN_COUNT_MIN", "ScanWaits", "Scanner", "read_options"]

PAUSE_MAX_NS: int
PIECE_NS: int
READAHEAD: int
SCAN_COUNT_MIN: int

def read_options(end: bytes | None, *, is_range: bool, read_ahead: bool) -> ReadOptions: ...

@final
class ScanWaits:
    read_ahead_until_ns: int
    @property
    def scan_limit(self) -> int: ...
    def ranges_paused(self, now_ns: int) -> bool: ...
    def ranges_resume_soon(self, now_ns: int) -> bool: ...
    def note(self, now_ns: int, waited_ns: int, count: int, is_range: bool) -> int: ...

@final
class Scanner:
    families: dict[Family, Any]
    def __init__(
        self,
        staged: StagedWrites,
        submit: Callable[[], object],
        lookup: Lookup,
        failed: Callable[[Exception], Exception],
    ) -> None: ...
    @property
    def waits(self) -> ScanWaits: ...
    @property
    def ranges_paused(self) -> bool: ...
    @property
    def ranges_resume_soon(self) -> bool: ...
    def scan(
        self, family: Family, start: bytes, end: bytes | None, *, limit: int, reverse: bool = False
    ) -> list[tuple[bytes, bytes | CorruptRecordError]]: ...
    def scan_matching(self, start: bytes, end: bytes, prefixes: tuple[bytes, ...], *, limit: int) -> Matches: ...
    def occupied(self, prefixes: list[bytes], *, limit: int) -> list[bool]: ...
