"""The injected bugs that let a call wait for the other side of a split, or give up without one."""

from math import inf

from dynafast._ext.client import exchange
from dynafast.client.counters import adding
from dynafast.core.node import Node
from dynafast.sim.bugs.patches import Bug, expecting, instead, showing
from dynafast.sim.checks.waiting import INVARIANT
from dynafast.sim.workloads import programs

EVEN = "calls-across-an-even-split"

waits = showing(f"{INVARIANT}: waits")
BUGS = {
    "retry-outwaits-split": waits(EVEN, instead(exchange, "QUORUM_WAIT_S", inf)),
    "client-awaits-suspected-node": waits(EVEN, instead(programs._WatchedCore, "is_deserted", lambda *_: False)),
    "increment-has-no-second-try": showing(f"{INVARIANT}: fails")(EVEN, instead(adding, "TRIES_MAX", 1)),
    "increment-has-no-third-try": Bug(
        "second-try-meets-a-split", expecting("succeeds with two hosts"), instead(adding, "TRIES_MAX", 2)
    ),
    "restart-counts-as-split": Bug(
        "increment-outlasts-a-restart", expecting("outlasts a restart"), instead(Node, "count_cut_off", lambda _node: 1)
    ),
}
