"""How far a node can speak for a partition that it has taken."""

from dynafast.core.health.arrivals import LONG_AGO_NS
from dynafast.core.health.takeovers import Takeovers


def test_a_witness_that_is_dismissed_cannot_end_a_takeover_by_catching_up():
    claimed_ns = {"giver": 10, "other": 15}
    takeovers = Takeovers(claimed_ns.__getitem__)
    takeovers.add("alone", frozenset({"giver"}), 20)
    takeovers.add("helped", frozenset({"giver", "other"}), 20)
    takeovers.dismiss("giver")
    claimed_ns["giver"] = 30
    for taker in ("alone", "helped"):
        takeovers.close(taker, 0)
    assert [takeovers.limit_ns(taker, 40) for taker in ("alone", "helped")] == [LONG_AGO_NS, 15]
    takeovers.close("alone", 20)
    assert takeovers.limit_ns("alone", 40) == 40
