"""The requests about the limits on prefixes."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from dynafast.protocol.messages.base import Map, ObjectKey, Request, UInt, UInt63

USE_ROWS_MAX = 4096  # in one LIMIT_USE

# Reads, writes, bytes and refusals.
Counts = tuple[UInt, UInt, UInt, UInt]


class LimitReport(NamedTuple):
    """What one node knows of the use of one limit.

    Attributes:
        total: what the node has counted since it got the limit.
        recent: the same for the last second, of the busiest tenants.
        stored: the bytes of the largest tenant, if this node has counted them.
    """

    pattern: bytes
    total: Counts
    recent: list[tuple[bytes, Counts]]
    stored: UInt | None


class Limits(Request[Map]):
    """Asks for the limits, and for their use at this node or at all members."""

    of_all: bool


class LimitUse(Request[None]):
    """Tells the pattern, tenant, reads, writes and bytes of what the sender has admitted since its last report."""

    rows: Annotated[list[tuple[bytes, bytes, UInt63, UInt63, UInt63]], Meta(max_length=USE_ROWS_MAX)]


class StoredPage(NamedTuple):
    """The pattern, tenant and bytes of the next records of a partition, and where to continue."""

    rows: list[tuple[bytes, bytes, UInt]]
    cursor: ObjectKey | None


class LimitCount(Request[StoredPage]):
    """Asks what the tenants with a bound on their stored bytes have in the next records of a partition."""

    partition: UInt
    cursor: ObjectKey | None
