"""Runs of a backup with real nodes: from Python, on a schedule, and into a real S3 server."""

import json
import os
import time
from types import SimpleNamespace

import pytest

import dynafast
from dynafast import BackupError
from dynafast.cli import progress
from dynafast.copies.archive import ArchiveReader
from dynafast.copies.backups import bucket
from dynafast.copies.backups.locations import backups_at
from dynafast.copies.blocks import write_block
from dynafast.testing import Cluster
from tests.cli.backups import MIB, between_runs, verified
from tests.cli.backups import at as at
from tests.cli.backups import client as client
from tests.cli.backups import s3 as s3
from tests.cli.backups import url as url
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture


def contents(client):
    return {key: found.values for page, _ in client.pages(atomic=True) for key, found in page}


def uploads(s3, url):
    """MinIO lists the unfinished uploads of one key only."""
    key = url.removeprefix("s3://backups/") + "/00000001.backup"
    return len(s3.list_multipart_uploads(Bucket="backups", Prefix=key).get("Uploads", ()))


def test_a_program_backs_up_at_a_rate_and_is_told_the_progress(client, tmp_path):
    reports, began = [], time.monotonic()
    first = dynafast.backup(client, tmp_path, prefix="small", rate=200, progress=reports.append)
    assert time.monotonic() - began >= 0.5
    assert (first.number, first.full, first.keys, first.reason) == (1, True, 100, "it is the first")
    assert (first.size, first.time) == (
        (tmp_path / "00000001.backup").stat().st_size,
        pytest.approx(time.time(), abs=60),
    )
    assert (reports[-1][:2], reports[-1].part > 0.9, reports == sorted(reports)) == (("backup", 100), True, True)
    assert dynafast.backup(client, tmp_path, prefix="small", keep=1)[:3] == (2, False, None)
    assert list(backups_at(tmp_path).sizes()) == [2]
    with pytest.raises(BackupError, match="begin with 'small'"):
        dynafast.backup(client, tmp_path)


def test_a_schedule_outlasts_an_outage_and_leaves_an_empty_mount_point_alone(run, at, tmp_path, monkeypatch):
    share, away = tmp_path / "share", tmp_path / "away"
    steps = [lambda: share.rename(away), share.mkdir, (share / "shop").mkdir]
    steps.append(lambda: ((share / "shop").rmdir(), share.rmdir(), away.rename(share)))  # which must be empty
    between_runs(monkeypatch, *steps)
    done = run("backup", str(share / "shop"), "--every", "1h", "--prefix", "small", *at)
    assert (done.status, done.err.count("the next follows as scheduled")) == (130, 3)
    assert verified(run, share / "shop") == [(1, "full", 100), (2, "increment", 0)]


def test_a_bucket_does_what_a_directory_does(run, client, at, url):
    expected = contents(client)
    for number in range(3):
        assert run("backup", url, *at).status == 0
        client.put(b"small0", b"changed %d" % number, overwrite=True)
    assert verified(run, url + "/") == [(1, "full", len(expected)), (2, "increment", 1), (3, "increment", 1)]
    assert run("backup", url, "--prune", "--keep", "2").status == 0
    assert verified(run, url) == [(2, "full", len(expected)), (3, "increment", 1)]
    client.delete(b"large3")
    assert run("restore", url, "--overwrite", *at).status == 0
    assert contents(client) == expected | {b"small0": [b"changed 1"]}
    assert "has other files" in run("backup", url.removesuffix("/shop"), *at).err
    assert "NoSuchBucket" in run("backup", "s3://nowhere", *at).err


def test_an_interrupted_upload_leaves_no_backup_and_the_next_run_frees_its_parts(run, client, s3, url, monkeypatch):
    def interrupt(done):
        if done.keys == 12:
            assert uploads(s3, url) == 1
            raise KeyboardInterrupt

    for is_killed in False, True:
        with monkeypatch.context() as patch:
            if is_killed:
                patch.setattr(bucket._Upload, "abandon", lambda upload: upload._part.close())
            with pytest.raises(KeyboardInterrupt):
                dynafast.backup(client, url, prefix="large", progress=interrupt)
        assert uploads(s3, url) == is_killed
        assert "has no backup" in run("backup", url, "--verify").err
    assert dynafast.backup(client, url, prefix="large").number == 1
    assert (verified(run, url), uploads(s3, url)) == ([(1, "full", 12)], 0)


