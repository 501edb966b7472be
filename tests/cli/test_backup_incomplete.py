"""What the commands and calls say of a backup that may lack writes. The simulator checks when a backup does."""

from collections import Counter
from contextlib import contextmanager

import pytest

import dynafast
from dynafast.client.feed.scan import Absent
from dynafast.copies import handoff
from dynafast.sim.bugs.patches import skipped
from dynafast.testing import Cluster
from tests.cli.backups import between_runs, verified


@pytest.fixture(scope="module")
def client():
    with Cluster(1, replicas=1, partitions=4, options=["--feed", "1h"]) as cluster, cluster.client() as client:
        client.put("order", "paid")
        yield client


@pytest.fixture(scope="module")
def at(client):
    return "--at", client.status()["members"][0]["address"]


@contextmanager
def outage():
    """Let two hosts seem to be down that may have been fallbacks."""
    backlog = handoff.Backlog(Counter(), Absent(("m4", "m5"), ()), is_hopeless=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(handoff, "await_handoff", skipped(backlog))
        yield


def test_an_incomplete_backup_is_kept_and_fails_every_command_until_a_complete_one_follows(run, at, tmp_path):
    directory = str(tmp_path / "backups")
    with outage():
        made = run("backup", directory, "--json", *at)
    assert (made.status, made.object["keys"], made.object["pending_hints"]) == (4, 1, True)
    assert "backup 1 is kept, but is incomplete" in made.err
    assert "m4, m5 cannot be asked" in made.err
    for option in ("--list", "--verify"):
        listed = run("backup", directory, option)
        assert (listed.status, b"incomplete" in listed.out) == (4, True)
    refused = run("restore", directory, "--exact", *at)
    assert refused.status == 4
    assert "nothing was written" in refused.err
    assert run("restore", directory, "--exact", "--accept", "incomplete", *at).status == 0

    assert b"full because backup 1 is incomplete" in run("backup", directory, *at).out
    assert verified(run, directory) == [(1, "full", 1), (2, "full", 1)]
    assert run("restore", directory, "--exact", *at).status == 0


def test_the_call_raises_with_its_result_and_keeps_the_last_complete_backup(client, tmp_path):
    dynafast.backup(client, tmp_path)
    with outage(), pytest.raises(dynafast.IncompleteError, match="backup 1 is the last complete one") as caught:
        dynafast.backup(client, tmp_path, full=True, keep=1)
    assert (caught.value.result.number, caught.value.result.keys) == (2, 1)
    with pytest.raises(dynafast.BackupError, match="backup 2 is incomplete"):
        dynafast.restore(client, tmp_path, exact=True)
    with pytest.raises(dynafast.ConfigError, match="accept takes only"):
        dynafast.restore(client, tmp_path, accept=["all"])
    assert dynafast.restore(client, tmp_path, exact=True, accept=["incomplete"]).number == 2
    assert dynafast.restore(client, tmp_path, exact=True, to=1).written == 1
    dynafast.backup(client, tmp_path, keep=1)
    assert [path.name for path in tmp_path.glob("*.backup")] == ["00000003.backup"]


def test_a_schedule_reports_each_incomplete_backup_and_continues(run, at, tmp_path, monkeypatch):
    between_runs(monkeypatch, lambda: None)
    with outage():
        done = run("backup", str(tmp_path / "backups"), "--every", "1s", *at)
    assert done.status == 130
    assert done.err.count("is kept, but is incomplete") == 2
