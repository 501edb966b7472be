"""``dynafast upgrade`` on real nodes, and the export and import of what the new format adds."""

from pathlib import Path

import pytest
import redis

from dynafast import BadRequestError, RefusedError
from dynafast.protocol import RESERVED_PREFIX
from dynafast.storage.interface import FORMAT_KEY, Batch, Family
from dynafast.storage.rocks import RocksStore
from dynafast.testing import Cluster
from tests.cluster.command import run

OPTIONS = ["--redis", "127.0.0.1:0"]


def connect(cluster: Cluster, database: int) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{cluster.nodes[0].redis}/{database}")


def with_old_format(cluster: Cluster) -> None:
    """Make the one node's data directory what an earlier release would have left."""
    [node] = cluster.nodes
    node.stop()
    store, batch = RocksStore(node.folder / "data"), Batch()
    batch.put(Family.META, FORMAT_KEY, b"2")
    store.write(batch)
    store.close()
    node.start()


@pytest.mark.parametrize("name", ["export.bin", "export.jsonl"])
def test_an_export_with_collections_and_databases_is_imported_after_the_switch(tmp_path: Path, name: str) -> None:
    with Cluster(1, options=OPTIONS) as source, connect(source, 0) as zero, connect(source, 7) as seven:
        zero.pipeline().hset("h", mapping={"a": 1}).expire("h", 1000).sadd("s", "m").set("far", 1, exat=2**37).execute()
        seven.pipeline().zadd("h", {"m": 0.1}).rpush("l", "a", "b").set("s", "text", ex=1000).execute()
        with source.client() as client:
            assert [key for key, _ in client.atomic.items()] == [b"far"]
            with pytest.raises(RefusedError, match="Redis client"):
                client.atomic.get(b"h")
        assert run(source, "export", tmp_path / name).returncode == 0
    with Cluster(1, options=OPTIONS) as target:
        with_old_format(target)
        refused = run(target, "import", tmp_path / name)
        assert refused.returncode != 0
        assert "dynafast upgrade" in refused.stderr
        with target.client() as client:
            client.put(RESERVED_PREFIX + b"plain", b"v")
            client.atomic.put(RESERVED_PREFIX + b"other", b"v")
            blocked = run(target, "upgrade")
            assert (blocked.returncode, "plain'" in blocked.stdout, "other' (atomic)" in blocked.stdout) == (
                4,
                True,
                True,
            )
            client.delete(RESERVED_PREFIX + b"plain")
            client.atomic.delete(RESERVED_PREFIX + b"other")
            assert (client.upgrade(), client.upgrade()) == (True, False)
        assert run(target, "import", tmp_path / name).returncode == 0
        with connect(target, 0) as zero, connect(target, 7) as seven:
            assert (zero.hgetall("h"), zero.smembers("s"), zero.get("far")) == ({b"a": b"1"}, {b"m"}, b"1")
            assert (seven.zscore("h", "m"), seven.lrange("l", 0, -1), seven.get("s")) == (0.1, [b"a", b"b"], b"text")
            assert all(800 < left <= 1000 for left in (zero.ttl("h"), seven.ttl("s")))


def test_items_are_refused_until_the_switch() -> None:
    with Cluster(1) as cluster:
        with_old_format(cluster)
        with cluster.client() as client:
            maps = client.sorted_map(b"cart"), client.atomic.sorted_map(b"cart")
            for items in maps:
                with pytest.raises(BadRequestError, match="dynafast upgrade"):
                    items[b"milk"] = b"1"
                with pytest.raises(BadRequestError, match="dynafast upgrade"):
                    items.page()
            assert not any(page for page, _ in client.pages(atomic=True))
            assert client.upgrade()
            for items in maps:
                items[b"milk"] = b"1"
                assert list(items) == [b"milk"]
