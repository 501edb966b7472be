"""Presents the results of ``python -m bench breadth``: all operations, or a summary with the worst."""

from collections.abc import Mapping, Sequence
from operator import itemgetter
from statistics import median
from typing import Any

from bench.output import table

# The target: at most so many operations cost more than so many times their peer's.
SLOW_COUNT_MAX = 20
SLOW_RATIO = 3
WORST_COUNT = 10

Row = Mapping[str, Any]


def _compared(rows: Sequence[Row]) -> list[Row]:
    """Return the rows that have a ratio, the worst first."""
    return sorted((row for row in rows if row["ratio"] is not None), key=itemgetter("ratio"), reverse=True)


def _slow_count(rows: Sequence[Row]) -> int:
    return sum(row["ratio"] > SLOW_RATIO for row in _compared(rows))


def details(rows: Sequence[Row]) -> str:
    """Return a table of these operations, without the columns that none of them has."""
    columns = {
        "group": "group",
        "operation": "operation",
        "ours_us": "dynafast µs",
        "peer_us": "peer µs",
        "ratio": "ratio",
        "three_nodes_us": "3 nodes µs",
    }
    fields = [field for field in columns if any(row[field] is not None for row in rows)]
    return table([columns[field] for field in fields], [[row[field] for field in fields] for row in rows])


def summary(rows: Sequence[Row]) -> str:
    """Return a line for each group, and the worst operations."""
    compared = _compared(rows)
    if not compared:
        return "No operation was compared with a peer."
    lines = []
    for group, peer in {row["group"]: row["peer"] for row in rows if row["ratio"] is not None}.items():
        members = [row for row in compared if row["group"] == group]
        lines.append([group, peer, len(members), median(row["ratio"] for row in members), _slow_count(members)])
    head = ["group", "peer", "operations", "median ratio", f"above {SLOW_RATIO}"]
    return (
        f"{table(head, lines)}\n\n"
        f"{_slow_count(rows)} of {len(compared)} operations cost more than {SLOW_RATIO} times their peer's. "
        f"These have the highest ratios:\n\n{details(compared[:WORST_COUNT])}"
    )


def missed(rows: Sequence[Row], failures: Sequence[str]) -> list[str]:
    """Return a line for each operation that failed, and one if too many are slow."""
    lines = list(failures)
    if (count := _slow_count(rows)) > SLOW_COUNT_MAX:
        lines.append(f"{count} operations have a ratio above {SLOW_RATIO}; the target is at most {SLOW_COUNT_MAX}")
    return lines
