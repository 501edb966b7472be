"""The injected bugs that understate the lag of a region, although each reachable coordinator has sent its writes."""

from dynafast.core.health.arrivals import Arrivals
from dynafast.core.health.region_lag import RegionLag
from dynafast.sim.bugs.patches import Bug, Function, around, instead

UNDERSTATED = ("lag-is-bound",)


def _as_if_mixed(inherit: Function, lag: RegionLag, ages_ms: object, requested_ns: int) -> None:
    inherit(lag, ages_ms, requested_ns)
    if ages_ms is None:
        lag._count_from_start()


def _skipping_the_dead(update: Function, arrivals: Arrivals, write_quorum: int, now_ns: int) -> None:
    update(arrivals, write_quorum, now_ns)
    reachable = [evidence.sent_ns for peer, evidence in arrivals.members.items() if peer.usable]
    arrivals.complete_ns = max(arrivals.complete_ns, min(reachable, default=arrivals.complete_ns))


def _with_any_reachable(follow_repair: Function, arrivals: Arrivals, _write_quorum: int, now_ns: int) -> None:
    follow_repair(arrivals, len(arrivals.members), now_ns)


def _since_the_start(remembered_ns: Function, lag: RegionLag, region: int) -> object:
    return max(remembered_ns(lag, region), lag._started_ns)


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
        instead(RegionLag, "_inherit", lambda lag, *_: lag._count_from_start()),
    ),
    "lag-takes-silence-for-zero": Bug(
        "node-restarts-before-its-first-save", UNDERSTATED, around(RegionLag, "_inherit", _as_if_mixed)
    ),
    "lag-skips-only-replica": Bug(
        "only-stale-replica-is-out-of-reach",
        UNDERSTATED,
        instead(RegionLag, "_without", lambda *_: []),
    ),
}