@pytest.mark.parametrize("prefix", ["small", "large"])  # one request, and an upload in parts
@pytest.mark.parametrize("keep", ["9", "1"])  # the other's file is there, or has been pruned
def test_the_slower_of_two_writers_fails(run, client, at, url, prefix, keep):
    others = []

    def overtake(_progress):
        while len(others) < 2:
            others.append(run("backup", url, "--prefix", prefix, "--keep", keep, "--json", *at).object)

    with pytest.raises(BackupError, match="another backup"):
        dynafast.backup(client, url, prefix=prefix, progress=overtake)
    count = others[0]["keys"]
    assert verified(run, url) == ([(2, "full", count)] if keep == "1" else [(1, "full", count), (2, "increment", 0)])


@pytest.mark.parametrize("number", [1, 2])  # which is deleted, and which is replaced
def test_a_reader_notices_a_prune(run, client, url, number):
    dynafast.backup(client, url, prefix="large")
    client.put_many({b"large%d" % one: os.urandom(MIB) for one in range(4)}, overwrite=True)
    dynafast.backup(client, url, prefix="large")
    with (backups := backups_at(url)).reading():
        next(pages := backups.pages(number))
        assert run("backup", url, "--prune", "--keep", "1").status == 0
        with pytest.raises(BackupError, match="prune has changed"):
            list(pages)


def test_a_restore_that_a_prune_overtakes_fails_and_can_be_repeated(run, client, at, url, monkeypatch):
    for _ in range(2):
        dynafast.backup(client, url, prefix="large")
    pages, opened = type(backups_at(url)).pages, []

    def pruning_after_the_verification(backups, number):
        opened.append(number)
        if len(opened) == 3:
            assert run("backup", url, "--prune", "--keep", "1").status == 0
        return pages(backups, number)

    monkeypatch.setattr(type(backups_at(url)), "pages", pruning_after_the_verification)
    done = run("restore", url, "--overwrite", *at)
    assert (done.status, "prune has changed" in done.err) == (4, True), done.err
    assert run("restore", url, "--overwrite", "--json", *at).object["written"] == 12


def test_a_chain_of_format_1_takes_further_increments(run, client, at, tmp_path):
    client.put(b"old", b"1")
    dynafast.backup(client, tmp_path, prefix="old")
    fields = backups_at(tmp_path).summary(1)._asdict()
    del fields["lag_ms"]
    with (tmp_path / "00000001.backup").open("wb") as file:
        offset = file.write(b"dynafast backup 1\n") + write_block(file, [[b"old", [[1, b"1", 0]], 0, 0, False]])
        write_block(file, fields)
        file.write(offset.to_bytes(8, "big"))
    client.put(b"older", b"2")
    assert not dynafast.backup(client, tmp_path, prefix="old").full
    client.delete_many([b"old", b"older"])
    assert run("restore", str(tmp_path), *at).status == 0
    assert [client.get(key).value for key in (b"old", b"older")] == [b"1", b"2"]


def test_exports_are_private_and_keep_fencing_tokens(run, client, at, tmp_path):
    client.atomic.put(b"fenced", b"v", fence=7)
    for name in "all.dyn", "all.jsonl":
        assert run("export", str(tmp_path / name), "--prefix", "fenced", *at).status == 0
        assert (tmp_path / name).stat().st_mode & 0o077 == 0
    with (tmp_path / "all.dyn").open("rb") as file:
        assert [fence for page in ArchiveReader(file).pages() for *_, fence, _ in page.rows()] == [7]
    assert json.loads((tmp_path / "all.jsonl").read_text())["fence"] == 7


def test_runs_succeed_while_different_nodes_are_down(tmp_path):
    """The last run cannot be an increment, since n2 is down, and n3 has lost its log."""
    with Cluster(3, partitions=4, options=["--feed", "1h"]) as cluster, cluster.client(timeout=20) as client:
        _, two, three = cluster.nodes
        three.stop()
        assert dynafast.backup(client, tmp_path).full
        options = three.options
        for three.options in tuple(word for word in options if word not in ("--feed", "1h")), options:
            three.stop()
            three.start()
        cluster.wait_until_up()
        two.stop()
        client.put(b"key", b"value")
        made = dynafast.backup(client, tmp_path, timeout=2)
        assert (made.full, made.keys, "one node is down" in made.reason) == (True, 1, True)
        assert not dynafast.backup(client, tmp_path).full


def test_progress_has_the_rate_and_the_time_left_of_each_step(monkeypatch, capsys):
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=iter([0, 10, 15, 35]).__next__))
    with progress.reporting() as report:
        for one in ("verify", 5000, 0.1), ("verify", 7500, 0.2), ("merge", 100, None):
            report(dynafast.Progress(*one))
    assert capsys.readouterr().err == "verify: 5,000 keys, 500/s, 0:01:30 left\nmerge: 100 keys, 5/s\n"
