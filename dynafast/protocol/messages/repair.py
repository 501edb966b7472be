"""Anti-entropy, and the handover of hints."""

from typing import Annotated

from msgspec import Meta

from dynafast.protocol.messages.base import ROOTS_MAX, NodeId, ObjectKey, Positive, Request, UInt

RECORDS_MAX = 256  # in one READ, OFFER, MERGE or HINT

Leaf = Annotated[int, Meta(ge=0, lt=256)]
Root = tuple[UInt | None, UInt]  # None while the tree is not ready; the seats that the node serves, as bits
KeysResponse = tuple[UInt, list[tuple[bytes, UInt]], bool]
PiecesResponse = tuple[list[bytes], list[UInt]]
ReadResponse = tuple[UInt, list[bytes | bool | None]]


class Roots(Request[list[Root]]):
    """Asks for the Merkle root of each partition."""

    partitions: Annotated[list[UInt], Meta(max_length=ROOTS_MAX)]

    def _matches(self, roots: list[Root]) -> bool:
        return len(roots) == len(self.partitions)


class Tree(Request[bytes | None]):
    """Asks for hashes from one level of a Merkle tree. The response is None while the tree is not ready."""

    partition: UInt
    depth: UInt
    first: UInt
    count: UInt

    def _matches(self, hashes: bytes | None) -> bool:
        return hashes is None or len(hashes) == 8 * self.count


class Keys(Request[KeysResponse]):
    """Lists keys. The response has the GC epoch, each object key with its digest, and whether these are the last."""

    partition: UInt
    leaf: Leaf | None
    after: bytes | None
    limit: Positive


class Pieces(Request[PiecesResponse | None]):
    """Asks for the borders and the sums of the parts of a leaf. The response is None if no *kept* sums exist."""

    partition: UInt
    leaf: Leaf
    after: bytes | None
    last: bytes | None
    kept: bool


class Read(Request[ReadResponse]):
    """Asks for the GC epoch and the records of the first keys. None means no record, and False a corrupt one."""

    partition: UInt
    keys: Annotated[list[ObjectKey], Meta(min_length=1, max_length=RECORDS_MAX)]
    epoch: UInt

    def _matches(self, response: ReadResponse) -> bool:
        return 0 < len(response[1]) <= len(self.keys)


class Offer(Request[list[int]]):
    """Offers records by their digests. The response has a `Verdict` for each."""

    partition: UInt
    epoch: UInt
    digests: Annotated[list[tuple[ObjectKey, UInt]], Meta(max_length=RECORDS_MAX)]

    def _matches(self, verdicts: list[int]) -> bool:
        return len(verdicts) == len(self.digests)


class Merge(Request[list[UInt | None]]):
    """Delivers records. The response has the digest of each result, or None if no seat keeps it."""

    partition: UInt
    epoch: UInt
    records: Annotated[list[tuple[ObjectKey, bytes]], Meta(max_length=RECORDS_MAX)]

    def _matches(self, digests: list[int | None]) -> bool:
        return len(digests) == len(self.records)


class Hint(Request[list[UInt | None]]):
    """Hands on the hints of a leaving node, each with its target. The response is as for `Merge`."""

    epoch: UInt
    hints: Annotated[list[tuple[NodeId, ObjectKey, bytes]], Meta(max_length=RECORDS_MAX)]

    def _matches(self, digests: list[int | None]) -> bool:
        return len(digests) == len(self.hints)
