"""Passes over everything in a space, and bookmarks from which another gateway continues them."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import orjson

from dynafast.dynamodb.steps import Address, Context, Operation, Pause, Read, ReadRange, Write, together
from dynafast.dynamodb.tables.schema import Space, Table

FORMAT = b"DB1"
BATCH_COUNT = 64
SAVE_S = 2.0  # between two writes of a bookmark
REST_MAX_S = 60.0  # a batch that took much longer than usual was held up, and has caused no load
KEPT_S = 7 * 24 * 3600.0

Rows = list[tuple[Address, bytes, int]]
Work = Callable[[Rows], Operation[Any]]


@dataclass(slots=True)
class Bookmark:
    """How far the passes over one table have come. Whoever continues repeats at most `SAVE_S` of work.

    Attributes:
        address: where it is stored; None: nowhere.
        table: the table's name, id and epoch.
        places: by the prefix of a space: the next shard, and the first name to read there, in hexadecimal.
        counts: the items and bytes so far by index id, with "" for the table.
        saved: when it was last stored, on the monotonic clock; None: never by this gateway.
    """

    address: Address | None = None
    table: tuple[str, str, int] = ("", "", 0)
    places: dict[str, tuple[int, str]] = field(default_factory=dict)
    counts: dict[str, list[int]] = field(default_factory=dict)
    saved: float | None = None

    @classmethod
    def load(cls, address: Address) -> Operation[Bookmark]:
        """Return the bookmark at an address, or a new one."""
        value, _ = yield Read(address)
        if value is None or not value.startswith(FORMAT):
            return cls(address)
        table, places, counts = orjson.loads(value[len(FORMAT) :])
        return cls(address, tuple(table), places, counts)

    def turn_to(self, table: Table) -> None:
        """Start over, unless the bookmark is for this very table and epoch."""
        if self.table != (wanted := (table.name, table.id, table.epoch)):
            self.table, self.places, self.counts = wanted, {}, {}

    def save_if_due(self, context: Context) -> Operation[None]:
        """Store the bookmark, unless little time has passed since the last time, or since the first call."""
        now = context.monotonic()
        if self.saved is None:
            self.saved = now
        elif self.address is not None and now - self.saved >= SAVE_S:
            self.saved = now
            yield Write(self.address, FORMAT + orjson.dumps([self.table, self.places, self.counts]), None, KEPT_S)


def each_row(visit: Callable[[Address, bytes, int], Operation[Any]]) -> Work:
    """Return the work of calling *visit* for all rows of a batch together."""
    return lambda rows: together(visit(*row) for row in rows)


def run(
    context: Context, space: Space, work: Work, bookmark: Bookmark | None = None, *, rest: float = 0.0
) -> Operation[None]:
    """Call *work* for the rows of a space, in batches, from the bookmark on. Rest so many times as long as it took."""
    bookmark = bookmark or Bookmark()
    first, start = bookmark.places.get(space.prefix, (0, ""))
    for shard in range(first, space.shards):
        step = ReadRange(space.key(shard), bytes.fromhex(start) if shard == first else b"", None, BATCH_COUNT)
        while True:
            began = context.monotonic()
            rows, step.cursor = yield step
            if rows:
                yield from work([(Address(step.key, name), value, version) for name, value, version in rows])
                bookmark.places[space.prefix] = (shard, rows[-1][0].hex() + "00")
            if step.cursor is None:
                bookmark.places[space.prefix] = (shard + 1, "")
            yield from bookmark.save_if_due(context)
            if rest:
                yield Pause(min((context.monotonic() - began) * rest, REST_MAX_S))
            if step.cursor is None:
                break
