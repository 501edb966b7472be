"""Parses the records that peers send in bulk: a node that compares replicas trusts no peer to be free of bugs."""

from dynafast._ext.data.record import Record
from dynafast.errors import PeerProtocolError
from dynafast.protocol.messages import ReadResponse

ABSENT = Record()


def records_of(response: ReadResponse, keys: list[bytes]) -> tuple[int, list[tuple[bytes, Record | None]]]:
    """Return ``(epoch, [(key, record), ...])`` from a response to READ, which may cover only the first of *keys*.

    An empty record means that the peer has none. None means that the peer cannot read its record.
    """
    epoch, items = response
    return epoch, [(key, _record(item)) for key, item in zip(keys, items, strict=False)]


def _record(item: bytes | bool | None) -> Record | None:  # noqa: FBT001 - as it is on the wire
    if item is True:
        raise PeerProtocolError("a record must be bytes, null (nothing there) or false (corrupt)")
    if item is False:
        return None
    return ABSENT if item is None else decoded(item)


def decoded(data: bytes) -> Record:
    """Return a record that a peer has sent. Raises PeerProtocolError."""
    try:
        return Record.decode(data)
    except ValueError as error:
        raise PeerProtocolError(f"a record that cannot be read: {error}") from error
