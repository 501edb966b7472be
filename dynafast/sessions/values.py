"""What is stored under a session's key: saves and markers, each as a CBOR array that begins with its kind.

Times are the cluster's, in Unix milliseconds. Readers ignore further elements, so a later release can add some.
An earlier release drops them when it saves, so their defaults must be the safe choice.
"""

import logging
from typing import NamedTuple

from dynafast._ext.codec import dumps, loads
from dynafast.errors import DynafastError

SAVE, MARKER = 0, 1
SHARED_MAX_COUNT = 8  # keys in `Save.shared`, each of which costs a load one read

logger = logging.getLogger("dynafast.sessions")


class Save(NamedTuple):
    """One version of a session.

    Attributes:
        data: what the application has stored.
        changed_ms: when the data was last changed. A renewal keeps this time.
        saved_ms: when this version was written.
        deadline_ms: the end of the session's lifetime, which no renewal extends.
        original: the id of the session for which this one stands in, if its own id does not contain that.
        ttl_ms: the TTL with which this version was written; 0: unknown.
        anonymous: nobody has been logged in under this id.
        shared: the keys at which a marker ends this session too. That is the key of its login's marker. Release 0.5.0
            stores the keys of the session's copies here, so both releases keep, read and mark each other's keys.
        predecessor: the key of the session from which a repeated login has copied this one, until this one is used.
        predecessor_deadline_ms: the *deadline_ms* of that session.
    """

    data: bytes
    changed_ms: int
    saved_ms: int
    deadline_ms: int
    original: str | None = None
    ttl_ms: int = 0
    anonymous: bool = False
    shared: tuple[bytes, ...] = ()
    predecessor: bytes | None = None
    predecessor_deadline_ms: int = 0


class Marker(NamedTuple):
    """The end of a session.

    Attributes:
        logout: the visitor has logged out, so the session's data must not move to another id.
        replaced_ms: when the visitor was given another id; 0: never.
        shared: the keys that a late logout with this id marks too: its login's, and that of the session's new id.
        repeated: the id was changed at a login of the user who was logged in already.
        alone: the logout is meant for this id alone, and not for the other ids of its login.
    """

    logout: bool
    replaced_ms: int
    shared: tuple[bytes, ...] = ()
    repeated: bool = False
    alone: bool = False


def encode(value: Save | Marker) -> bytes:
    """Return the bytes to store."""
    return dumps([SAVE if isinstance(value, Save) else MARKER, *value])


def decode(stored: bytes) -> Save | Marker:
    """Return what `encode` was given. Anything else counts as a logout, since it may have been one."""
    try:
        match loads(stored):
            case [kind, _, int(), int(), int(), str() | None, *_] as fields if kind == SAVE:
                save = Save(*fields[1 : 1 + len(Save._fields)])
                return save._replace(shared=tuple(save.shared))
            case [kind, _, int(), *_] as fields if kind == MARKER:
                marker = Marker(*fields[1 : 1 + len(Marker._fields)])
                return marker._replace(shared=tuple(marker.shared))
            case _:
                log_undecodable("it is neither a save nor a marker")
    except (DynafastError, TypeError, ValueError) as error:
        log_undecodable(type(error).__name__)
    return Marker(logout=True, replaced_ms=0)


def log_undecodable(reason: str) -> None:
    """Log that a session is treated as empty. The *reason* must not quote the session, as many errors do."""
    logger.warning(
        "a session cannot be decoded (%s), and is treated as empty: check that all applications with its prefix use "
        "the same serializer and secret key",
        reason,
    )


def winner(siblings: list[Save | Marker]) -> Save | Marker:
    """Resolve siblings: any marker beats all saves, and otherwise the latest change wins.

    The latest *write* would not do. A page that only renews the session may write the data that it has loaded, and
    would undo a change that another page has made meanwhile.
    """
    # Nearly every load finds a single save, which has nothing to merge.
    if len(siblings) == 1:
        return siblings[0]
    markers = [one for one in siblings if isinstance(one, Marker)]
    if markers:
        shared = tuple(sorted({key for one in markers for key in one.shared}))
        logout, replaced_ms = any(one.logout for one in markers), max(one.replaced_ms for one in markers)
        alone = logout and all(one.alone for one in markers if one.logout)
        return Marker(logout, replaced_ms, shared, all(one.repeated for one in markers), alone)
    saves = [one for one in siblings if isinstance(one, Save)]
    saves.sort(key=lambda save: (save.changed_ms, save.saved_ms, save.data, save.shared), reverse=True)
    return sharing(saves[0], [key for save in saves for key in save.shared])


def sharing(save: Save, keys: list[bytes]) -> Save:
    """Return a save that shares the markers of the first of these keys, each of them once."""
    return save._replace(shared=tuple(dict.fromkeys(keys))[:SHARED_MAX_COUNT])


def same_change(one: Save | Marker, other: Save | Marker) -> bool:
    """Whether two values show a visitor the same: both are markers, or one is a renewal of the other."""
    if isinstance(one, Save) and isinstance(other, Save):
        return (one.changed_ms, one.data) == (other.changed_ms, other.data)
    return type(one) is type(other)
