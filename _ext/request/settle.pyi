from collections.abc import Callable

from dynafast._ext.data.atomic import Register
from dynafast._ext.request.coordinator import Coordinator

__all__ = ["merge_records", "settle"]

def settle(
    coordinator: Coordinator,
    object_key: bytes,
    timeout_ms: int,
    done: Callable[[Register | None], None],
    change: Callable[[Register, int], Register] | None = None,
) -> None: ...
def merge_records(coordinator: Coordinator, rows: list[tuple[bytes, bytes]]) -> None: ...
