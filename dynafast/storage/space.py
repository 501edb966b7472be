"""Measures how much data a store can still take from other nodes before it would have to refuse its clients.

The *spare* space is the free space without these parts:

* Twice the headroom. The output of a running compaction takes the headroom once, and the store counts as full unless it
  is still free beside that.
* What the reserve has yet to take.
* A margin for the writes of clients, which gives the operator time to react. It follows the size of the data, so that a
  small cluster can still change its members on a disk that other programs have almost filled.
"""

import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from dynafast.errors import StoreError
from dynafast.storage.budget import MIB
from dynafast.storage.database import Database
from dynafast.storage.erasure import Eraser
from dynafast.storage.headroom import Headroom
from dynafast.storage.interface import Batch, Family, Space, Until

MARGIN_SHARE = 16  # the margin is this part of the stored bytes,
MARGIN_MAX = 1024 * MIB  # up to this size
FRESH_S = 1.0  # a measurement is used for this long,
WRITTEN_SHARE = 8  # or until this part of the spare space has been written,
WRITTEN_MIN = 64 * 1024  # and at least so many bytes


class SpaceGauge:
    """Measures the space of *database*, and wins back that of dropped partitions when none is spare.

    Args:
        path, database, headroom, eraser: those of one store.
        stored: returns the bytes that the store takes.
        written: returns the bytes that the store has accepted so far.
    """

    def __init__(
        self,
        path: Path,
        database: Database,
        headroom: Headroom,
        eraser: Eraser,
        *,
        stored: Callable[[], int],
        written: Callable[[], int],
    ) -> None:
        self._database, self._headroom, self._eraser = database, headroom, eraser
        self._path, self._stored, self._written = path, stored, written
        self._space: Space | None = None
        self._valid_until_s, self._valid_until_written = 0.0, 0
        self._has_dropped = False  # whether a partition was deleted since this class last started the eraser

    def space(self) -> Space | None:
        """Return the last measurement, and renew it first if it is out of date."""
        now, written = time.monotonic(), self._written()
        if self._database.budget.disk and (now >= self._valid_until_s or written >= self._valid_until_written):
            with suppress(OSError, StoreError):  # heartbeats must continue while the disk fails
                self._space = self._measure()
                self._valid_until_s = now + FRESH_S
                self._valid_until_written = written + max(WRITTEN_MIN, self._space.spare // WRITTEN_SHARE)
        return self._space

    def _measure(self) -> Space:
        reserve, stored = self._database.reserve, self._stored()
        free = reserve.free()
        headroom = self._headroom.estimate(free // 4)  # an upper bound is good enough only far from the limit
        kept = 2 * headroom + reserve.lacking(stored) + min(MARGIN_MAX, stored // MARGIN_SHARE)
        spare = 0 if reserve.short else max(0, free - kept)
        return Space(shutil.disk_usage(self._path).total, free, spare)

    def accepted(self, batch: Batch) -> None:
        """Note whether *batch* has dropped a partition. Nothing else deletes a range of objects."""
        self._has_dropped |= any(
            isinstance(change, Until) and family is Family.OBJECTS for family, _, change in batch.ops
        )

    def tick(self) -> None:
        """Erase dropped partitions at once if no space is spare, since streams may wait for it. Raises StoreError.

        On a disk that is full already, the eraser needs the reserve, and `Reclaimer` starts it.
        """
        if not self._has_dropped or self._eraser.hurried or self._database.full or self._database.corrupt_files:
            return
        if (space := self.space()) and not space.spare:
            self._eraser.hurry()
            self._has_dropped = False
