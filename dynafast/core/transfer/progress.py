"""The progress of the partitions that are copied to this node: bytes, rate and time left."""

from dynafast.core.background.meter import Meter


class TransferProgress:
    """Estimates what is left from what has arrived. Keys are hashed, so all parts of the ring hold about as much."""

    def __init__(self) -> None:
        self._bytes = Meter()
        self._partitions = Meter()

    @property
    def has_begun(self) -> bool:
        """Whether anything has arrived."""
        return bool(self._bytes.total or self._partitions.total)

    def add(self, size: int, partitions: float, now_ns: int) -> None:
        """Note that *size* bytes have arrived, which covered this many *partitions*, usually a fraction of one."""
        self._bytes.add(size, now_ns)
        self._partitions.add(partitions, now_ns)

    def metrics(self, partitions_left: float, now_ns: int) -> dict[str, int | None]:
        """Return what ``status`` shows. An estimate is None while there is nothing to base it on."""
        covered, pace = self._partitions.total, self._partitions.rate(now_ns)
        return {
            "bytes": round(self._bytes.total),
            "bytes_left": round(self._bytes.total * partitions_left / covered) if covered else None,
            "bytes_per_second": round(self._bytes.rate(now_ns)),
            "seconds_left": round(partitions_left / pace) if pace else None,
        }
