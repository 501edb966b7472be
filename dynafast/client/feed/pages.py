"""What a consumer of the change feed is given: changes, and pages of them."""

from typing import Any, NamedTuple

from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import split_item
from dynafast._ext.states import StatePage
from dynafast.client.results import Version, short_values
from dynafast.errors import PeerProtocolError
from dynafast.protocol import ATOMIC_PREFIX, DATABASE_PREFIX
from dynafast.text.wording import count_text


class Change(NamedTuple):
    """The state of a key or an item that has been written.

    Attributes:
        key: the key.
        item: the name of the item; None: the state is the key's own.
        atomic: whether it is an atomic key or item.
        database: the Redis database of an atomic key; 0 is that of `Client.atomic`.
        versions: the values, the oldest first, each with its expiry; empty: it is deleted. Some may have expired.
        context: of an ordinary key or item, as a `get` returns it.
        version: of an atomic one, the version, which a deletion has too; 0 once that is forgotten.
        fence: of an atomic one, the highest fencing token that it has seen.
        collection: whether the value is an encoded Redis hash, set, sorted set or list.
        stored_key: one name for key, item, atomic and database together, under which nodes store it.
        cursor: resumes the feed without missing anything that follows this change.
    """

    key: bytes
    item: bytes | None
    atomic: bool
    database: int
    versions: tuple[Version, ...]
    context: bytes | None
    version: int
    fence: int
    collection: bool
    stored_key: bytes
    cursor: bytes

    def __repr__(self) -> str:
        item = "" if self.item is None else f", item {self.item!r}"
        state = short_values(self.values) if self.versions else "deleted"
        return f"<Change of {'atomic ' * self.atomic}{self.key!r}{item}: {state}>"

    @property
    def values(self) -> list[bytes]:
        """The values of all versions, the oldest first; empty if it is deleted."""
        return [version.value for version in self.versions]

    @property
    def expires(self) -> float | None:
        """When the last value expires, in seconds of Unix time; None: never, or it is deleted."""
        ends = [version.end for version in self.versions]
        return to_seconds(max(ends)) if ends and all(ends) else None


class ChangePage(NamedTuple):
    """Some changes, perhaps none.

    Attributes:
        changes: the changes, in the order in which to apply them.
        cursor: resumes the feed behind them.
        caught_up: every write has been delivered that was acknowledged before the previous such page was returned, or
            for the first one, before the iteration began.
    """

    changes: list[Change]
    cursor: bytes
    caught_up: bool

    def __repr__(self) -> str:
        return f"<ChangePage: {count_text(len(self.changes), 'change')}{', caught up' * self.caught_up}>"


Change.__module__ = ChangePage.__module__ = "dynafast.client.feed"  # as in pickles, which other releases must load


class PackedPage(NamedTuple):
    """A `ChangePage` whose states are not decoded.

    Attributes:
        scanned: whether it is part of the scan of existing keys, whose pages ascend. They have no deletions, but the
            fences of atomic keys without a value.
    """

    states: StatePage
    cursor: bytes
    caught_up: bool
    scanned: bool


def names_of(stored: bytes) -> tuple[bytes, bytes | None, bool, int]:
    """Return the `Change.key`, ``item``, ``atomic`` and ``database`` that a stored key stands for."""
    atomic = stored.startswith(ATOMIC_PREFIX)
    if names := split_item(stored):
        return *names, atomic, 0
    key = stored.removeprefix(ATOMIC_PREFIX)
    if atomic and key.startswith(DATABASE_PREFIX) and len(key) > len(DATABASE_PREFIX):
        return key[len(DATABASE_PREFIX) + 1 :], None, atomic, key[len(DATABASE_PREFIX)]
    return key, None, atomic, 0


def change_of(stored: bytes, state: list[Any], cursor: bytes) -> Change:
    """Return the change for a state in a response to STATES."""
    key, item, atomic, database = names_of(stored)
    try:
        if atomic:
            _, value, version, end, fence, collection = state
            versions = () if value is None else (Version(0, 0, version, b"", value, end),)
            return Change(key, item, True, database, versions, None, version, fence, collection, stored, cursor)
        _, rows, context = state
        found = [Version(*row) for row in rows]
    except (TypeError, ValueError) as error:
        raise PeerProtocolError(f"the state of {stored!r} is malformed") from error
    if len(found) > 1:
        found.sort(key=lambda version: (version.time, version.actor, version.counter))
    return Change(key, item, False, 0, tuple(found), context, 0, 0, False, stored, cursor)
