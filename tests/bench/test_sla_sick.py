"""The benchmark of sick nodes runs, and judges each of its targets."""

import pytest

from bench.publishing import report
from bench.sla import sick


def test_both_clients_are_measured_after_the_fault():
    rows = sick.measure(["dead"], sick.Plan(rate=50, seconds=1, grace_s=1))
    assert [(row["client"], row["count"], row["failures"]) for row in rows] == [("Python", 50, []), ("gateway", 10, [])]
    assert "| gateway | dead " in report.RENDERERS["sla"]({"sick": rows})


@pytest.mark.parametrize(
    ("condition", "dead_ms", "met", "missed"),
    [
        ("starved", 5, {"p99_ms": 25}, {"p99_ms": 26}),
        ("lossy", 50, {"p99_ms": 100}, {"p99_ms": 101}),
        ("lossy", 5, {"p99.9_ms": 299}, {"p99.9_ms": 300}),
        ("disk-full", 5, {"hedged": 0.5}, {"failed": 1, "failures": ["timeout"]}),
        ("healthy", 5, {"hedged": 0.019}, {"hedged": 0.02}),
        ("overloaded", 5, {"hedged": 0.09, "p99.9_ms": 900}, {"hedged": 0.1}),
    ],
)
def test_each_target_can_be_missed(condition, dead_ms, met, missed):
    dead = {"client": "Python", "condition": "dead", "failed": 0, "p99_ms": dead_ms, "p99.9_ms": 200, "hedged": 0}
    for results, count in ((met, 0), (missed, 1)):
        assert len(list(sick.missed_targets([dead, dead | {"condition": condition} | results]))) == count
