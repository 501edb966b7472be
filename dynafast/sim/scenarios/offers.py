"""Scenarios with records that are large enough to be offered before they are sent."""

from dynafast.core.repair.offers import OFFER_BYTES
from dynafast.sim.scenarios.cluster import KEY, SLOW, Stage


def hint_offered_to_a_replica_that_has_not_synced_it(stage: Stage) -> None:
    """A replica has a large write in memory only when a fallback offers it. The fallback must keep its hint."""
    (one, two, away), fallbacks = stage.holders(KEY), stage.others(KEY)
    stage.cut_off([away])
    stage.put(one, KEY, bytes(OFFER_BYTES), w=3)
    stage.kill(one, two)
    record = next(host for host in fallbacks if stage.stores(host, KEY)).node.cluster.replica.read(stage.stored(KEY))
    stage.unite()
    stage.as_soon_as(lambda *_: all(host.node.cluster.peers[away.id].usable for host in fallbacks), "it is back")
    away.slow = SLOW
    if record is not None:
        away.node.cluster.replica.merge(stage.stored(KEY), record)  # as anti-entropy would
    stage.wait(0.8)
    stage.expect(any(stage.stores(host, KEY) for host in fallbacks), "the hint outlasts the offer")
