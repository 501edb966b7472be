"""Brings the view up to date after a change of the members, without holding up requests.

A thread computes the placement, and the stale partitions are refreshed in groups, as `Admission` allows.
`dynafast.core.cluster.state` says what holds meanwhile.
"""

from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster.regions import Placements
from dynafast.core.cluster.state import ClusterState


class ViewRefresh(Component):
    """Takes one step after the other until the `ClusterState` is current. Each step ends with a call of `changed`."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._is_placing = self._is_waiting = False

    def changed(self, _partitions: set[int]) -> None:
        """See `Component`."""
        if not (self.cluster.is_placed or self._is_placing):
            self._is_placing = True
            self.runner.computations.add_first(self.cluster.placement_job(), self._take_placement)
        if self.cluster.is_stale and not self._is_waiting:
            self._is_waiting = True
            self.runner.admission.later(self._refresh, awaited=True)

    def _take_placement(self, placement: Placements) -> None:
        self._is_placing = False
        self.runner.requests.commit()
        self.runner.admission.absorb(lambda: self.cluster.take_placement(placement))

    def _refresh(self) -> None:
        self._is_waiting = False
        self.cluster.refresh_some()
