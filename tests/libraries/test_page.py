"""docs/guide/from-redis.md: its commands, settings and programs work as they stand there."""

from pathlib import Path

from tests.cluster.load import free_address
from tests.docs.typist import Typist
from tests.redis.sources import connect, server


def test_the_page_works_as_typed(tmp_path: Path) -> None:
    redis = free_address()
    port = redis.rpartition(":")[2]
    places = {"127.0.0.1:7411": free_address(), "127.0.0.1:6379": redis, "6379": port}
    with server(tmp_path) as url, Typist(tmp_path, {"redis://redis.example:6379": url, **places}) as reader:
        connect(url, 1).set("old", "value", ex=1000)
        said = reader.follow("docs/guide/from-redis.md", {})
        assert "milk" in said["redis-cli -p 6379 get cart"]
        assert "Ada" in reader.type("redis-cli -p 6379 hget user:7 name")
        assert "value" in reader.type("redis-cli -p 6379 -n 1 get old")
        assert int(reader.type("redis-cli -p 6379 -n 1 ttl old")) > 500
