"""What is stored under a session's key: saves and markers, each as a CBOR array that begins with its kind.

Times are the cluster's, in Unix milliseconds. Readers ignore further elements, so a later release can add some.
"""

from typing import NamedTuple

from dynafast._ext.codec import dumps, loads

SAVE, MARKER = 0, 1


class Save(NamedTuple):
    """One version of a session.

    Attributes:
        data: what the application has stored.
        changed_ms: when the data was last changed. A renewal keeps this time.
        saved_ms: when this version was written.
        deadline_ms: the end of the session's lifetime, which no renewal extends.
        original: the id of a session that could not be found during an outage, and for which this one stands in.
    """

    data: bytes
    changed_ms: int
    saved_ms: int
    deadline_ms: int
    original: str | None


class Marker(NamedTuple):
    """The end of a session.

    Attributes:
        logout: the visitor has logged out, so the session's data must not move to another id.
        replaced_ms: when the visitor was given another id; 0: never.
    """

    logout: bool
    replaced_ms: int


def encode(value: Save | Marker) -> bytes:
    """Return the bytes to store."""
    return dumps([SAVE if isinstance(value, Save) else MARKER, *value])


def decode(stored: bytes) -> Save | Marker:
    """Return what `encode` was given."""
    kind, *fields = loads(stored)
    if kind == SAVE:
        return Save(*fields[: len(Save._fields)])
    return Marker(*fields[: len(Marker._fields)])


def winner(siblings: list[Save | Marker]) -> Save | Marker:
    """Resolve siblings: any marker beats all saves, and otherwise the latest change wins.

    The latest *write* would not do. A page that only renews the session writes the data that it has loaded, and would
    undo a change that another page has made meanwhile.
    """
    markers = [one for one in siblings if isinstance(one, Marker)]
    if markers:
        return Marker(any(one.logout for one in markers), max(one.replaced_ms for one in markers))
    return max((one for one in siblings if isinstance(one, Save)), key=_recency)


def _recency(save: Save) -> tuple[int, int, bytes]:
    return save.changed_ms, save.saved_ms, save.data
