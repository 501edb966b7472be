"""The demo's paced load reports a missed SLA, and fails only for a failed request or a lost write."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from dynafast.demo.paced import PRODUCTS, Shoppers, verdict
from dynafast.demo.steps import Outcome
from dynafast.errors import UnavailableError
from dynafast.testing import LoadResult


class DictClient(dict):
    refused = None

    def put(self, key, value, **_):
        if key == self.refused:
            raise UnavailableError("needed 2, reachable 1")
        self[key] = value

    def get(self, key):
        return SimpleNamespace(values=[self[key]] if key in self else [])


def load(took_s, *, unfinished=0, problems=()):
    result = LoadResult(rate=250, requests=2000)
    for index in range(2000 - unfinished):
        result._add(index, took_s, None)
    result.problems += problems
    return result


@pytest.mark.parametrize(
    ("result", "text", "is_ok"),
    [
        (load(0.01), "SLA p99.9=300ms met: ", True),
        (load(0.4), "SLA p99.9=300ms missed: ", True),
        (load(0.01, problems=["The event came late."]), "SLA p99.9=300ms not shown. The event came late.", True),
        (load(0.01, unfinished=9), "SLA p99.9=300ms missed: too many requests failed", False),
    ],
)
def test_latency_and_problems_change_the_verdict_but_only_failures_the_outcome(result, text, is_ok):
    outcome = Outcome()
    *writes, sla = verdict(result, outcome, 1000)
    assert sla.startswith(text)
    assert (outcome.ok, bool(writes)) == (is_ok, is_ok)


@pytest.mark.parametrize(
    ("refused", "lost", "counts"),
    [(None, None, (0, 0)), (b"cart/3", None, (1, 0)), (None, b"cart/3", (0, 1)), (None, PRODUCTS[1], (0, 1))],
)
def test_a_refused_request_and_a_lost_write_fail_the_demo(refused, lost, counts):
    client, outcome = DictClient(), Outcome()
    shoppers, client.refused = Shoppers(client, outcome), refused
    shoppers.fill()
    for number in range(6):
        with suppress(UnavailableError):
            shoppers.visit(number)
        client.pop(lost, None)
    assert shoppers.check_carts() == (2 if refused else 3)
    assert (len(outcome.failed), len(outcome.mismatches)) == counts
    assert ("not shown" in list(verdict(load(0.01), outcome, 3))[-1]) == bool(lost)
