"""The export and import of Redis collections and databases."""

from pathlib import Path

import pytest
import redis

from dynafast import RefusedError
from dynafast.testing import Cluster
from tests.cluster.command import run

OPTIONS = ["--redis", "127.0.0.1:0"]


def connect(cluster: Cluster, database: int) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/{database}")


@pytest.mark.parametrize("name", ["export.bin", "export.jsonl"])
def test_an_export_with_collections_and_databases_is_imported_whole(tmp_path: Path, name: str) -> None:
    with Cluster(1, options=OPTIONS) as source, connect(source, 0) as zero, connect(source, 7) as seven:
        zero.pipeline(transaction=False).hset("h", mapping={"a": 1}).expire("h", 1000).sadd("s", "m").set(
            "far", 1, exat=2**37
        ).execute()
        seven.pipeline(transaction=False).zadd("h", {"m": 0.1}).rpush("l", "a", "b").set("s", "text", ex=1000).execute()
        with source.client() as client:
            assert [key for key, _ in client.atomic.items()] == [b"far"]
            with pytest.raises(RefusedError, match="Redis client"):
                client.atomic.get(b"h")
        assert run(source, "export", tmp_path / name).returncode == 0
    with Cluster(1, options=OPTIONS) as target:
        assert run(target, "import", tmp_path / name).returncode == 0
        with connect(target, 0) as zero, connect(target, 7) as seven:
            assert (zero.hgetall("h"), zero.smembers("s"), zero.get("far")) == ({b"a": b"1"}, {b"m"}, b"1")
            assert (seven.zscore("h", "m"), seven.lrange("l", 0, -1), seven.get("s")) == (0.1, [b"a", b"b"], b"text")
            assert all(800 < left <= 1000 for left in (zero.ttl("h"), seven.ttl("s")))
