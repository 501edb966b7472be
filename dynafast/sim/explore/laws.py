"""The laws of merge. If they hold, replicas converge on one record, in whatever order and however often they merge."""

from collections.abc import Callable, Sequence
from itertools import combinations

from dynafast._ext.data.record import Record

Merge = Callable[[Record, Record], Record]


def broken_law(records: Sequence[Record], merge: Merge = Record.merge) -> tuple[str, tuple[Record, ...]] | None:
    """Return the name of a law that some of the records break, with those records.

    Records count as equal if their digests are, since that is how replicas compare them.
    """
    for a in records:
        if merge(a, a).digest() != a.digest():
            return "merge-not-idempotent", (a,)
    merged = {}
    for a, b in combinations(records, 2):
        both = merged[a, b] = merge(a, b)
        if both.digest() != merge(b, a).digest():
            return "merge-not-commutative", (a, b)
        if not both.digest() == merge(both, a).digest() == merge(both, b).digest():
            return "merge-not-associative", (a, b)
    for a, b, c in combinations(records, 3):
        if not merge(merged[a, b], c).digest() == merge(merged[a, c], b).digest() == merge(merged[b, c], a).digest():
            return "merge-not-associative", (a, b, c)
    return None
