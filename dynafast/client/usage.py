"""Measures the data by prefix, for ``dynafast usage``.

Keys are hashed evenly over the partitions, so the first partitions are a fair sample of all. Each is read from one
replica. The memory that this takes does not grow with the number of keys.
"""

import heapq
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import Any

from dynafast.client.calls import Call
from dynafast.client.paging import Runs
from dynafast.errors import AccessDeniedError, DynafastError, RequestError, UnavailableError
from dynafast.protocol import NO_NODE
from dynafast.wording import key_text

SAMPLE_PARTITIONS = 16  # at least, so that one huge key does not decide the result
SAMPLE_RECORDS = 20_000  # a sample ends with the partition in which it reaches this or `SAMPLE_BYTES`
SAMPLE_BYTES = 256 * 1024 * 1024
GROUPS_MAX = 100_000  # keys with further prefixes count under the prefix of the whole survey


@dataclass(slots=True)
class Totals:
    """The size of some keys. A record is the value of a key, or one of its items."""

    keys: int = 0
    records: int = 0
    size: int = 0
    expiring: int = 0  # records

    def add(self, other: "Totals") -> None:
        """Include *other*."""
        self.keys += other.keys
        self.records += other.records
        self.size += other.size
        self.expiring += other.expiring

    def scaled(self, factor: float) -> dict[str, float]:
        """Return the estimate for *factor* times as many partitions."""
        return {
            "keys": round(self.keys * factor),
            "records": round(self.records * factor),
            "bytes": round(self.size * factor),
            "ttl_share": self.expiring / max(1, self.records),
        }


class Survey:
    """One pass over some or all partitions.

    Args:
        run: runs the calls of a blocking client.
        prefix: only keys that begin with this count.
        separators: each of these bytes ends a part of a key.
        depth: how many parts after *prefix* make a group.
        limit: the length of each list in the report.
    """

    def __init__(self, run: Runs, *, prefix: bytes, separators: bytes, depth: int, limit: int) -> None:
        self._run, self._prefix, self._limit = run, prefix, limit
        self._separator, self._depth = re.compile(b"[%s]" % re.escape(separators)), depth
        self._ring = run(lambda call: call.ring(None, at=None))
        self._failed = {node["address"] for node in self._ring["nodes"] if not node["alive"]}
        self._groups: dict[tuple[str, bytes], Totals] = {}
        self._largest: list[tuple[int, str, bytes]] = []  # heaps of (number, kind, key)
        self._most_siblings: list[tuple[int, str, bytes]] = []
        self._partitions_read = 0
        self.total = Totals()

    def read(self, *, whole: bool) -> Iterator[float]:
        """Read a sample, or the *whole* ring. After each partition, yield the share of the ring that has been read."""
        partitions = self._ring["partitions"]
        while self._partitions_read < partitions and (whole or not self._has_sample()):
            for (kind, key), rows in groupby(self._rows(self._partitions_read), key=lambda row: row[:2]):
                self._add(kind, key, rows)
            self._partitions_read += 1
            yield self._partitions_read / partitions

    def report(self) -> dict[str, Any]:
        """Return the result, which can be serialized as JSON. Totals are scaled up to all partitions."""
        factor = self._ring["partitions"] / self._partitions_read
        groups = heapq.nlargest(self._limit, self._groups.items(), key=lambda item: item[1].size)
        size = max(1, self.total.size)
        return {
            "partitions": self._ring["partitions"],
            "partitions_read": self._partitions_read,
            "sampled": factor > 1,
            **self.total.scaled(factor),
            "prefixes": [
                {"prefix": key_text(prefix), "kind": kind, **totals.scaled(factor), "share": totals.size / size}
                for (kind, prefix), totals in groups
            ],
            "largest": _ranking(self._largest, "bytes"),
            "most_siblings": _ranking(self._most_siblings, "siblings"),
        }

    def _has_sample(self) -> bool:
        enough = self.total.records >= SAMPLE_RECORDS or self.total.size >= SAMPLE_BYTES
        return enough and self._partitions_read >= SAMPLE_PARTITIONS

    def _add(self, kind: str, key: bytes, rows: Iterator[list[Any]]) -> None:
        """Count one key, which has a row for each of its records."""
        totals, siblings = Totals(keys=1), 0
        for _, _, size, values, expires in rows:
            totals.add(Totals(records=1, size=size, expiring=expires))
            siblings = max(siblings, values)
        rest = self._separator.split(key[len(self._prefix) :], self._depth)[-1]
        group = kind, key.removesuffix(rest)
        if group not in self._groups and len(self._groups) >= GROUPS_MAX:
            group = kind, self._prefix
        self._groups.setdefault(group, Totals()).add(totals)
        self.total.add(totals)
        self._rank(self._largest, (totals.size, kind, key))
        if siblings > 1:
            self._rank(self._most_siblings, (siblings, kind, key))

    def _rank(self, heap: list[tuple[int, str, bytes]], entry: tuple[int, str, bytes]) -> None:
        heapq.heappush(heap, entry)
        if len(heap) > self._limit:
            heapq.heappop(heap)

    def _rows(self, partition: int) -> Iterator[list[Any]]:
        cursor = None
        while True:
            page = self._page(partition, cursor)
            yield from page["rows"]
            if (cursor := page["cursor"]) is None:
                return

    def _page(self, partition: int, cursor: bytes | None) -> dict[str, Any]:
        """Ask the replicas in turn, and those last that have failed before. All of them understand the same cursor."""
        reason = "it has no replica"
        for address in sorted(self._replicas(partition), key=lambda address: address in self._failed):
            try:
                return self._run(
                    partial(Call.usage, at=address, prefix=self._prefix, partition=partition, cursor=cursor)
                )
            except AccessDeniedError:
                raise
            except DynafastError as error:
                self._failed.add(address)
                is_old = isinstance(error, RequestError) and error.code == "unknown-op"
                reason = f"{address} runs an earlier release" if is_old else str(error)
        raise UnavailableError(f"partition {partition} cannot be measured: {reason}")

    def _replicas(self, partition: int) -> list[str]:
        table, width = self._ring["table"], 2 * self._ring["replicas"]
        indexes = [
            int.from_bytes(table[i : i + 2], "big") for i in range(partition * width, (partition + 1) * width, 2)
        ]
        return [self._ring["nodes"][index]["address"] for index in indexes if index != NO_NODE]


def _ranking(heap: list[tuple[int, str, bytes]], field: str) -> list[dict[str, object]]:
    return [{"key": key_text(key), "kind": kind, field: number} for number, kind, key in sorted(heap, reverse=True)]
