"""The paper's promise (section 2.2): 99.9 % of requests within 300 ms at 500 requests per second.

``python -m bench sla`` measures the same for a minute.
"""

import os
from pathlib import Path

import pytest

from bench.sla.command import is_kept, measure

SECONDS = 18.0
TRIES = 3
OTHERS_MAX = 0.1  # the part of the processors that other programs may use during a measurement


def _others_s() -> float:
    """Return the processor time that programs other than this one and its ended children have used so far."""
    user, nice, system, _idle, _waiting, *rest = map(int, Path("/proc/stat").read_text().split("\n")[0].split()[1:9])
    own = os.times()
    used_s = (user + nice + system + sum(rest)) / os.sysconf("SC_CLK_TCK")
    return used_s - own.user - own.system - own.children_user - own.children_system


@pytest.mark.alone
def test_99_9_percent_within_300_ms_while_nodes_come_and_go() -> None:
    """Gets and puts at a constant rate while a node is killed, started again, and another joins; none of them fails.

    High latency says nothing if other programs took the cores, so only that leads to another measurement.
    """
    for _ in range(TRIES):
        before_s = _others_s()
        result = measure(SECONDS)
        assert (result.requests, result.errors) == (500 * SECONDS, {})
        assert [name for _, name in result.events] == ["n2.kill", "n2.start", "add_node"]
        others = (_others_s() - before_s) / (SECONDS * (os.cpu_count() or 1))
        if is_kept(result) or others < OTHERS_MAX:
            break
    print(f"other programs had {others:.0%} of the processors")
    result.assert_sla("p99.9=300ms")
