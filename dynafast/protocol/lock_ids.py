"""The value of a lock's key: the id of its holder. It has a mark, by which views and limits tell it from a value."""

from collections.abc import Callable

MARK = b"dynafast-lock:"
RANDOM_SIZE = 16


def new_id(randbytes: Callable[[int], bytes]) -> bytes:
    """Return the id for a new holder."""
    return MARK + randbytes(RANDOM_SIZE).hex().encode()


def is_lock_id(value: bytes) -> bool:
    """Whether a value is the id of a holder."""
    return len(value) == len(MARK) + 2 * RANDOM_SIZE and value.startswith(MARK)


def may_be_unmarked_id(value: bytes) -> bool:
    """Whether a value looks like the id of a holder with release 0.6.0, which is random bytes, and so no text."""
    return len(value) == RANDOM_SIZE and value.decode(errors="ignore").encode() != value
