"""Parses and checks the responses of `SyncServer`: a node that compares replicas trusts no peer to be free of bugs."""

from dynafast._ext.data.record import Record
from dynafast.errors import PeerProtocolError
from dynafast.protocol import is_uint

ROOTS_MAX = 1024  # partitions in one ROOTS
ABSENT = Record()


def roots_of(response: object, count: int) -> list[tuple[int | None, int]]:
    """Return ``(root, seats as bits)`` for each partition in a response to ROOTS.

    The root is None if the tree is not ready.

    Raises:
        PeerProtocolError: the response is malformed. The other functions here raise it likewise.
    """
    if isinstance(response, list) and len(response) == count:
        found: list[tuple[int | None, int]] = []
        for item in response:
            match item:
                case [root, seats] if is_uint(seats) and (root is None or is_uint(root)):
                    found.append((root, seats))
        if len(found) == count:
            return found
    raise PeerProtocolError("a response to ROOTS must list [root or null, seats] for each partition")


def keys_of(response: object) -> tuple[dict[bytes, int], bool]:
    """Return ``({key: digest}, whether these are the last keys)`` from a response to KEYS."""
    match response:
        case [_, [*items], bool(over)]:
            found: dict[bytes, int] = {}
            for item in items:
                match item:  # a pattern like `bytes(key)` would take several times as long
                    case [key, digest] if isinstance(key, bytes) and is_uint(digest):
                        found[key] = digest
                    case _:
                        raise PeerProtocolError("a response to KEYS must list [key, digest]")
            return found, over or not items
    raise PeerProtocolError("a response to KEYS must be [round, keys, done]")


def records_of(response: object, keys: list[bytes]) -> tuple[int, list[tuple[bytes, Record | None]]]:
    """Return ``(epoch, [(key, record), ...])`` from a response to READ, which may cover only the first of *keys*.

    An empty record means that the peer has none. None means that the peer cannot read its record.
    """
    match response:
        case [epoch, [*items]] if is_uint(epoch) and 0 < len(items) <= len(keys):
            return epoch, [(key, _record(item)) for key, item in zip(keys, items, strict=False)]
    raise PeerProtocolError("a response to READ must be [round, records]")


def _record(item: object) -> Record | None:
    match item:
        case None:
            return ABSENT
        case False:
            return None
        case bytes(data):
            try:
                return Record.decode(data)
            except ValueError as error:
                raise PeerProtocolError(f"a record that cannot be read: {error}") from error
    raise PeerProtocolError("a record must be bytes, null (nothing there) or false (corrupt)")
