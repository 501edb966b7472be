"""Compares a large leaf of a Merkle tree in pieces, so that only the keys near a difference are listed.

The number of leaves is fixed, so they grow with the data. A peer that is asked for PIECES cuts the next keys of a leaf
into runs, and sends the last key and the hash of each. This node hashes its own records between the same keys. Pieces
are bounded by keys, not by positions, so they stay small however many keys share a position.
"""

from bisect import bisect_left
from collections.abc import Generator, Iterable
from typing import Any, NamedTuple

from xxhash import xxh3_64_intdigest

from dynafast._ext.data.trees import Trees
from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import Ask, Rest, Step
from dynafast.errors import PeerProtocolError
from dynafast.protocol import Op, is_uint

PIECE_KEYS = 32
PAGE_KEYS = 1000  # read at once; `Trees.keys` corrects the hash of a leaf that it reads as a whole
SPARSE_KEYS = 8  # with fewer in a leaf, listing a whole partition is cheaper than asking for many leaves


class Range(NamedTuple):
    """The object keys above *after*, up to *last*; None: up to the end."""

    after: bytes
    last: bytes | None


def has_keys(trees: Trees, partition: int, leaf: int, count: int) -> bool:
    """Whether a leaf of this node has at least *count* keys."""
    return len(trees.keys(partition, leaf, b"", count)[0]) == count


def answer_pieces(trees: Trees, partition: int, leaf: int, after: bytes) -> list[object]:
    """Return the response to PIECES: ``[[[last key, hash], ...], whether these are the last pieces]``."""
    found, over = trees.keys(partition, leaf, after, PAGE_KEYS)
    runs = [found[first : first + PIECE_KEYS] for first in range(0, len(found), PIECE_KEYS)]
    return [[[run[-1][0], _hash(run)] for run in runs], over]


def differing_ranges(
    trees: Trees, peer: Peer, partition: int, leaf: int, after: bytes
) -> Generator[Step, Any, tuple[list[Range], bytes | None]]:
    """Compare the next pieces above *after*. Return the ranges that differ, and where to continue; None: nowhere."""
    lasts, theirs, over = _pieces((yield Ask(peer, Op.PIECES, [partition, leaf, after or None])), after)
    if over:
        theirs.append(0)  # the peer has nothing behind its last piece
    ours: list[int] = [0] * (len(lasts) + 1)
    cursor = after
    while True:
        page, done = trees.keys(partition, leaf, cursor, PAGE_KEYS)
        for row in page:
            ours[bisect_left(lasts, row[0])] += xxh3_64_intdigest(*row)
        if done or (not over and page[-1][0] >= lasts[-1]):
            break
        cursor = page[-1][0]
        yield Rest()
    ranges = map(Range, [after, *lasts], [*lasts, None])
    found = [keys for keys, own, other in zip(ranges, ours, theirs, strict=False) if own % 2**64 != other]
    return found, None if over else lasts[-1]


def _hash(rows: Iterable[tuple[bytes, int]]) -> int:
    return sum(xxh3_64_intdigest(key, digest) for key, digest in rows) % (1 << 64)


def _pieces(answer: object, after: bytes) -> tuple[list[bytes], list[int], bool]:
    """Return the last keys and the hashes in a response to PIECES, and whether the leaf ends with them."""
    match answer:
        case [[*items], bool(over)] if items or over:
            lasts: list[bytes] = []
            hashes: list[int] = []
            for item in items:
                match item:
                    case [bytes(last), hashed] if is_uint(hashed) and last > (lasts[-1] if lasts else after):
                        lasts.append(last)
                        hashes.append(hashed)
            if len(lasts) == len(items):
                return lasts, hashes, over
    raise PeerProtocolError("a response to PIECES must be [[[last key, hash], ...], done], in the order of the keys")
