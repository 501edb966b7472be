"""docs/guide/from-redis.md: its commands, settings and programs work as they stand there."""

from pathlib import Path

from tests.cluster.load import free_address
from tests.docs.typist import Typist


def test_the_page_works_as_typed(tmp_path: Path) -> None:
    """The page's one node stands for the redis server too, from which data is copied: its database 0."""
    redis = free_address()
    port = redis.rpartition(":")[2]
    places = {"127.0.0.1:7411": free_address(), "127.0.0.1:6379": redis, "6379": port, "redis.example": "127.0.0.1"}
    with Typist(tmp_path, places) as reader:
        old = {"redis-cli -p 6379 set": lambda: reader.type("redis-cli -p 6379 set old value EX 1000")}
        said = reader.follow("docs/guide/from-redis.md", old)
        assert "milk" in said["redis-cli -p 6379 get cart"]
        assert "Ada" in reader.type("redis-cli -p 6379 -n 1 hget user:7 name")
        assert "value" in reader.type("redis-cli -p 6379 -n 1 get old")
        assert int(reader.type("redis-cli -p 6379 -n 1 ttl old")) > 500
