"""Uses each dependency of dynafast once, as a user would. It imports no package for tests.

The cluster has several nodes, so that their messages pass through the dependencies too.
Its arguments are an empty directory and a place for backups. It needs redis-server.
"""

import asyncio
import base64
import os
import socket
import subprocess
import sys
import urllib.request
import uuid
from collections.abc import Callable
from pathlib import Path

import botocore.config
import botocore.session
import redis
import trio
import uvloop

from dynafast import AsyncClient, tracing
from dynafast.cli.main import WITH_NODES, Exit, cli, main
from dynafast.protocol.access import Level
from dynafast.system.node_python import runs_nodes
from dynafast.testing import Cluster, Node


def tour(folder: Path, backups: str) -> None:
    for command in cli.list_commands(None):
        assert main(["help", command]) == (Exit.USAGE if command in WITH_NODES and not runs_nodes() else 0)
    assert main(["get"]) == main(["status", "--no-such-flag"]) == Exit.USAGE
    with Cluster(3, partitions=8, keys=True, options=("--resp", "127.0.0.1:0")) as cluster:
        node = cluster.nodes[0]
        address, ca = f"tls://{node.address}", str(cluster.authority.folder / "authority.crt")
        token = cluster.authority.token("tour", Level.ADMIN)

        def command(*words: object) -> None:
            assert main([*map(str, words), "--at", address, "--ca", ca, "--token", token]) == 0, words

        _use_gateway(cluster)
        _import_redis(folder, command)
        (folder / "rows.csv").write_text("id,name\n1,Ann\n")
        for words in (
            ["put", "cart", "milk", "--no-sloppy"],
            ["put", "--atomic", "count", "1"],
            ["get", "--atomic", "count", "--json"],
            ["import", str(folder / "rows.csv"), "--key", "id"],
            ["export", str(folder / "all.dyn")],
            ["delete", "--prefix", "1", "--yes"],
            ["backup", backups],
            ["restore", backups, "--overwrite"],
            ["status"],
            ["usage"],
        ):
            command(*words)

        tracing.instrument(keys=True)

        async def read() -> bytes | None:
            async with AsyncClient(address, ca=ca, token=token) as client:
                return (await client.get(b"cart")).value

        assert asyncio.run(read()) == uvloop.run(read()) == trio.run(read) == b"milk"
        with cluster.client() as client:
            view = client.typed("tour/", dict[str, set[uuid.UUID]])
            view.put("ids", ids := {"ada": {uuid.uuid4()}})
            assert view.get("ids").value == ids
        _run_script(_redis_client(node, ca, token))
        _publish(cluster, ca, token)
        _browse(address, ca, token)


def _use_gateway(cluster: Cluster) -> None:
    """Its index has a key of three attributes, which botocore's model of the API must allow."""
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    config = botocore.config.Config(proxies={})
    db = botocore.session.get_session().create_client("dynamodb", config=config, **cluster.dynamodb().boto3_options)
    kinds = {"id": "HASH", "shop": "HASH", "placed": "RANGE"}
    schema = [{"AttributeName": name, "KeyType": kind} for name, kind in kinds.items()]
    db.create_table(
        TableName="orders",
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in kinds],
        KeySchema=schema[:1],
        GlobalSecondaryIndexes=[{"IndexName": "all", "KeySchema": schema, "Projection": {"ProjectionType": "ALL"}}],
    )
    item = {name: {"S": "x"} for name in kinds}
    db.put_item(TableName="orders", Item=item, ConditionExpression="attribute_not_exists(id)")
    assert db.execute_statement(Statement="SELECT * FROM orders WHERE id = 'x'")["Items"] == [item]


def _import_redis(folder: Path, command: Callable[..., None]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    words = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", str(folder)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout is not None
            assert any("ready to accept" in line.lower() for line in server.stdout), "redis-server did not start"
            with redis.Redis("127.0.0.1", port) as source:
                source.set("visits", 7, ex=600)
                source.hset("user", "name", "Ann")
            command("import", f"redis://127.0.0.1:{port}")
            command("get", "--atomic", "visits")
        finally:
            server.kill()


def _redis_client(node: Node, ca: str, token: str) -> redis.Redis:
    return redis.Redis.from_url(f"rediss://tour:{token}@{node.resp}/1", ssl_ca_certs=ca, socket_timeout=60)


def _run_script(client: redis.Redis) -> None:
    with client:
        assert client.eval("return 6 * 7", 1, "k") == 42


def _publish(cluster: Cluster, ca: str, token: str) -> None:
    """A node must free what it has sent to its peers. Nobody stores these messages, which have 100 MB."""
    sender, receiver = (_redis_client(node, ca, token) for node in cluster.nodes[:2])
    with sender, receiver, receiver.pubsub() as subscription:
        subscription.subscribe("news")
        assert subscription.get_message(timeout=60)
        before = _resident_kb(cluster.nodes[0])
        for _ in range(400):
            sender.publish("news", os.urandom(250_000))
            assert subscription.get_message(timeout=60)
        grown = _resident_kb(cluster.nodes[0]) - before
    assert grown < 50_000, f"the node has grown by {grown} kB"


def _resident_kb(node: Node) -> int:
    return int(Path(f"/proc/{node.pid}/status").read_text().partition("RssAnon:")[2].split()[0])


def _browse(address: str, ca: str, token: str) -> None:
    command = [sys.executable, "-m", "dynafast", "web", "--at", address, "--ca", ca, "--listen", "127.0.0.1:0"]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.addheaders = [("Authorization", "Basic " + base64.b64encode(f":{token}".encode()).decode())]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as web:
        try:
            assert web.stdout is not None
            page = web.stdout.readline().split()[1]
            for path, part in (("/page/page.js", b"import"), ("/keys/cart", b"milk"), ("/metrics", b"dynafast_up")):
                with opener.open(page + path, timeout=60) as response:
                    assert part in response.read(), path
        finally:
            web.terminate()
    assert web.returncode == 0


if __name__ == "__main__":
    tour(Path(sys.argv[1]), sys.argv[2])
