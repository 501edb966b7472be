"""The change feed, and the pages of states that copies read."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta, Struct

from dynafast.protocol import FEED_KEYS_MAX, limits
from dynafast.protocol.messages.base import (
    BoundedObjectKey,
    Key,
    Label,
    LogPosition,
    Map,
    NodeId,
    Request,
    SeatBits,
    UInt,
)

Confirmations = tuple[UInt, list[tuple[SeatBits, bool | bytes]]]
Bounds = tuple[Annotated[bytes, Meta(min_length=8)], bytes, UInt | None, UInt]
Matched = tuple[SeatBits, bytes, list[tuple[bytes, int]] | None]


class AtomicState(Struct, array_like=True):
    """The state of an atomic key. A node passes on the whole array, to which a later release may add."""

    tag: UInt
    value: bytes | None
    version: UInt
    expiry: UInt
    fence: UInt
    flags: int | bool


class Feed(Request[Map]):
    """Polls the log of a node."""

    prefix: bytes
    position: LogPosition | None
    wait: Annotated[int, Meta(ge=0, le=limits.TIMEOUT_MAX_MS)]


class KeptFeed(Request[Map]):
    """Polls the log of a *node* that has left, at the member that keeps it."""

    node: NodeId
    prefix: bytes
    position: LogPosition | None


class KeepLog(Request[LogPosition]):
    """Appends to a copy of a *node*'s log, if that ends at *after*. The response is its head, and follows a sync.

    With *restart*, or if there is no copy, an empty one is begun at *after* first.
    """

    node: NodeId
    after: LogPosition
    entries: list[tuple[LogPosition, Annotated[bytes, Meta(min_length=8)]]]
    restart: bool


class States(Request[Map]):
    """Reads the states of stored keys."""

    keys: Annotated[list[Key], Meta(max_length=FEED_KEYS_MAX)]


class Confirm(Request[Confirmations]):
    """Has a seat compare each record with a digest, or merge another into it.

    The response has the GC epoch, and for each key the node's seats with True, False, or the record that differs.
    """

    epoch: UInt
    rows: Annotated[Sequence[tuple[BoundedObjectKey, bytes | UInt]], Meta(max_length=FEED_KEYS_MAX)]

    def _matches(self, response: Confirmations) -> bool:
        return len(response[1]) == len(self.rows)


class Settle(Request[list[list[object] | None]]):
    """Has the leader of atomic keys run an agreement about each. The response has their states."""

    keys: Annotated[list[BoundedObjectKey], Meta(min_length=1, max_length=FEED_KEYS_MAX)]

    def _matches(self, states: list[list[object] | None]) -> bool:
        return len(states) == len(self.keys)


class Page(Request[Map]):
    """Reads the states of a range of the ring. A node that relays it puts the prefix of the token into *relay*."""

    prefix: bytes
    cursor: bytes | None
    end: UInt | None
    packed: bool
    relay: tuple[bytes | None] | None


class LocalPage(Page):
    """Does the same with the seats of one region."""


class WidePage(Page):
    """Does the same with further seats. *absent* has the hosts whose hints are unknown, and those that await some."""

    absent: tuple[list[Label], list[Label]]


class WideLocalPage(WidePage):
    """Does that with the seats of one region."""


class Match(Request[list[Matched]]):
    """Has a seat compare extents, each given by its two bounds, a Merkle root and a digest.

    For each, the response has the node's seats, how far it has read, and its keys with their digests if it differs.
    """

    prefix: bytes
    bounded: bool
    now: UInt
    extents: list[Bounds]
