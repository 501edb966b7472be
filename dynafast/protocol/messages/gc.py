"""Garbage collection and expiry."""

from typing import Annotated, NamedTuple, TypedDict

from msgspec import Meta

from dynafast.protocol.messages.base import BoundedObjectKey, Request, UInt, UInt63

ROUND_KEYS_MAX = 1024  # in one collection by key

BarrierReport = tuple[UInt, list[UInt], list[UInt]]  # a mark, the hashes of busy keys, and the unclear partitions
Verdicts = tuple[UInt, UInt, bytes]


class KeyAction(NamedTuple):
    """What GC does to one key: delete its record (*actors* is None), or drop the context entries of *actors*."""

    key: BoundedObjectKey
    digest: UInt
    actors: tuple[UInt, ...] | None


class RoundFields(TypedDict):
    """The GC epoch of a collection by key, the hash of its leader's view, and its keys with their digests."""

    round: UInt63
    view: UInt
    keys: Annotated[list[tuple[BoundedObjectKey, UInt]], Meta(max_length=ROUND_KEYS_MAX)]


class ReapFields(TypedDict):
    """What all members have agreed to."""

    keys: Annotated[list[KeyAction], Meta(max_length=ROUND_KEYS_MAX)]


class Prefetch(Request[None]):
    """Has a member load the records of the next collection by key."""

    keys: Annotated[list[BoundedObjectKey], Meta(max_length=ROUND_KEYS_MAX)]


class Round(Request[bytes]):
    """Begins a collection by key. The response has a HOLDS_ number for each key."""

    request: RoundFields

    def _matches(self, verdicts: bytes) -> bool:
        return len(verdicts) == len(self.request["keys"])


class Reap(Request[None]):
    """Carries out a collection by key."""

    request: ReapFields


class GcBarrier(Request[tuple[BarrierReport, UInt]]):
    """Has a member enter a barrier, and raise its expiry watermark. The response has that, in Unix milliseconds."""

    epoch: UInt63
    view: UInt


class GcPassed(Request[None]):
    """Tells a member what all have reported at a barrier, and their lowest watermark."""

    epoch: UInt
    view: UInt
    reports: list[tuple[bytes, BarrierReport]]
    watermark_ms: UInt


class PageStep[R](Request[R]):
    """A step of expiry or GC on a page of ascending object keys."""

    keys: list[bytes]


class GcVerify(PageStep[Verdicts]):
    """Compares a page of tombstones. The response has the GC epoch, a mark, and a HOLDS_ number for each key."""

    digests: bytes
    view: object

    def _matches(self, verdicts: Verdicts) -> bool:
        return len(verdicts[2]) == len(self.keys)


class GcReap(PageStep[None]):
    """Deletes a page of tombstones."""

    digests: bytes
    slot: UInt


class GcPromise(PageStep[bytes | list[UInt]]):
    """The first phase of an agreement on expired atomic values. The response has the voting seats for each key."""

    epoch: int
    ballot: UInt
    states: bytes


class GcAccept(PageStep[bytes | list[UInt]]):
    """The second phase, with the same response."""

    epoch: int
    records: list[bytes]
