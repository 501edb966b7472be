"""Streams of partitions, and the handover of seats."""

from collections.abc import Sequence
from typing import Annotated, NamedTuple

from msgspec import Meta

from dynafast.protocol.messages.base import NodeId, Request, UInt

GIFTS_MAX = 1024  # in one GIVE or REMIND
CLAIMS_MAX = 256  # in one CLAIM or UNCLAIM

SeatRow = tuple[UInt, UInt, Annotated[int, Meta(ge=1, lt=2**32)]]  # a `Seat`
Consent = tuple[bytes | None, UInt, bool]


class Streamed(NamedTuple):
    """A page of records, with the last key that was read, and the keys of the corrupt records."""

    epoch: UInt
    page: bytes
    last: bytes
    is_over: bool
    corrupt: list[bytes]


class Stream(Request[Streamed]):
    """Asks for the next page of a partition."""

    partition: UInt
    after: bytes
    epoch: UInt


class Give(Request[Sequence[SeatRow]]):
    """Asks for a seat of each partition. The response lists the gifts to the asker that may not be taken yet."""

    partitions: Annotated[list[UInt], Meta(max_length=GIFTS_MAX)]
    removals: list[NodeId]


class Remind(Request[None]):
    """Tells a node of the seats that the sender has given to it."""

    gifts: Annotated[Sequence[SeatRow], Meta(max_length=GIFTS_MAX)]
    removals: list[NodeId]


class Claim(Request[list[Consent]]):
    """Asks for consent to take seats.

    For each, the response has None or the id of a node that stands in the way, the seats of that partition which the
    node serves, and whether it keeps any of its records.
    """

    claims: Annotated[Sequence[SeatRow], Meta(max_length=CLAIMS_MAX)]
    removals: list[NodeId]

    def _matches(self, consents: list[Consent]) -> bool:
        return len(consents) == len(self.claims)


class Unclaim(Request[None]):
    """Revokes claims, each by its partition and seat."""

    places: Annotated[list[tuple[UInt, UInt]], Meta(max_length=CLAIMS_MAX)]
