"""The requests of operators."""

from typing import Annotated, Literal, TypedDict

from msgspec import Meta, Struct

from dynafast.protocol import limits
from dynafast.protocol.messages.base import Label, Map, ObjectKey, Request, UInt


class StatusOptions(Struct, forbid_unknown_fields=True):
    """Whether STATUS shows the settings. The numbers 0 and 1 count as booleans."""

    config: bool | Annotated[float, Meta(ge=0, le=1, multiple_of=1)] = False


class HintCount(TypedDict):
    """The hints that a node keeps for one target."""

    count: UInt


class Corruption(TypedDict, total=False):
    """The partitions that a node has in corrupt files, and whether it is giving them up."""

    partitions: list[int]
    giving_up: bool


class StatusReport(TypedDict, total=False):
    """The part of the response to STATUS that other nodes read."""

    hints: list[HintCount]
    corrupt: Corruption


class StatusRequest(Request[StatusReport]):
    """Asks for the cluster's members, and for the metrics of one node."""

    options: StatusOptions | None
    is_lenient = True


class Ring(Request[Map]):
    """Asks for the place of a key, or without one for the nodes that serve each partition."""

    key: Annotated[bytes, Meta(min_length=1)] | None


class Check(Request[Map]):
    """Compares the replicas of every partition."""


class PlannedChange(Struct, forbid_unknown_fields=True):
    """A change of the members. A field that it lacks is empty or 0."""

    change: Literal["join", "leave", "remove", "weight", "upgrade"]
    name: Label = ""
    weight: Annotated[int, Meta(ge=1, le=limits.WEIGHT_MAX)] = 0
    zone: Label = ""


class Plan(Request[Map]):
    """Asks what a change of the members would move."""

    change: PlannedChange


class Compact(Request[Map]):
    """Asks for the progress of the last requested compaction, and may *start* another."""

    start: bool


class Top(Request[Map]):
    """Asks for the recent requests for keys with a prefix."""

    prefix: bytes


class Usage(Request[Map]):
    """Asks for the sizes of the next keys of a partition."""

    prefix: bytes
    partition: UInt
    cursor: ObjectKey | None


class Upgrade(Request[Map]):
    """Asks whether all members run this release. The fields are ignored."""

    step: str
    for_all: bool
