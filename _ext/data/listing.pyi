from dynafast._ext.data.record import Record
from dynafast.errors import CorruptRecordError

__all__ = ["compare_rows", "live_keys", "read_rows"]

def read_rows(
    page: list[tuple[bytes, Record | CorruptRecordError]], prefixes: tuple[bytes, ...], now: int
) -> tuple[dict[bytes, tuple[int, bool]], int, int]: ...
def compare_rows(
    tables: list[dict[bytes, tuple[int, bool]]], last: bytes | None, atomic: bool, values: bool
) -> tuple[list[bytes], list[bytes]]: ...
def live_keys(
    page: list[tuple[bytes, bytes | CorruptRecordError]], prefix: bytes, now: int, *, has_items: bool
) -> tuple[list[bytes], int]: ...
