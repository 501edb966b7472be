"""The injected bugs that let a call wait for the other side of a split, or give up without one."""

from importlib import import_module
from math import inf

from dynafast._ext.client import exchange
from dynafast.client.counters import adding
from dynafast.core.node import Node
from dynafast.sim.bugs.patches import Bug, expecting, instead, showing
from dynafast.sim.checks.waiting import INVARIANT, TIMEOUT_MS
from dynafast.sim.workloads import programs

# That compiled module has no stub.
register = import_module("dynafast._ext.request.register")

EVEN = "calls-across-an-even-split"

waits = showing(f"{INVARIANT}: waits")
BUGS = {
    "retry-outwaits-split": waits(EVEN, instead(exchange, "QUORUM_WAIT_S", inf)),
    "client-awaits-suspected-node": waits(EVEN, instead(programs._WatchedCore, "is_deserted", lambda *_: False)),
    "relay-awaits-suspected-node": waits(EVEN, instead(register, "LAST_CHANCE_MS", TIMEOUT_MS)),
    "increment-has-no-second-try": showing(f"{INVARIANT}: fails")(
        EVEN, instead(adding, "_send_with_second_try", adding._send)
    ),
    "restart-counts-as-split": Bug(
        "change-outlasts-a-restart", expecting("outlasts a restart"), instead(Node, "count_cut_off", lambda _node: 1)
    ),
}
