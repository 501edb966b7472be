"""Scans, and the horizon that counters need."""

from typing import Annotated, Literal, NotRequired, TypedDict

from msgspec import UNSET, Meta, Struct, UnsetType

from dynafast.protocol.messages.base import ROOTS_MAX, Map, ObjectKey, Request, SeatBits, UInt

ListResponse = tuple[UInt, bytes | None, UInt, list[tuple[ObjectKey, UInt, bool]]]


class ScanOptions(Struct, forbid_unknown_fields=True):
    """What a scan lists, and where it continues."""

    prefix: bytes = b""
    cursor: bytes | None = None
    values: bool = False
    r: int | UnsetType = UNSET
    atomic: bool = False
    items: bool = False


class Scan(Request[Map]):
    """Lists the next keys of the cluster."""

    options: ScanOptions | None


class SameRoots(Request[list[SeatBits]]):
    """Asks whether a replica has these Merkle roots. The response has its seats of each partition, or 0 if not."""

    roots: Annotated[list[tuple[UInt, UInt]], Meta(max_length=ROOTS_MAX)]

    def _matches(self, seats: list[int]) -> bool:
        return len(seats) == len(self.roots)


class List(Request[ListResponse]):
    """Asks what a replica has next. The response has its seats, and the first three fields of a `Listed`."""

    partition: UInt
    after: bytes | None
    prefix: bytes


class Statement(TypedDict):
    """What a member says in one step of the search for the horizon."""

    members: UInt | None
    era: UInt
    time_ms: NotRequired[UInt]
    hints: NotRequired[bool]


class Horizon(Request[Map]):
    """Asks for a time by which all acknowledged writes have reached a replica."""


class Promise(Request[Statement]):
    """Has a member take one step of that search."""

    step: Literal["time", "hints"]
