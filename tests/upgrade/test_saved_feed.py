"""The feed's logs and cursors, the standbys and the streams of earlier commits continue where they were."""

import json
import lzma
import sys
import tarfile

import pytest

from dynafast.dynamodb.memory import Memory
from dynafast.dynamodb.steps import Address, Write
from dynafast.errors import RefusedError
from dynafast.testing import Cluster
from tests.cluster.command import run
from tests.dynamodb.service import item, placeholders
from tests.dynamodb.streams import A, Streamed
from tests.upgrade.releases import KEEPING, SAVED

COMMIT = SAVED / "dc38913"


def saved_cluster(directory):
    cluster = Cluster(1, partitions=8, folder=directory, options=["--host", "saved", "--feed", "36500d"])
    cluster.command = (sys.executable, "-c", KEEPING, "serve")
    return cluster


def test_a_saved_cursor_and_a_saved_standby_resume(tmp_path):
    with tarfile.open(COMMIT / "feed.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    with saved_cluster(tmp_path / "source") as source, saved_cluster(tmp_path / "standby") as standby:
        with source.client() as client:
            changes = client.changes(cursor=(COMMIT / "cursor").read_bytes(), follow=False)
            assert {one.key: one.values for one in changes} == {b"deleted": [], b"new": [b"3"], b"atomic": [b"4"]}
        with standby.client() as client:
            with pytest.raises(RefusedError, match="read-only standby"):
                client.put(b"key", b"value")
            mirrored = run(source, "mirror", "--once", "--to", standby.addresses[0])
            assert (mirrored.returncode, "copying all keys" in mirrored.stderr) == (0, False), mirrored.stderr
            assert "resuming" in mirrored.stderr
            assert (sorted(client.scan()), client.atomic.get(b"atomic").value) == ([b"kept", b"new"], b"4")


def test_a_saved_stream_continues_and_a_saved_compound_index_is_read():
    saved, service = json.loads(lzma.decompress((COMMIT / "streams.json.xz").read_bytes())), Streamed()
    service.memory, service.arn = Memory(seed=1), saved["arn"]
    service.memory.now = saved["time"]
    for key, name, value in saved["rows"]:
        service.memory.perform(Write(Address(key.encode(), bytes.fromhex(name)), value.encode("latin-1"), 0))
    assert service.formats() >= {b"DT2", b"DT3", b"DQ1"}
    assert service.numbers() == [1, 2]
    service.put(5)
    assert service.numbers() == [1, 2, 3, 4, 5]
    query = {"IndexName": "compound", "KeyConditionExpression": "h1 = :a AND h2 = :b", **placeholders(a="a", b="b")}
    assert service.call("Query", TableName="compound", **query)["Items"] == [A | item(h1="a", h2="b", r1="c")]
