"""Connections that a limit has closed are counted and logged, at a bounded rate."""

from typing import Any

import pytest

from dynafast.core.connections.closures import LINES_MAX, PERIOD_NS, Closures, Limit
from tests.core.harness import Cluster


def test_a_storm_is_counted_in_full_and_logged_in_a_few_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Cluster(1, partitions=1).members[0].node
    lines: list[tuple[str, dict[str, Any]]] = []
    monkeypatch.setattr(node.runner, "trace", lambda event, **fields: lines.append((event, fields)))
    closures, connection = node.runner.component(Closures), node.accept()
    connection.origin.address = "10.0.0.7:4711"
    told = {"limit": "handshakes", "hint": Limit.HANDSHAKES.value}
    single = ("connection.closed", {**told, "address": "10.0.0.7:4711"})

    closures.note(Limit.HANDSHAKES, connection)
    closures.tick(0)
    assert lines == [single]

    lines.clear()
    for step in range(1000):
        closures.note(Limit.HANDSHAKES, connection)
        closures.tick(step * PERIOD_NS // 1000)
    closures.note(Limit.STALLED_OUTPUT, connection)
    assert lines.pop()[1]["limit"] == "stalled-output", "a storm hides no other limit"
    closures.tick(PERIOD_NS)
    assert lines == [*[single] * LINES_MAX, ("connections.closed", {**told, "count": 1000 - LINES_MAX})]
    assert node.runner.metrics()["connections_closed"]["handshakes"] == 1001
