"""The injected bugs that understate the lag of a region, although each reachable coordinator has sent its writes."""

from dynafast._ext.request.view import Peer
from dynafast.core.health.arrivals import Arrivals, Evidence
from dynafast.core.health.region_lag import RegionLag
from dynafast.sim.bugs.patches import Bug, Function, around, instead

UNDERSTATED = ("lag-is-bound",)


def _count_from_start(lag: RegionLag, *_given: object) -> None:
    lag._known_ns = [lag._started_ns] * len(lag._known_ns)


def _from_start_unless_told(inherit: Function, lag: RegionLag, ages_ms: object, requested_ns: int) -> None:
    inherit(lag, ages_ms, requested_ns)
    if ages_ms is None:
        _count_from_start(lag)


def _skipping_the_dead(update: Function, arrivals: Arrivals, least_copies: int, now_ns: int) -> None:
    update(arrivals, least_copies, now_ns)
    reachable = [evidence.sent_ns for peer, evidence in arrivals.members.items() if peer.usable]
    arrivals.complete_ns = max(arrivals.complete_ns, min(reachable, default=arrivals.complete_ns))


def _with_any_reachable(follow_repair: Function, arrivals: Arrivals, _least_copies: int, now_ns: int) -> None:
    follow_repair(arrivals, len(arrivals.members), now_ns)


def _since_the_start(remembered_ns: Function, lag: RegionLag, region: int) -> object:
    return max(remembered_ns(lag, region), lag._started_ns)


def _by_count_of_hosts(without: Function, lag: RegionLag, reached: set[Peer], region: int) -> object:
    hosts = {peer.host for peer in lag._peers(region)}
    unreached = hosts - {peer.host for peer in reached}
    return without(lag, reached, region) if len(unreached) >= min(len(hosts), lag.cluster.facts.local_replicas) else []


def _up_to_date_if_empty(complete_ns: Function, lag: RegionLag, region: int) -> object:
    return complete_ns(lag, region) if lag._members(region) else lag.runner.now_ns


def _repair_as_sent(take_ages: Function, lag: RegionLag, peer: Peer, evidence: Evidence, *given: object) -> None:
    take_ages(lag, peer, evidence, *given)
    evidence.sent_ns = max(evidence.sent_ns, evidence.repaired_ns)


BUGS = {
    "lag-skips-dead-nodes": Bug("keeper-of-hints-dies", UNDERSTATED, around(Arrivals, "update", _skipping_the_dead)),
    "lag-forgets-former-members": Bug(
        "keeper-of-hints-is-removed", UNDERSTATED, instead(Arrivals, "_lacks_a_member", lambda *_: False)
    ),
    "lag-ignores-fallbacks": Bug(
        "write-waits-at-a-fallback", UNDERSTATED, instead(RegionLag, "_is_drained", lambda *_: True)
    ),
    "lag-trusts-any-repair": Bug(
        "all-copies-are-out-of-reach", UNDERSTATED, around(Arrivals, "_follow_repair", _with_any_reachable)
    ),
    "lag-counts-from-restart": Bug(
        "stale-region-restarts", UNDERSTATED, around(RegionLag, "_remembered_ns", _since_the_start)
    ),
    "lag-counts-from-join": Bug(
        "node-joins-beside-a-stale-region",
        UNDERSTATED,
        instead(RegionLag, "_inherit", _count_from_start),
    ),
    "lag-takes-silence-for-zero": Bug(
        "node-restarts-before-its-first-save", UNDERSTATED, around(RegionLag, "_inherit", _from_start_unless_told)
    ),
    "lag-ignores-takeovers": Bug(
        "stale-replica-gives-its-seat-away", UNDERSTATED, instead(RegionLag, "_note_takeovers", lambda *_: None)
    ),
    "lag-skips-only-replica": Bug(
        "only-stale-replica-is-out-of-reach",
        UNDERSTATED,
        instead(RegionLag, "_without", lambda *_: []),
    ),
    "lag-counts-hosts": Bug(
        "only-replica-is-cut-off-beside-a-leaving-host", UNDERSTATED, around(RegionLag, "_without", _by_count_of_hosts)
    ),
    "lag-counts-on-leaving-hosts": Bug(
        "both-copies-move-to-one-host",
        UNDERSTATED,
        instead(RegionLag, "_least_copies", lambda *_: 2),
        instead(RegionLag, "_note_moves", lambda *_: None),
    ),
    "empty-region-has-no-lag": Bug(
        "region-opens-beside-a-stale-region",
        UNDERSTATED,
        around(RegionLag, "_region_complete_ns", _up_to_date_if_empty),
    ),
    "empty-region-stays-empty": Bug(
        "node-misses-the-opening-of-a-region",
        UNDERSTATED,
        instead(RegionLag, "_empty_until_ns", lambda lag: lag.runner.now_ns),
    ),
    "repair-vouches-for-hints": Bug(
        "hint-waits-while-repair-succeeds", UNDERSTATED, around(RegionLag, "_take_ages", _repair_as_sent)
    ),
}
