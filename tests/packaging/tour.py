"""Uses each dependency of dynafast once, as a user would. It imports no package for tests.

Its arguments are an empty directory and a place for backups. It needs redis-server.
"""

import asyncio
import base64
import os
import socket
import ssl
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
from dynafast.access import Level
from dynafast.address import parse_address
from dynafast.cli.main import Exit, cli, main
from dynafast.testing import Cluster

_SCRIPT = ["EVAL", "return 6 * 7", "1", "k"]


def tour(folder: Path, backups: str) -> None:
    for command in cli.list_commands(None):
        assert main(["help", command]) == 0
    assert main(["get"]) == main(["serve", "--no-such-flag"]) == Exit.USAGE
    with Cluster(1, partitions=8, keys=True, options=("--resp", "127.0.0.1:0")) as cluster:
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
        _run_script(node.resp, ca, token)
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


def _run_script(address: str | None, ca: str, token: str) -> None:
    assert address is not None
    host, port = parse_address(address)
    context = ssl.create_default_context(cafile=ca)
    connection = context.wrap_socket(socket.create_connection((host, port), 60), server_hostname=host)
    with connection, connection.makefile("rwb") as stream:
        for words, expected in ((["AUTH", token], b"+OK"), (["SELECT", "1"], b"+OK"), (_SCRIPT, b":42")):
            parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            stream.write(f"*{len(words)}\r\n{parts}".encode())
            stream.flush()
            assert (reply := stream.readline().strip()) == expected, reply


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
