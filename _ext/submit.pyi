from collections.abc import Callable

from rocksdict import ColumnFamily, Rdict, WriteBatch

from dynafast.errors import StoreError
from dynafast.storage.interface import Family, Journal

__all__ = ["submit"]

def submit(
    database: Rdict,
    handles: dict[Family, ColumnFamily],
    staged: dict[bytes, bytes],
    journal: Journal | None,
    add_more: Callable[[WriteBatch], int] | None,
    refused: Callable[[Exception], StoreError],
) -> int: ...
