"""``python -m bench churn`` finds the rate that a store sustains, and its loads do what they say."""

import pytest

from bench.storage import churn
from bench.storage.churn_load import Writers, latency_during


def store_that(*, writes, collects, collects_in_the_long_run=None, failed=0):
    def attempt(offered, seconds):
        rate = min(offered, writes)
        growth = max(0, rate - ((seconds > 100 and collects_in_the_long_run) or collects))
        backlog = [round(growth * at + rate * (at % 3)) for at in range(0, int(seconds), 2)]
        return churn.Trial(offered, rate, seconds, failed, 1.0, backlog)

    return attempt


@pytest.mark.parametrize(
    "limits",
    [
        {"writes": 3_000, "collects": 9_000},
        {"writes": 9_000, "collects": 3_000},
        {"writes": 9_000, "collects": 4_000, "collects_in_the_long_run": 3_000},
    ],
)
def test_the_search_ends_with_a_long_run_at_the_tightest_limit(limits):
    held = churn.highest_rate(store_that(**limits), churn.Plan())
    assert held.seconds == 600
    assert 2_550 <= held.rate <= 3_030


@pytest.mark.parametrize("limits", [{"collects": 0}, {"collects": 9_000, "failed": 1}])
def test_a_store_that_never_collects_or_fails_requests_gets_no_rate(limits):
    assert churn.highest_rate(store_that(writes=9_000, **limits), churn.Plan()) is None


def test_the_loads_run_on_a_node_and_count_errors():
    with churn.started("one", "redis") as store:
        for commands, counts in [*((load, (250, 0)) for load in churn.LOADS.values()), ([b"SET %d"], (0, 250))]:
            writers = Writers(commands, keys=250)
            writers.run(store.addresses)
            assert (writers.done, writers.failed) == counts
        latency, failed = latency_during(store.addresses[0], 0.2)
        assert (len(latency), failed, store.backlog()) == (20, 0, 0)
