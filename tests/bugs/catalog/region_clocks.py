"""The injected bugs of the rule by which a region keeps the time alone."""

from dataclasses import replace

from dynafast.core.cluster.state import ClusterState
from dynafast.core.health import timekeeper
from dynafast.core.health.timekeeper import TIME_MAX_MS, Timekeeper
from dynafast.shell import joining
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead, nothing

TOO_FAR_AHEAD = ("time-is-agreed",)


def _verifying(follow_region: Function, keeper: Timekeeper) -> None:
    clock = keeper.cluster.clock
    before_ms = clock.steady_ms
    follow_region(keeper)
    clock.verified |= clock.steady_ms > before_ms


def _as_the_only_host(witnesses_of: Function, cluster: ClusterState) -> object:
    return replace(witnesses_of(cluster), region=frozenset({cluster.own.host}))


def _with_any_region(witnesses_of: Function, cluster: ClusterState) -> object:
    return replace(witnesses_of(cluster), region=frozenset(entry.host for entry in cluster.local_members()))


def _trusting_the_seed(enter: Function, *given: object, **_named: object) -> object:
    return enter(*given, system_ms=TIME_MAX_MS)


BUGS = {
    "region-loses-downtime": Bug(
        "region-restarts-alone",
        ("region-keeps-time", *expecting("the right time")),
        instead(Timekeeper, "_follow_region", nothing),
    ),
    "region-verifies-time": Bug(
        "region-restarts-alone-a-year-ahead", TOO_FAR_AHEAD, around(Timekeeper, "_follow_region", _verifying)
    ),
    "region-votes-at-once": Bug(
        "region-restarts-a-year-ahead",
        expecting("the cluster's time"),
        instead(Timekeeper, "_awaits_peers", lambda _: False),
    ),
    "region-votes-after-suspend": Bug(
        "region-is-suspended",
        (*TOO_FAR_AHEAD, *expecting("the cluster's time")),
        instead(Timekeeper, "_may_lack_downtime", lambda keeper: not keeper.cluster.clock.verified),
    ),
    "one-host-speaks-for-region": Bug(
        "one-wrong-clock-in-a-lone-region", TOO_FAR_AHEAD, around(timekeeper, "witnesses_of", _as_the_only_host)
    ),
    "only-host-speaks-for-region": Bug(
        "only-host-of-a-region-restarts-ahead", TOO_FAR_AHEAD, around(timekeeper, "witnesses_of", _with_any_region)
    ),
    "joiner-takes-unverified-time": Bug(
        "node-joins-a-region-that-is-ahead", TOO_FAR_AHEAD, around(joining, "enter", _trusting_the_seed)
    ),
    "region-multiplies-votes": Bug(
        "half-of-the-clocks-are-wrong",
        TOO_FAR_AHEAD,
        instead(Timekeeper, "_within_own_vote", lambda _, steady_ms: steady_ms),
    ),
}
