"""The injected bugs with which a change of the members takes fallbacks away."""

from dynafast.core.cluster.state import ClusterState
from dynafast.sim.bugs.patches import instead, showing

refused = showing("any-hosts-serve")
BUGS = {
    "no-fallback-that-awaits-a-seat": refused("removal-with-two-of-four-down"),
    "no-fallback-that-leaves": refused("departure-with-two-of-four-down"),
    "no-fallback-for-a-lost-seat": refused(
        "two-removals-with-three-of-five-down", instead(ClusterState, "vacancies", lambda _cluster, _partition: [])
    ),
}
