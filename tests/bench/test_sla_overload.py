"""The benchmark of goodput runs, judges its targets, and is published."""

import json
import re
import time

import pytest

from bench import load
from bench.machine import describe
from bench.publishing import report
from bench.sla import goodput
from dynafast.protocol import Op
from tests.client.fake import Fail, Twist
from tests.client.server import Server

POINT = {"factor": 3.0, "offered": 3000.0, "goodput": 800.0, "missed": 2200.0, "p50_ms": 90.0, "client_cores": 0.3}


def curves(ours, theirs=POINT):
    points = {goodput.OURS: ours, goodput.ETCD: theirs}
    systems = {name: {"capacity": 1000.0, "points": [point]} for name, point in points.items()}
    return {"seconds": 5.0, "records": 100, "systems": systems}


@pytest.mark.slow
def test_a_cluster_is_offered_a_multiple_of_its_capacity():
    found = goodput.measure([goodput.OURS], goodput.Plan(seconds=2, factors=[0.1], records=100))
    curve = found["systems"][goodput.OURS]
    [point] = curve["points"]
    assert point["offered"] == pytest.approx(0.1 * curve["capacity"])
    assert point["goodput"] > 0
    assert f"| {goodput.OURS} |" in goodput.text(found)


@pytest.mark.parametrize("fault", [Fail("overloaded"), Twist.IGNORE, "late"])
def test_a_request_that_is_refused_ignored_or_late_is_no_goodput_and_is_not_retried(monkeypatch, fault):
    monkeypatch.setattr(goodput, "CONNECTIONS", 1)
    monkeypatch.setattr(goodput, "TIMEOUT_MS", 5 if fault == "late" else 200)

    def rule(item):
        if item[0] != Op.PUT:
            return None
        return time.sleep(0.01) if fault == "late" else fault

    with Server(1) as server:
        server[0].rule = rule
        point = goodput.offer(load.native(server.addresses), load.Workload(reads=0, updates=100), rate=20, seconds=1)
        assert len(server[0].requests(Op.PUT)) <= 30
    assert (point["goodput"], point["missed"]) == (0, 20)


@pytest.mark.parametrize(
    ("met", "missed"), [({}, {"goodput": 799.0}), ({"factor": 0.5, "missed": 0}, {"factor": 0.5, "missed": 0.2})]
)
def test_only_our_own_goodput_has_targets(met, missed):
    assert list(goodput.missed_targets(curves(POINT | met, POINT | missed))) == []
    assert len(list(goodput.missed_targets(curves(POINT | missed)))) == 1


def test_the_report_shows_parts_from_files_of_their_own(tmp_path):
    found = curves(POINT, POINT | {"goodput": 50.0})
    whole = {"benchmark": "sla", "command": "goodput", "machine": describe(), "goodput": found}
    (tmp_path / "sla-goodput.json").write_text(json.dumps(whole))
    text, _ = report.fill_in("<!-- bench: sla -->\n<!-- end --><!-- bench: headline -->\n<!-- end -->", tmp_path)
    for shown in (
        "| etcd | 1,000 | 3,000 | 50 | 5 | 90.0 | 0.30 |",
        "/sla-goodput.svg)",
        "dynafast still completes 800 requests a second, each within 1 s.",
        "etcd falls from 1,000 a second to 50.",
    ):
        assert shown in re.sub(" +", " ", text)
    report.draw(tmp_path)
    assert "etcd, capacity 1,000/s" in (tmp_path / goodput.PLOT).read_text(encoding="utf-8")
