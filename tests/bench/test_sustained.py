"""``python -m bench sustained`` reports each period, and a failure or a slow tail misses the target."""

from bench.load import Histogram, Result, Tick
from bench.throughput.sustained import summary, tables


def result(*, slow_ms: int = 5, failed: int = 0) -> Result:
    first, second = Histogram([(1_000_000, 100)]), Histogram([(slow_ms * 1_000_000, 100)])
    return Result(
        offered=2000,
        failed=failed,
        errors={"OVERLOADED": failed} if failed else {},
        latency={"get": Histogram().merge(first).merge(second)},
        ticks=[Tick(60, 100, failed // 2, first, {}), Tick(120, 200, failed, second, {})],
    )


def test_target_needs_a_short_tail_and_no_failure() -> None:
    assert summary("load", result(), 0)["met"]
    assert not summary("load", result(slow_ms=400), 0)["met"]
    assert not summary("load", result(failed=1), 0)["met"]


def test_table_has_each_period_and_the_causes_of_failures() -> None:
    one = summary("fixed rate", result(failed=7), 2)
    assert [period["failed"] for period in one["periods"]] == [3, 4]
    fill = {"seconds": 1, "errors": {}, "stalls": 0}
    text = tables({"records": 1, "disk_mb": 1, "peak_mb": 1, "capacity": 1, "fill": fill, "loads": [one]})
    assert "| 120 s " in text
    assert "Failures: 7 OVERLOADED." in text
    assert "Write stalls: 2." in text
    assert text.endswith("missed.")
