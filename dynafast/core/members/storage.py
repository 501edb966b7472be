"""Reports the store's metrics in STATUS, and answers COMPACT."""

from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundTask, Ops
from dynafast.errors import BadRequestError
from dynafast.protocol import Op


class StorageAnswers(BackgroundTask):
    """Lets operators see the store's state and compact it."""

    def ops(self) -> Ops:
        """See `BackgroundTask`."""
        return {Op.COMPACT: (1, self._compact)}

    def figures(self) -> dict[str, object]:
        """See `BackgroundTask`."""
        cache = self.cluster.replica.hot
        own = {"hits": cache.hits, "misses": cache.misses, "bytes": cache.size, "capacity": cache.capacity}
        return {"storage": {f"cache_{name}": value for name, value in own.items()} | self.cluster.store.stats()}

    def _compact(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """COMPACT [start] -> the progress of the last requested compaction. With true, one begins."""
        if not isinstance(fields[0], bool):
            raise BadRequestError("COMPACT takes a boolean: whether to start a compaction")
        if fields[0]:
            self.cluster.store.compact()
        connection.reply(id, self.cluster.store.compaction())
