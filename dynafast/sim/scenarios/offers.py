"""Scenarios with records that are large enough to be offered before they are sent."""

from dynafast.core.repair.offers import OFFER_BYTES
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster


def hint_offered_to_a_replica_that_has_not_synced_it(cluster: ScenarioCluster) -> None:
    """A replica has a large write in memory only when a fallback offers it. The fallback must keep its hint."""
    (one, two, away), fallbacks = cluster.holders(KEY), cluster.others(KEY)
    cluster.cut_off([away])
    cluster.put(one, KEY, bytes(OFFER_BYTES), w=3)
    cluster.kill(one, two)
    record = next(host for host in fallbacks if cluster.stores(host, KEY)).node.cluster.replica.read(
        cluster.stored(KEY)
    )
    cluster.unite()
    cluster.as_soon_as(lambda *_: all(host.node.cluster.peers[away.id].usable for host in fallbacks), "it is back")
    away.slow = SLOW
    if record is not None:
        away.node.cluster.replica.merge(cluster.stored(KEY), record)  # as anti-entropy would
    cluster.wait(0.8)
    cluster.expect(any(cluster.stores(host, KEY) for host in fallbacks), "the hint outlasts the offer")
