"""The laws of merge. If they hold, replicas converge on one record, in whatever order and however often they merge."""

from collections.abc import Callable, Sequence
from itertools import combinations

from dynafast._ext.data.record import Record
from dynafast.sim.explore.oracle import REMEMBERED_WRITES, STRANDED_RETRY

Merge = Callable[[Record, Record], Record]


def broken_law(records: Sequence[Record], merge: Merge = Record.merge) -> tuple[str, tuple[Record, ...]] | None:
    """Return the name of a law that some of the records break, with those records.

    Records count as equal if their digests are, since that is how replicas compare them. The name is
    `STRANDED_RETRY` if the order of merging decides nothing but whether such a retry stays, as the guarantees allow.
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
    exception = None
    for a, b, c in combinations(records, 3):
        results = [merge(merged[a, b], c), merge(merged[a, c], b), merge(merged[b, c], a)]
        if len({result.digest() for result in results}) == 1:
            continue
        forgotten = {name for pair in combinations((a, b, c), 2) for name in _forgotten(pair, merged[pair])}
        if len({_without_retries(result, forgotten).digest() for result in results}) > 1:
            return "merge-not-associative", (a, b, c)
        exception = STRANDED_RETRY, (a, b, c)
    return exception


def _forgotten(records: Sequence[Record], merged: Record) -> set[int]:
    """Return the names of the replaced writes that *records* know, and for which their merge has no room."""
    if all(len(names) < REMEMBERED_WRITES for names in merged.replaced):
        return set()
    known = {name for record in records for names in record.replaced for name in names}
    return known.difference(*merged.replaced)


def _without_retries(record: Record, names: set[int]) -> Record:
    """Return a record without the retries of these writes. The actor of a retry is the name of its write."""
    versions = zip(record.versions, record.replaced, record.expiries, record.marks, strict=True)
    kept = [(*version, replaced, end, marks) for version, replaced, end, marks in versions if version[0] not in names]
    return record if len(kept) == len(record.versions) else Record(record.context, kept)
