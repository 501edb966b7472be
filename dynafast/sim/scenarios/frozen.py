"""Scenarios in which a node stops responding for a moment, so that the client library hedges its writes."""

from dynafast._ext.client.messages import Request
from dynafast.client import atomic_calls
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Program

LOCK = b"lock"


class _Hedger(Program):
    """A program that tells when it has sent a hedge."""

    has_hedged = False

    def sending(self, request: Request, address: str) -> None:
        """Hold the hedge up on its way."""
        if request.repeat and not self.has_hedged:
            self.has_hedged = True
            self._sim.network.block(self.place, address.partition(":")[0])


@shaped(nodes=3, distance_ms=0)
def hedge_that_arrives_after_the_first_response(cluster: ScenarioCluster) -> None:
    """An atomic delete finds nothing, but its response is late. Its hedge arrives after another client's put."""
    first, *_ = cluster.holders(ATOMIC_PREFIX + LOCK)
    releaser, other = _Hedger(cluster.sim, "releaser"), Program(cluster.sim, "other")
    other.place = first.name
    for _ in range(2):  # the second read knows the ring
        releaser.call(lambda call: atomic_calls.read(call, LOCK))
    cluster.sim.network.block(first.name, releaser.place)
    release = releaser.spawn(releaser.calling(lambda call: atomic_calls.delete(call, LOCK)))
    cluster.as_soon_as(lambda: releaser.has_hedged, "the delete is hedged")
    cluster.sim.network.unblock(first.name, releaser.place)
    cluster.wait(1)
    had_ended = release.done
    other.call(lambda call: atomic_calls.put(call, LOCK, b"other"))
    cluster.unite()
    cluster.wait(1)
    is_held = other.call(lambda call: atomic_calls.read(call, LOCK)).value == b"other"
    cluster.expect(is_held or not had_ended, "a delete that has ended removes no later value")
    cluster.expect(release.done and release.result is not is_held, f"the delete reports what it did: {release}")
