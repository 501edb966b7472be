"""The options of RocksDB's iterators, and how long they may keep the event loop waiting for a slow disk.

An iterator holds the GIL, so no thread can take its reads over. A *range* is a scan within one position of the ring,
which a client waits for. Any other scan of records is background work.
"""

import time

from rocksdict import ReadOptions

from dynafast.storage.interface import POSITION_SIZE, SCAN_COUNT_MAX

READAHEAD = 64 * 1024  # a disk takes about as long for this as for one block
READAHEAD_NS = 1_000_000_000  # scans read ahead for this long after one has waited
PIECE_NS = 3_000_000  # how long one piece of background work should wait
SCAN_COUNT_MIN = 4
DECAY = 7 / 8  # of the weight of earlier calls, with each new one
RANGE_SHARE = 2 / 3  # of the time, that the waits of ranges may take
SOON_NS = 1_000_000  # the event loop cannot sleep for less than this
PAUSE_MAX_NS = 100_000_000  # a disk that has hung for seconds must not stop ranges for as long again


def within_position(start: bytes, end: bytes | None) -> bool:
    """Return whether all object keys from *start* to *end* have the same position."""
    return end is not None and len(start) >= POSITION_SIZE and end.startswith(start[:POSITION_SIZE])


def read_options(end: bytes | None, *, is_range: bool, read_ahead: bool) -> ReadOptions:
    """Return the options of an iterator. They keep only a pointer to *end*, which must outlive the iterator.

    Every iterator needs these. With RocksDB's defaults, it leaves out the files whose filters lack the position at
    which it starts. That makes a range fast, but any other scan would silently skip keys.
    """
    options = ReadOptions()
    if is_range:
        options.set_prefix_same_as_start(True)
    else:
        options.set_total_order_seek(True)
    if end is not None:  # else RocksDB would step over all deleted keys behind the range
        options.set_iterate_upper_bound(end)
    # Do not use `set_iterate_lower_bound`: in rocksdict 0.3.29 it sets the upper bound.
    if read_ahead:
        options.set_readahead_size(READAHEAD)
    return options


class PieceSize:
    """Learns how many records background work can read while waiting about `PIECE_NS` for the disk."""

    def __init__(self) -> None:
        self._waited_ns = self._count = 0.0  # decaying sums

    @property
    def limit(self) -> int:
        """That number of records."""
        if self._waited_ns * SCAN_COUNT_MAX <= self._count * PIECE_NS:
            return SCAN_COUNT_MAX
        return max(SCAN_COUNT_MIN, int(self._count * PIECE_NS / self._waited_ns))

    def note(self, waited_ns: int, count: int) -> None:
        """Account for a call that has read *count* records."""
        kept = DECAY if waited_ns < 2 * PIECE_NS else 0  # follow a slower disk at once
        self._waited_ns = self._waited_ns * kept + waited_ns
        self._count = self._count * kept + count


class ScanWaits:
    """Derives `Store.scan_limit` and `Store.ranges_paused` from how long scans have waited for the disk."""

    def __init__(self) -> None:
        self._slow_until_ns = self._paused_until_ns = 0
        self._pieces = PieceSize()

    @property
    def slow(self) -> bool:
        """Whether a scan has waited lately."""
        return time.monotonic_ns() < self._slow_until_ns

    @property
    def ranges_paused(self) -> bool:
        """See `Store`."""
        return time.monotonic_ns() < self._paused_until_ns

    @property
    def ranges_resume_soon(self) -> bool:
        """See `Store`."""
        return 0 < self._paused_until_ns - time.monotonic_ns() < SOON_NS

    @property
    def scan_limit(self) -> int:
        """See `Store`."""
        return self._pieces.limit

    def note(self, waited_ns: int, count: int, *, is_range: bool) -> None:
        """Account for a scan that has just returned *count* records."""
        if not is_range:
            self._pieces.note(waited_ns, count)
        if not waited_ns:
            return
        now_ns = time.monotonic_ns()
        self._slow_until_ns = now_ns + READAHEAD_NS
        if is_range:
            since_ns = max(self._paused_until_ns, now_ns - waited_ns)
            self._paused_until_ns = min(since_ns + round(waited_ns / RANGE_SHARE), now_ns + PAUSE_MAX_NS)
