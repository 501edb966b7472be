"""Builds the Merkle trees of the partitions that this node keeps, a little at each tick."""

from dynafast.core.background.runner import BackgroundTask


class TreeBuilding(BackgroundTask):
    """Continues the trees that are not complete: after a start, and for partitions that are new on this node."""

    def tick(self, now_ns: int) -> None:  # noqa: ARG002 - every tick does the same
        """See `BackgroundTask`."""
        self.cluster.replica.trees.build(self.runner.build_count)
