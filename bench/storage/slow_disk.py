"""The command ``dynafast`` with a slow disk: `bench.storage.cold` runs its nodes with this program.

Each read of a record from the disk takes `READ_S` longer, as on a busy disk with a queue.
"""

import sys
import time
from collections.abc import Sequence

from dynafast.cli.main import main
from dynafast.errors import StoreError
from dynafast.storage.rocks import RocksStore

READ_S = 0.005

_get_many, _open = RocksStore.get_many, RocksStore._open


def get_many(store: RocksStore, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
    """Do what the store's own `get_many` does, but only after `READ_S` for each key."""
    time.sleep(READ_S * len(keys))
    return _get_many(store, keys)


def open_slow(store: RocksStore) -> None:
    """Open the database, and make the event loop's own lookups wait too, unless RocksDB has the answer in memory."""
    _open(store)
    lookup = store._lookup
    get = lookup.get

    def slow_get(key: bytes) -> object:
        if lookup.key_may_exist(key) and not lookup.key_may_exist(key, fetch=True)[1]:
            time.sleep(READ_S)
        return get(key)

    lookup.get = slow_get


if __name__ == "__main__":
    RocksStore.get_many = get_many  # type: ignore[method-assign]
    RocksStore._open = open_slow  # type: ignore[method-assign, assignment]
    sys.exit(main())
