"""Frees space on a full disk without an operator.

To free space, a store must first write: deletions, such as those of expired values, and then the files of a compaction.
Both may borrow from the reserve. Other writes may not, so they stay refused until the reserve is whole again.
"""

from collections.abc import Callable

from dynafast.storage.database import Database
from dynafast.storage.erasure import Eraser
from dynafast.storage.headroom import COPIES, Headroom

WAIT_S = 10.0  # before a pass of the eraser: deletions gather, and ordinary compaction may free enough
IN_VAIN_S = 600.0  # the same if the last pass has left the disk full, and no record was deleted since


class Reclaimer:
    """Lends the reserve of *database* to work that frees space, and starts the eraser while the disk is full.

    Args:
        database, headroom, eraser: those of one store.
        written: returns the bytes that the store has accepted so far.
    """

    def __init__(self, database: Database, headroom: Headroom, eraser: Eraser, written: Callable[[], int]) -> None:
        self._database = database
        self._reserve = database.reserve
        self._headroom = headroom
        self._eraser = eraser
        self._written = written
        self._allowed = 0  # `written` up to which deletions need no new look at the free space
        self._halfway: int | None = None  # `written` from which on batches that can wait do so, until the next pass
        self._erased = 0  # `written` when the last pass began: until it changes, another pass would free nothing
        self._begun: float | None = None  # when the current pass began
        self._took_s = 0.0  # how long the last one took
        self._wanted: float | None = None  # since when the next one is wanted
        self._deletions: int | None = None  # `Eraser.deletions` at the last pass; None if the disk had space since

    def admits_deletions(self, *, can_wait: bool) -> bool:
        """Return whether a full disk can take a batch that frees space. Raises StoreError."""
        if self._written() >= self._allowed and self._borrow():
            self._allowed = self._written() + self._spare() // COPIES
        if self._written() >= self._allowed:
            return False
        if self._halfway is None:
            self._halfway = (self._written() + self._allowed) // 2
        return not can_wait or self._written() < self._halfway

    def tick(self, now: float) -> None:
        """Begin a pass if one is due, and give the reserve back once it is not needed. Raises StoreError."""
        self._allowed = 0
        if not self._eraser.hurried:
            self._plan(now)
        if self._reserve.borrowed:
            is_done = not self._eraser.hurried and self._written() == self._erased
            # A pass needs more than the headroom: compactions that run side by side keep each other's inputs alive.
            margin = self._reserve.borrowed if self._eraser.hurried else 0
            if is_done or self._spare() > self._reserve.borrowed + margin:
                self._reserve.restore()
        elif self._begun is not None and self._database.full and self._spare() <= 0:
            self._borrow()  # writers have taken what the pass has freed so far

    def _plan(self, now: float) -> None:
        if self._begun is not None:
            self._took_s, self._begun, self._halfway = now - self._begun, None, None
        if not self._database.full:
            self._deletions = self._halfway = None
            return
        if self._database.corrupt_files or self._written() == self._erased:
            return
        if self._wanted is None:
            self._wanted = now
        wait_s = IN_VAIN_S if self._deletions == self._eraser.deletions else WAIT_S
        if now - self._wanted >= max(wait_s, self._took_s) and self._borrow():  # so at most half of the time
            self._eraser.hurry()
            self._begun, self._wanted = now, None
            self._erased, self._deletions = self._written(), self._eraser.deletions

    def _spare(self) -> int:
        """Return the free bytes beyond those that flushes and compactions need; negative if there are too few."""
        return self._reserve.free() - self._headroom.needed()

    def _borrow(self) -> bool:
        """Borrow from the reserve, unless even that is too little for a compaction. Return whether it is borrowed."""
        if not self._reserve.borrowed and self._spare() + self._reserve.borrowable() > 0:
            self._reserve.borrow()
        return self._reserve.borrowed > 0
