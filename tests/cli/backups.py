"""Fixtures for backups: a cluster with data, a bucket, and control over a schedule."""

import os
import shutil
import socket
import subprocess
import sys
import time
from contextlib import closing
from types import SimpleNamespace

import boto3
import pytest

from dynafast.cli.backups import commands
from dynafast.copies.backups import bucket
from dynafast.testing import Cluster
from tests.cluster.load import eventually

MIB = 1024 * 1024


@pytest.fixture(scope="module")
def client():
    with Cluster(1, replicas=1, partitions=4, options=["--feed", "1h"]) as cluster, cluster.client() as client:
        client.put_many({b"small%d" % number: b"%d" % number for number in range(100)})
        client.put_many({b"large%d" % number: os.urandom(MIB) for number in range(12)})
        yield client


@pytest.fixture(scope="module")
def at(client):
    return "--at", client.status()["members"][0]["address"]


@pytest.fixture(scope="module")
def s3(offline, tmp_path_factory):
    """A client of MinIO, which has the bucket ``backups``. Without that program, moto's server takes its place."""
    with closing(socket.create_server(("127.0.0.1", 0))) as free:
        port = free.getsockname()[1]
    directory = tmp_path_factory.mktemp("minio")
    command = [
        "minio",
        "server",
        "--quiet",
        "--address",
        f"127.0.0.1:{port}",
        "--certs-dir",
        directory,
        directory / "d",
    ]
    if shutil.which("minio") is None:
        command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    settings = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    settings |= dict.fromkeys(
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"], "for-tests"
    )

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with pytest.MonkeyPatch.context() as patch:
        for name, value in settings.items():
            patch.setenv(name, value)
        patch.setattr(bucket, "PART_SIZE", 5 * MIB)  # the least that S3 takes
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            try:
                eventually(listens, "the S3 server", within_s=60)
                s3 = boto3.Session().client(
                    "s3", config=bucket.Config(retries={"mode": "standard", "max_attempts": 10})
                )
                s3.create_bucket(Bucket="backups")
                yield s3
            finally:
                server.kill()


@pytest.fixture
def url(s3, request):
    return f"s3://backups/{abs(hash(request.node.name))}/shop"


def verified(run, location):
    done = run("backup", str(location), "--verify", "--json")
    assert done.status == 0, done.err
    return [(one["number"], one["kind"], one["keys"]) for one in done.object["backups"]]


def between_runs(monkeypatch, *steps):
    """Let a schedule take one step in place of each pause, and interrupt it after the last."""
    left = list(steps)

    def sleep(_seconds):
        if not left:
            raise KeyboardInterrupt
        left.pop(0)()

    monkeypatch.setattr(commands, "time", SimpleNamespace(monotonic=time.monotonic, sleep=sleep))
