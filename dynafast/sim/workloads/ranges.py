"""Range reads of the simulated users, and their checks.

In many runs, some keys are items. A range read counts as a get of each item within its bounds, whether it shows that
item or not. So it must meet every invariant that the history of a key or of an atomic key checks.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from dynafast._ext.keys import item_key, split_item
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.history import ViolationError

ITEMS_COUNT = 8  # keys with consecutive numbers that may be items of one key
# Names at the edges of the order, and some that are prefixes of others.
NAMES = (b"", b"\0", b"a", b"a\0", b"a\xff", b"b", b"\xff", b"\xff\xff")


def key_of(stem: bytes, number: int, *, item: bool) -> bytes:
    """Return the key with a number, as a plain key or as an item."""
    if not item:
        return b"%b-%d" % (stem, number)
    return item_key(b"%b\0%d" % (stem, number // ITEMS_COUNT), NAMES[number % ITEMS_COUNT])


def label(key: bytes) -> str:
    """Return a key as text, for traces and reports."""
    item = split_item(key)
    return key.decode(errors="replace") if item is None else f"item {item[1]!r} of {item[0]!r}"


@dataclass(frozen=True, slots=True)
class RangeRead:
    """Which items of a key a user reads, and in pages of which size."""

    key: bytes
    start: bytes | None = None
    stop: bytes | None = None
    prefix: bytes = b""
    reverse: bool = False
    limit: int | None = None

    @classmethod
    def draw(cls, key: bytes, rng: Random) -> RangeRead:
        """Return a random range of the items of *key*."""
        low, high = sorted(rng.sample(NAMES, 2))
        return cls(
            key,
            start=rng.choice((None, None, low)),
            stop=rng.choice((None, None, high)),
            prefix=rng.choice((b"",) * 6 + (b"a", b"\xff")),
            reverse=rng.random() < 0.5,
            limit=rng.choice((None, None, 1, 2, 3)),
        )

    def options(self) -> dict[str, Any]:
        """Return the options of each request."""
        return {name: getattr(self, name) for name in ("start", "stop", "prefix", "reverse", "limit")}

    def name_in(self, key: bytes) -> bytes | None:
        """Return the name of the item with the wire key *key* if it is in this range, else None."""
        owner, name = split_item(key) or (None, b"")
        inside = (self.start or b"") <= name and (self.stop is None or name < self.stop)
        return name if owner == self.key and inside and name.startswith(self.prefix) else None

    def check(self, pages: Sequence[Sequence[tuple[bytes, Any]]], keys: Sequence[bytes]) -> dict[bytes, Any]:
        """Check that the pages show only items among *keys*, each once and in order. Return them by name."""
        names = [name for page in pages for name, _ in page]
        expected = sorted(set(names).intersection(map(self.name_in, keys)), reverse=self.reverse)
        if names != expected or (self.limit and max(map(len, pages)) > self.limit):
            raise ViolationError("range-in-order", f"{self} has shown {[[name for name, _ in page] for page in pages]}")
        return {name: result for page in pages for name, result in page}

    def note_atomic(
        self, histories: Sequence[AtomicHistory], found: dict[bytes, Any], started_ns: int, now_ns: int
    ) -> None:
        """Add a get to the history of each atomic item in the range. *found* is what `check` has returned."""
        for history in histories:
            if (name := self.name_in(history.key)) is not None:
                value = found[name].value if name in found else None
                history.begin(Operation("get", started_ns, value, ended_ns=now_ns, outcome="ok"))
