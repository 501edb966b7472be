"""What the replicas of a key hold, compared with each other. No value is read, so this counts as no request."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from xxhash import xxh3_64_hexdigest

from dynafast._ext.clock import to_seconds


class Copy(NamedTuple):
    """One node's record of a key.

    Attributes:
        values: the ids of the versions that have a value now.
        newest: the timestamp of the last write, even if that was a delete; 0: the node has no record.
        expiries: each of the *values* with its expiry. A touch changes that, and keeps the id.
    """

    values: frozenset[object]
    newest: int
    expiries: frozenset[tuple[object, int]]


def copy_of(here: Mapping[str, Any], *, atomic: bool, now_s: float) -> Copy:
    """Return the copy in the field ``here`` of RING. The state of an atomic key has no write id, but a ballot."""
    expiries = frozenset(
        (time if atomic else write_id, end)
        for time, write_id, size, end in here["versions"]
        if size is not None and not 0 < to_seconds(end) <= now_s
    )
    newest = max((time for time, *_ in here["versions"]), default=0)
    return Copy(frozenset(id for id, _ in expiries), newest, expiries)


def fingerprint(copies: list[Copy]) -> str | None:
    """Return a text that changes with the values or expiries in any of the copies; None if they have none."""
    ids = sorted({repr(value) for copy in copies for value in copy.expiries})
    return xxh3_64_hexdigest("".join(ids).encode()) if ids else None


def verdict(copy: Copy, copies: list[Copy]) -> tuple[bool, str]:
    """Say whether a copy has the values of the newest of all *copies*, and what it has."""
    newest = max(copies, key=lambda other: (other.newest, len(other.values)))
    if copy.values != newest.values:
        if not copy.newest:
            return False, "has nothing yet"
        return False, "has some of the versions" if copy.values & newest.values else "has an older version"

    # A touch keeps the timestamp, so we cannot tell which expiry is the later one.
    if any(other.values == copy.values and other.expiries != copy.expiries for other in copies):
        return False, "the replicas differ in the expiry"
    if not copy.values:
        return True, "deleted or expired" if copy.newest else "has nothing"
    versions = "version" if len(copy.values) == 1 else f"{len(copy.values)} versions"
    if sum(other.values == copy.values for other in copies) > 1:
        return True, f"the same {versions}"
    return True, f"the newest {versions}" if any(
        other.values for other in copies if other != copy
    ) else "the only copy seen"
