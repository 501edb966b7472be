"""What restores and mirrors write, and the role of a cluster."""

from collections.abc import Sequence
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta

from dynafast.protocol import ATOMIC_PREFIX, limits
from dynafast.protocol.messages.base import Key, Map, ObjectKey, Positive, Request, UInt

ApplyNumber = Annotated[int, Meta(ge=0, le=limits.APPLY_NUMBER_MAX)]
Loaded = tuple[UInt, Sequence[object]]


class Writer(NamedTuple):
    """Who has sent an APPLY, and when.

    Attributes:
        mirror: the term and the generation of a mirror; None for any other client.
        actor, counter: the dot of the first version of each key. Further versions count up.
        time: the timestamp of the first version of each key, likewise.
        condition: `IF_MISSING` writes only keys that have neither a value nor a tombstone. With `IF_NO_VALUE`, an
            atomic key may have been deleted. None writes all keys.
    """

    mirror: tuple[ApplyNumber, ApplyNumber] | None
    actor: Positive
    counter: Annotated[int, Meta(ge=1, le=limits.APPLY_NUMBER_MAX)]
    time: ApplyNumber
    condition: Literal["missing", "no-value"] | None = None


class Row(NamedTuple):
    """The state of one key.

    Attributes:
        key: the stored key.
        values: the value and the expiry or 0 of each version, the oldest first; empty: it is deleted.
        version, fence: the version and the fencing token of an atomic key.
        flags: `IS_COLLECTION`; `APPENDS`: the values join those that the writer's previous request has stored; or
            `KEEPS_VALUE`: the state only raises the fencing token of an atomic key, and also its version if the key has
            no value.
    """

    key: Key
    values: list[tuple[Annotated[bytes, Meta(max_length=limits.VALUE_MAX)], UInt]]
    version: ApplyNumber
    fence: UInt
    flags: int | bool

    @property
    def is_atomic(self) -> bool:
        """Whether the key is atomic."""
        return self.key.startswith(ATOMIC_PREFIX)


class Apply(Request[Map]):
    """Gives keys these states. True in the place of the condition says that the writer's cluster was pristine."""

    writer: list[object]
    states: Annotated[list[Row], Meta(max_length=limits.APPLY_MAX_COUNT)]


class Fence(Apply):
    """Only raises the fencing tokens of atomic keys."""


class ApplyPage(Request[Map]):
    """Does as `Apply` for an encoded `StatePage`."""

    writer: list[object]
    page: bytes


# The rows of the steps read, write and agree of LOAD.
ReadRows = list[tuple[ObjectKey, bool]]  # whether to return the values too
WriteRows = list[tuple[ObjectKey, bytes]]
AgreeRows = list[tuple[ObjectKey, tuple[UInt, Row]]]  # the version that was read, and the state to apply


class Load(Request[Loaded]):
    """Has a seat take one step of an APPLY. The response has its GC epoch, and the results of that step."""

    step: str
    writer: Writer
    epoch: int
    rows: Sequence[object]


class Standby(Request[Map]):
    """Reads or changes the `ClusterRole`. Only peers may ask to ``merge``."""

    step: Literal["majority", "all", "admit", "merge"]
    role: Map | None
