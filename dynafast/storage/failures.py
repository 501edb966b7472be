"""Translates the errors of rocksdict into those of `dynafast.errors`."""

import re

from rocksdict import DbClosedError

from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError

# RocksDB looks for a blob file only when it reads a value from it.
_MISSING_BLOBS = re.compile(r"No such file or directory: \w+ (stat a file|open a file for random read).*\.blob:")


def is_io_error(error: Exception) -> bool:
    """Whether the system has failed a call on a file that exists. RocksDB calls some of these errors corruption."""
    return "IO error" in str(error) and "No such file or directory" not in str(error)


def store_error(error: Exception) -> StoreError:
    """Return the `StoreError` for an error of rocksdict. Raise *error* itself if it is none of those: it is a bug.

    rocksdict raises plain `Exception` objects with RocksDB's text, so the text decides.
    """
    if isinstance(error, StoreError):
        return error
    if isinstance(error, DbClosedError):
        return StoreError("the store is closed")
    if type(error) is RuntimeError and "borrowed" in str(error):
        return StoreError("the store is in use by another thread, and cannot be closed")
    if type(error) is not Exception:
        raise error
    text = str(error)
    if text.startswith("Result incomplete"):
        return StoreBusyError(f"the store is stalling writes: {text}")
    if (text.startswith("Corruption") and not is_io_error(error)) or _MISSING_BLOBS.search(text):
        return CorruptRecordError(text)
    return StoreError(text)
