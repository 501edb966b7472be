"""``dynafast status`` shows the work that a node refuses or lets wait."""

import pytest

from tests.cli.large_cluster import status_of

REFUSED = "8,120 requests refused in the last minute, most recently 2 s ago"
WAITING = "310 kB of requests have waited for up to 240 ms, with 96 in flight"


@pytest.mark.parametrize(
    ("count", "waiting_bytes", "shown"),
    [(8120, 310_000, f"{REFUSED}; {WAITING}"), (8120, 0, REFUSED), (0, 310_000, WAITING), (0, 0, "")],
)
def test_only_recent_refusals_and_waiting_requests_are_shown(node, run, count, waiting_bytes, shown):
    status = status_of(3, 1) | {"refused": {"count": count, "age_s": 2 if count else None}}
    budget = {"waiting_bytes": waiting_bytes, "wait_ms": 240.2, "in_flight": 96}
    status["requests"] |= {"errors": {"overloaded": 99_999}, "budget": budget}
    node.statuses = [status]
    paragraphs = [" ".join(text.split()) for text in run("status").out.decode().split("\n\n")]
    expected = [f"load of {status['node']}: {shown}"] if shown else []
    assert [text for text in paragraphs if text.startswith("load of")] == expected
