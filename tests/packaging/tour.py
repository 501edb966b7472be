"""Uses each dependency of dynafast once, as a user would. It needs no test packages, so it runs in any environment."""

import asyncio
import base64
import socket
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

import trio

from dynafast import AsyncClient
from dynafast.access import Level
from dynafast.address import parse_address
from dynafast.cli.main import Exit, main
from dynafast.testing import Cluster

_SCRIPT = ["EVAL", "return 6 * 7", "1", "k"]


def tour(folder: Path) -> None:
    assert main(["--help"]) == 0  # imports every command
    assert main(["get"]) == main(["serve", "--no-such-flag"]) == Exit.USAGE
    with Cluster(1, partitions=8, keys=True, options=("--resp", "127.0.0.1:0")) as cluster:
        node = cluster.nodes[0]
        address, ca = f"tls://{node.address}", str(cluster.authority.folder / "authority.crt")
        token = cluster.authority.token("tour", Level.ADMIN)
        (folder / "rows.csv").write_text("id,name\n1,Ann\n")
        for words in (
            ["put", "cart", "milk", "--no-sloppy"],
            ["put", "--atomic", "count", "1"],
            ["get", "--atomic", "count", "--json"],
            ["import", str(folder / "rows.csv"), "--key", "id"],
            ["export", str(folder / "all.dyn")],
            ["delete", "--prefix", "1", "--yes"],
            ["status"],
        ):
            assert main([*words, "--at", address, "--ca", ca, "--token", token]) == 0, words

        async def read() -> bytes | None:
            async with AsyncClient(address, ca=ca, token=token) as client:
                return (await client.get(b"cart")).value

        assert asyncio.run(read()) == trio.run(read) == b"milk"
        _run_script(node.resp, ca, token)
        _browse(address, ca, token)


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
    tour(Path(sys.argv[1]))
