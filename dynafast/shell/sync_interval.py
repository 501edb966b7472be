"""When to sync the store in durability ``interval``, where most responses do not wait for a sync. May not: sync."""

INTERVAL_NS = 1_000_000_000
INTERVAL_BYTES = 8 * 1024 * 1024


class SyncInterval:
    """Limits how much a power cut can destroy: the writes of one interval, or fewer if they reach *bytes_max*.

    Args:
        bytes_max: with so many unsynced bytes, a sync is due before the interval is over.
    """

    def __init__(self, bytes_max: int = INTERVAL_BYTES) -> None:
        self._bytes_max = bytes_max
        self._next_ns = 0

    @property
    def next_ns(self) -> int:
        """When the present interval ends."""
        return self._next_ns

    def due(self, unsynced_bytes: int, now_ns: int) -> bool:
        """Return whether a sync must begin now. If so, the next interval begins too."""
        if not unsynced_bytes or (now_ns < self._next_ns and unsynced_bytes < self._bytes_max):
            return False
        self._next_ns = now_ns + INTERVAL_NS
        return True
