"""Clients and nodes read the same monotonic clock."""

from dynafast._ext.client.boottime import monotonic_s
from dynafast.system.monotonic import monotonic_ns


def test_the_compiled_clock_agrees_with_that_of_the_nodes() -> None:
    before, now, after = monotonic_ns(), monotonic_s(), monotonic_ns()
    assert before / 1e9 - 1e-6 <= now <= after / 1e9 + 1e-6
