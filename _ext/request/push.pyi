from collections.abc import Iterable

from dynafast._ext.request.coordinator import Coordinator

__all__ = ["push_records"]

def push_records(table: Coordinator, rows: Iterable[tuple[bytes, bytes]], epoch: int) -> None: ...
