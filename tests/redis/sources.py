"""Runs and fills a redis-server to import from."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import redis

from dynafast.copies.redis.server import Server
from tests.cluster.load import free_address


@contextlib.contextmanager
def serving(command: list[str], port: int) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("ready to accept" in line.lower() for line in process.stdout), f"no server on port {port}"
            yield
        finally:
            process.kill()


def free_port() -> int:
    return int(free_address().rpartition(":")[2])


@contextlib.contextmanager
def server(directory: Path, *options: str) -> Iterator[str]:
    """Run redis-server, and yield its URL."""
    port = free_port()
    where = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory), "--save", ""]
    with serving(["redis-server", *where, *options], port):
        yield f"redis://127.0.0.1:{port}"


def connect(url: str, database: int = 0) -> redis.Redis:
    return redis.Redis.from_url(f"{url}/{database}", protocol=2, socket_timeout=60)


def fill(database: redis.Redis) -> None:
    database.mset({"text": "milk", b"\xff\x00\r\n": b"\x00\xfe", "empty": "", "number": 41})
    database.set("session", "x", ex=1000)
    database.set("distant", "x", pxat=2**62)
    database.hset("hash", mapping={"name": "Ada", b"\xff": b"", "": 1})
    database.sadd("set", "a", 1, b"\xff")
    database.rpush("list", *range(1022), "twice", "twice")
    database.zadd("zset", {"b": 1, "a": 1, "low": "-inf", "high": "inf", "exact": 0.1 + 0.2, "tiny": 5e-324})
    database.expire("zset", 1000)


def replace_reply(monkeypatch, name: str, reply: object) -> None:
    real = Server.pipeline

    def pipeline(server, commands, *limit):
        replies = real(server, commands, *limit)
        return [reply if command[0] == name else one for command, one in zip(commands, replies, strict=True)]

    monkeypatch.setattr(Server, "pipeline", pipeline)
