"""A token goes only to a node, and into no message."""

import contextlib
import socket
import ssl
import threading
from pathlib import Path

import anyio
import pytest

from dynafast import AsyncClient, Client, DynafastError
from dynafast.cli.main import main
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, NODE_CERTIFICATE, NODE_KEY, WITHDRAWN, Authority
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority.create(tmp_path / "ca")


def offer(authority: Authority, certs: Path, kind: str) -> tuple[bool, str]:
    """Let a client call a server with a certificate. Return whether that got the token, and the client's error."""
    token, heard = authority.token("app", Level.ADMIN), []
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certs / NODE_CERTIFICATE, certs / NODE_KEY)

    def serve() -> None:
        with contextlib.suppress(OSError):  # the listener is closed
            while True:
                accepted, _ = listener.accept()
                with contextlib.suppress(OSError), context.wrap_socket(accepted, server_side=True) as connection:
                    heard.append(connection.recv(8192))

    async def call() -> None:
        async with AsyncClient(address, **options) as client:
            await client.get(b"k")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        address = f"tls://127.0.0.1:{listener.getsockname()[1]}"
        options = {"ca": authority.folder / AUTHORITY, "token": token, "timeout": 5}
        with Client(address, **options) as client, pytest.raises(DynafastError) as error:
            client.get(b"k") if kind == "blocking" else anyio.run(call, backend=kind)
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(10)
    return token.encode() in b"".join(heard), str(error.value)


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_only_a_node_gets_the_token(authority: Authority, kind: str) -> None:
    node, gone, web = authority.node("n1"), authority.node("gone"), authority.node("web", serves_web=True)
    authority.withdraw("gone")
    assert offer(authority, node, kind)[0]
    for certs, why in ((web, "for a web server"), (gone, "revoked")):
        given, error = offer(authority, certs, kind)
        assert not given
        assert why in error


def test_the_revocation_list_is_optional_but_must_be_whole(authority: Authority) -> None:
    node, path = authority.node("n1"), authority.folder / WITHDRAWN
    path.write_text(path.read_text()[:20])
    given, error = offer(authority, node, "blocking")
    assert not given
    assert "incomplete" in error
    path.unlink()
    assert offer(authority, node, "blocking")[0]


@pytest.mark.parametrize(
    "line",
    [
        "get k --at tls://app:TOKEN@127.0.0.1:1",
        "get k --at tls://127.0.0.1:1 --ca TOKEN",
        "get k --at tls://127.0.0.1:1 --ca CA/authority.crt --token @TOKEN",
        "get k --at 127.0.0.1:1 TOKEN",
        "get k --at 127.0.0.1:1 --json --timeout TOKEN",
        "get k --json --at TOKEN",
        "certs token TOKEN --may read --from CA",
        "TOKEN",
    ],
)
def test_no_command_repeats_a_misplaced_token(authority: Authority, line: str, capsys: pytest.CaptureFixture) -> None:
    token = authority.token("app", Level.READ)
    assert main(line.replace("CA", str(authority.folder)).replace("TOKEN", token).split()) == 2
    said = "".join(capsys.readouterr())
    assert ("perhaps with a password" if "TOKEN@" in line else "[token]") in said
    assert not any(part[:20] in said for part in token.split("."))


def test_no_redis_error_repeats_a_token(authority: Authority) -> None:
    token = authority.token("app", Level.READ).encode()
    pipe = RedisPipe(Cluster(1, replicas=1, r=1, w=1).members[0])
    for start in ([], [b"HELLO", b"3"], [b"CLIENT"], [b"CLIENT", b"SETINFO"]):
        assert "'[token]'" in pipe.ask(*start, token, b"x")


def test_a_token_can_be_revoked_by_its_text(authority: Authority) -> None:
    token, _ = authority.token("app", Level.READ), authority.token("app", Level.READ)
    assert main(["certs", "revoke", token, "--from", str(authority.folder)]) == 0
    assert [row["withdrawn"] for row in authority.issued()] == [True, False]
