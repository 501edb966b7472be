"""Reports the store's metrics in STATUS, and answers COMPACT."""

from collections.abc import Callable
from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import BadRequestError
from dynafast.protocol import Op, is_uint
from dynafast.storage.interface import Space

SWEEP_NS = 600_000_000_000  # a compaction waits this long at most until the values that have expired are deleted
NOT_SWEPT = "expired values are not being deleted: see the warnings of dynafast status"


def space_to_wire(space: Space | None) -> dict[str, int] | None:
    """Return the field ``disk`` of heartbeats and of STATUS."""
    return None if space is None else space._asdict()


def space_from_wire(disk: object) -> Space | None:
    """Return the space in such a field; None if it is malformed, or missing as in earlier releases."""
    match disk:
        case {"size": size, "free": free, "spare": spare} if is_uint(size) and is_uint(free) and is_uint(spare):
            return Space(size, free, spare)
    return None


class StorageAnswers(BackgroundTask):
    """Lets operators see the store's state and compact it.

    Attributes:
        is_expiring: whether atomic values that the sweep had found by a given time still wait for their agreement.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.is_expiring: Callable[[int], bool] = lambda _found_ns: False
        self._asked: tuple[int, int] | None = None  # timestamp and deadline of a compaction that waits for the sweep
        self._swept_ns: int | None = None  # since when it waits only for the agreements on atomic values

    def tick(self, now_ns: int) -> None:
        """Begin a compaction once all values are deleted that had expired when it was requested."""
        if self._asked is not None:
            time, deadline_ns = self._asked
            if now_ns >= deadline_ns or self.cluster.replica.gc.index.is_pending(time):
                self._swept_ns = None
                return
            self._swept_ns = self._swept_ns or now_ns
            if not self.is_expiring(self._swept_ns):
                self.cluster.store.compact()
                self._asked = self._swept_ns = None

    def ops(self) -> Ops:
        """See `BackgroundTask`."""
        return {Op.COMPACT: self._compact}

    def figures(self) -> dict[str, object]:
        """See `BackgroundTask`."""
        cache = self.cluster.replica.hot
        own = {"hits": cache.hits, "misses": cache.misses, "bytes": cache.size, "capacity": cache.capacity}
        digests = {"hits": cache.digests.hits, "misses": cache.digests.misses, "bytes": cache.digests.size}
        caches = {f"cache_{name}": value for name, value in own.items()}
        caches |= {f"digest_{name}": value for name, value in digests.items()}
        return {"storage": caches | self.cluster.store.stats()}

    def _compact(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """COMPACT [start] -> the progress of the last requested compaction. With true, one begins."""
        if not isinstance(fields[0], bool):
            raise BadRequestError("COMPACT takes a boolean: whether to start a compaction")
        if fields[0]:
            self._asked = self.cluster.clock.now(), self.runner.now_ns + SWEEP_NS
            if self.cluster.store.full:  # this releases the reserve, so that clients can delete at once
                self.cluster.store.compact()
        if self._asked is None:
            connection.reply(id, self.cluster.store.compaction())
            return
        state, error = ("waiting", None) if self.runner.now_ns < self._asked[1] else ("failed", NOT_SWEPT)
        connection.reply(id, {"state": state, "done": 0, "total": 0, "error": error})
