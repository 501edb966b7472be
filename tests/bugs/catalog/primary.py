"""The injected bugs of clusters with a primary region."""

from typing import Any

from dynafast.core import node
from dynafast.core.cluster import state
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.membership.region_growth import RegionGrowth
from dynafast.core.transfer import claim
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead, nothing

ONE_VOTER = "one-voter-beside-the-other-region"
WAITS = ("primary-serves",)


def _with_all_as_voters(coordinator: Function, **named: Any) -> Any:
    return coordinator(**named | {"voters": named["view"]})


def _let_all_vote(grown: node.Node) -> None:
    grown.coordinator.set_views(grown.cluster.view, grown.cluster.local_view, grown.cluster.view)


BUGS = {
    "majority-of-all-seats": Bug(
        ONE_VOTER,
        (*expecting("is no majority"), "quorum-is-heard", "quorums-overlap", "any-hosts-serve: CHANGE", *WAITS),
        around(node, "Coordinator", _with_all_as_voters),
        instead(node.Node, "views_replaced", _let_all_vote),
    ),
    # A change in one trip is proposed under the leader's promise alone, so an early push fails the check of votes.
    "push-before-chosen": Bug(
        ONE_VOTER,
        (*expecting("only a chosen state"), "push-is-chosen", "quorums-overlap: seats have promised", "linearizable"),
    ),
    "missed-push-is-not-noted": Bug("push-is-missed", (*expecting("the lag covers"), "lag-is-bound")),
    "every-region-verifies-the-time": Bug(
        "primary-restarts-in-a-cut", WAITS, instead(ClusterState, "voting_members", ClusterState.members)
    ),
    "claim-needs-every-region": Bug(
        "primary-replaces-a-machine-in-a-cut",
        WAITS,
        instead(claim, "seats_to_consult", lambda facts, _absent: facts.quorums.scope),
    ),
    "claim-asks-only-the-voters": Bug(
        "claim-waits-for-its-own-region",
        (*expecting("misses the write"), "quorums-overlap: takes a seat"),
        instead(claim, "seats_to_consult", lambda facts, _absent: facts.voting.scope),
    ),
    "first-host-takes-the-votes-back": Bug(
        "primary-is-closed-and-reopened",
        ("region-reopens: takes seats", "join-keeps-tolerance"),
        instead(state, "without_waiting_primary", lambda _facts, preferences, _regions: list(preferences)),
    ),
    "failover-without-consent": Bug(
        "primary-is-lost-in-a-cut", expecting("the last voter"), instead(MemberChanges, "_check_failover", nothing)
    ),
    "two-additions-at-once": Bug(
        "two-regions-are-added-at-once",
        ("views-converge: different regions",),
        instead(RegionGrowth, "_check_idle", nothing),
    ),
}
