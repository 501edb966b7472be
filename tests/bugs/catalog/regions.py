"""The injected bugs of regions. ``drop-hint`` and ``sweep-while-split`` break two more of their rules."""

from typing import Any

from dynafast.core import node
from dynafast.core.cluster import regions
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.seats import SeatGroup
from dynafast.core.cluster.state import ClusterState
from dynafast.core.connections.links import Links
from dynafast.core.health.monitor import HealthMonitor
from dynafast.core.health.region_lag import RegionLag
from dynafast.core.membership import leave, member_changes
from dynafast.core.transfer import copying
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead

ALONE = "replica-that-reaches-only-the-other-region"
LOWERS = ("join-keeps-tolerance",)
LAG = expecting("the lag covers")


def _with_whole_view(coordinator: Function, **named: Any) -> Any:
    return coordinator(**named | {"local_view": named["view"]})


def _one_group(cluster: ClusterState, partition: int) -> list[SeatGroup]:
    owners = [owner.node for _, owner in sorted(cluster.seats.owners[partition].items())]
    return [SeatGroup(range(cluster.facts.replicas), owners, cluster.targets(partition))]


def _with_keepers(cluster: ClusterState, holders: list[tuple[Any, int]]) -> list[tuple[Any, int]]:
    scope = cluster.local_view.scope
    return [(peer, mask & scope) for peer, mask in holders if mask & scope]


def _of_local_members(vacancies: Function, cluster: ClusterState, partition: int) -> list[tuple[Any, int]]:
    return [row for row in vacancies(cluster, partition) if not cluster.peers[row[0].id].remote]


def _all_or_none(facts: ClusterFacts, local: list[bytes], _targets: object) -> int:
    return facts.local_replicas if local else 0


def _first_of_the_largest(targets: list[list[bytes]], *_owners: object) -> list[bytes]:
    return max(targets, key=len)


def _never_closing(may_lose_host: Function, *given: object, **_named: object) -> Any:
    return may_lose_host(*given, closing=False)


def _by_load_alone(peers: Any, load: Function = lambda _peer: 0) -> list[Any]:
    return sorted(peers, key=load)


def _only_local(peers: Any) -> list[Any]:
    return [peer for peer in peers if not peer.remote]


def _always_east(hello: Function, *given: object) -> dict[str, object]:
    return dict(hello(*given), region="east")


def _without_local_quorum(coordinator: Function, **named: object) -> object:
    return coordinator(**named | {"local_quorum": 0})


BUGS = {
    "count-remote-seats": Bug(ALONE, expecting("a get with {} "), around(node, "Coordinator", _with_whole_view)),
    "span-without-local-quorum": Bug(
        ALONE, expecting("a get with {'r': 4}"), around(node, "Coordinator", _without_local_quorum)
    ),
    "one-home-for-all-regions": Bug(
        "each-region-serves-by-itself", expecting("waits for no other"), around(node, "Coordinator", _with_whole_view)
    ),
    "judge-remote-nodes": Bug(
        "each-region-serves-by-itself",
        expecting("no node steps down"),
        instead(HealthMonitor, "_local_reports", lambda monitor: monitor._reports),
    ),
    "seats-cross-regions": Bug(
        "region-is-filled-later", expecting("each seat is in"), instead(ClusterState, "seat_groups", _one_group)
    ),
    "relay-to-keeper": Bug(
        "region-is-filled-later", expecting("the east's quorum"), instead(ClusterState, "_local_holders", _with_keepers)
    ),
    "no-fallback-for-a-remote-giver": Bug(
        "keeper-dies-while-it-gives-a-seat", expecting("GET"), around(ClusterState, "vacancies", _of_local_members)
    ),
    "first-host-takes-all-seats": Bug("first-host-of-a-region", LOWERS, instead(regions, "held_count", _all_or_none)),
    "first-region-keeps-the-seats": Bug(
        "regions-open-in-reverse", LOWERS, instead(regions, "choose_keepers", _first_of_the_largest)
    ),
    "region-cannot-close": Bug(
        "region-is-closed",
        (*expecting("may leave the west"), "region-reopens: may not leave"),
        around(member_changes, "may_lose_host", _never_closing),
    ),
    "hints-stay-in-their-region": Bug(
        "last-host-of-a-region-leaves-with-hints", expecting("has left"), instead(leave, "best_first", _only_local)
    ),
    "stream-from-any-region": Bug(
        "new-host-streams-from-its-region",
        (*expecting("streams stay"), "region-reopens: streams cross"),
        instead(copying, "best_first", _by_load_alone),
    ),
    "client-changes-region": Bug(
        "address-moves-to-another-region", expecting("its own write"), around(Links, "hello", _always_east)
    ),
    "lag-ignores-hints": Bug("region-is-cut-off", LAG, instead(RegionLag, "_has_hints", lambda *_: False)),
    "lag-ignores-missed-writes": Bug(
        "write-for-a-cut-off-region-gets-no-hint", LAG, instead(RegionLag, "_missed_ns", lambda *_: 0)
    ),
}
