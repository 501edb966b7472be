"""regions add and remove --failover: their bounds, and hosts with workers. tests/cluster has them on real nodes."""

from unittest.mock import Mock

import click
import pytest

from dynafast.cli.region_notice import _Notice
from dynafast.protocol import Op
from tests.cli.large_cluster import status_of
from tests.client.fake import OK, Fail


def responding(node, monkeypatch, op, result):
    usual = node.answer
    monkeypatch.setattr(node, "answer", lambda item: [OK, item[1], result] if item[0] == op else usual(item))


def lost_primary():
    """The only host of the primary, m1, has two workers, and is down."""
    status = status_of(3, 2, down=["m1"])
    for member in status["members"]:
        member |= {"region": "eu" if member["host"] == "m1" else "us", "region_votes": member["host"] == "m1"}
    return status | {
        "cluster": status["cluster"] | {"primary": "eu"},
        "available_partitions": {"atomic": {"read": 0}},
        "regions": [
            {"name": "eu", "reached": 0, "votes": True, "lag_seconds": 9.0},
            {"name": "us", "reached": 2, "votes": False, "lag_seconds": 12.5},
        ],
    }


def test_an_addition_that_stalls_ends_and_names_what_it_waits_for(node, run, monkeypatch):
    monkeypatch.setattr("dynafast.cli.regions.STALL_S", 0)
    report = {"regions": ["eu", "us"], "primary": "eu", "new": True, "vacant": 12, "down": ["n2"]}
    responding(node, monkeypatch, Op.ADD_REGION, report)
    done = run("regions", "add", "us", "--first", "eu")
    assert done.status == 4
    assert "n2 is not responding. It may be busy, cut off or down" in done.err
    assert "Run this again" in done.err
    assert [item[4] for item in node.requests(Op.ADD_REGION)].count(False) == 1


def test_a_failover_removes_each_worker_of_a_host_and_its_wait_has_a_bound(node, run, monkeypatch):
    monkeypatch.setattr("dynafast.copies.failover.STALL_S", 0)
    node.statuses = [lost_primary()]
    node.rule = lambda item: Fail("unknown-node") if item[0] == Op.FAILOVER and item[2] == "m1" else None
    responding(node, monkeypatch, Op.FAILOVER, {"lost": []})
    done = run("remove", "m1", "--failover")
    workers = [member["id"] for member in node.statuses[0]["members"] if member["host"] == "m1"]
    assert [item[2] for item in node.requests(Op.FAILOVER)] == ["m1", *workers]
    assert b"Region us has a lag of 12.5 s" in done.out
    assert (done.status, "still lack voters" in done.err) == (4, True)


@pytest.mark.parametrize(
    ("command", "votes", "flag"),
    [("backup", False, None), ("backup", True, "--failover"), ("leave", False, "--accept-loss")],
)
def test_a_command_warns_only_of_a_silent_region_that_it_needs(capsys, command, votes, flag):
    silent = {"region": "us", "region_votes": votes, "alive": False}
    client = Mock(ring=lambda: {"nodes": [], "remote_nodes": [silent]})
    with click.Context(click.Command(command)):
        _Notice(client, command).look()
    warning = capsys.readouterr().err
    assert f"remove <HOST> {flag}" in warning if flag else not warning
