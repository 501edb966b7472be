"""The SLA matrix runs every kind of call, judges each cell, and is published as a picture that names the misses."""

import json

import pytest

from bench.machine import describe
from bench.publishing import report
from bench.sla import cells, command, matrix
from dynafast.sim.sla.limits import FaultPeriod, TimedCall

MS = 1_000_000


def cell(name, fault, *took_ms, error=None):
    calls = [TimedCall(name, 0, ms * MS, error, is_homed=True) for ms in took_ms]
    return matrix.cell("Python", calls, fault, [FaultPeriod(0, 5000 * MS)])


@pytest.mark.slow
def test_every_kind_of_call_works_through_its_interface(tmp_path):
    file = tmp_path / "matrix.json"
    command.run(["--quick", "--fault", "none", "--json", str(file)])
    found = json.loads(file.read_text())["matrix"]["cells"]
    assert {one["interface"] for one in found} == {"Python", "--resp", "--redis", "HTTP", "gateway"}
    assert [one for one in found if one["failed"] or not one["calls"]] == []


def test_the_page_and_the_picture_name_the_cells_that_miss(tmp_path):
    measured = [
        cell("get", "frozen", 5, 300),
        cell("get", "slow_disk", 5, 301),
        cell("update", "frozen", 1100),
        cell("update", "killed", 7, error="UnavailableError: no quorum"),
    ]
    found = {"nodes": 3, **matrix.Plan()._asdict(), "sync_s": 0.4, "cells": measured}
    whole = {"benchmark": "sla", "command": "sla", "machine": describe(), "matrix": found}
    (tmp_path / "matrix.json").write_text(json.dumps(whole))
    missed = [
        "`Python get`, slow disk: 301 ms; the target is at most 300 ms",
        "`Python update`, killed: 1 of 1 calls failed with UnavailableError",
    ]
    assert list(cells.missed_targets(found)) == missed

    page, _ = report.fill_in("<!-- bench: matrix -->\n<!-- end -->", tmp_path)
    readme, _ = report.fill_in("<!-- bench: headline -->\n<!-- end -->", tmp_path)
    assert all("In 1 of 4 pairs" in text and f"bench/results/{cells.PLOT})" in text for text in (page, readme))
    report.draw(tmp_path)
    picture = (tmp_path / cells.PLOT).read_text(encoding="utf-8")
    assert all(line in page and line.replace("`", "") in picture for line in missed)
    assert [picture.count(color) for color in (cells.MET, cells.OTHER_TARGET, cells.MISSED)] == [1, 1, 2]
