"""No response is lost when a connection ends, and HTTPS survives a failed reload of its certificate."""

import asyncio
import re
import shutil
import signal
import socket
import ssl
import time
from functools import partial

import pytest
import uvloop

from dynafast._ext.dynamodb import connections
from dynafast.dynamodb.serving.gateway import wait_until_empty
from dynafast.http.listener import Listener
from dynafast.protocol.address import Address
from dynafast.security.authority import AUTHORITY, NODE_CERTIFICATE, NODE_DAYS, NODE_KEY, Authority
from tests.dynamodb.gateway import echo, post

LARGE = bytes(2**24)  # more than the kernel buffers
with_and_without_tls = pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])


def slow_echo(request):
    yield lambda done: asyncio.get_running_loop().call_later(0.02, done, None, None)
    return (yield from echo(request))


class Site:
    """Serves `slow_echo` to a client that runs in a thread."""

    def __init__(self, authority):
        self.authority, self.certs = authority, authority.node("web", serves_web=True)
        self.connections = set()

    def serve(self, client, *, tls=False, run=uvloop.run):
        async def main():
            self.loop = asyncio.get_running_loop()
            protocol = partial(connections.HttpConnection, slow_echo, self.connections)
            async with await self.loop.create_server(protocol, sock=listener.socket, ssl=listener.tls()):
                result = await asyncio.to_thread(client)
                await wait_until_empty(self.connections, 20)
                assert not self.connections
                return result

        with Listener(Address("127.0.0.1", 0), ca=None, certs=self.certs if tls else None, trusted=False) as listener:
            self.listener, self.address, self.tls = listener, listener.address, tls
            return run(main())

    def connect(self):
        link = socket.create_connection(self.address, timeout=20)
        if not self.tls:
            return link
        context = ssl.create_default_context(cafile=self.authority.folder / AUTHORITY)
        return context.wrap_socket(link, server_hostname=self.address.host)


@pytest.fixture
def site(tmp_path):
    handler = signal.getsignal(signal.SIGHUP)
    yield Site(Authority.create(tmp_path / "ca"))
    signal.signal(signal.SIGHUP, handler)


def read_all(link):
    with link.makefile("rb") as file:
        return file.read()


@pytest.mark.parametrize("count", [0, 1, 3])
@pytest.mark.parametrize("rest", [b"", b"POST / HT"])
def test_a_client_that_has_closed_its_sending_side_gets_its_responses(site, count, rest):
    def client():
        with site.connect() as link:
            link.sendall(post("/a", b"") * count + rest)
            link.shutdown(socket.SHUT_WR)
            return read_all(link)

    assert re.findall(rb"<.*?>", site.serve(client)) == [b"</a >"] * count


@with_and_without_tls
@pytest.mark.parametrize(
    ("line", "response"), [("Connection: close\r\n", b"</early >"), ("no header\r\n", b"Invalid HTTP request")]
)
def test_a_last_response_reaches_a_client_that_is_still_sending(site, tls, line, response):
    def client():
        with site.connect() as link:
            link.sendall(post("/early", LARGE, line))
            return read_all(link)

    assert site.serve(client, tls=tls).endswith(response)


@with_and_without_tls
@pytest.mark.parametrize("line", ["", "Connection: close\r\n"])
@pytest.mark.alone
def test_a_shutdown_waits_for_a_slow_reader_but_not_for_an_idle_one(site, monkeypatch, tls, line):
    monkeypatch.setattr(connections, "CLOSING_S", 0.1)

    def client():
        link = site.connect()
        link.sendall(post("/a", LARGE, line))
        link.recv(1)
        (connection,) = site.connections
        site.loop.call_soon_threadsafe(connection.shutdown)
        time.sleep(0.3)
        return link, read_all(link)

    link, received = site.serve(client, tls=tls)
    link.close()
    assert received.count(0) == len(LARGE)


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])
def test_a_failed_reload_keeps_the_old_certificate(site, capsys, run):
    renewed = site.authority.node("renewed", serves_web=True, days=20)

    def served_after_reload():
        signal.getsignal(signal.SIGHUP)()
        with site.connect() as link:
            return link.getpeercert()["serialNumber"], round(site.listener.expires_in_s() / 86_400)

    def client():
        old = served_after_reload()
        shutil.copy(renewed / NODE_CERTIFICATE, site.certs)
        assert served_after_reload() == old
        shutil.copy(renewed / NODE_KEY, site.certs)
        new = served_after_reload()
        (site.certs / NODE_KEY).unlink()
        assert served_after_reload() == new != old
        assert (old[1], new[1]) == (NODE_DAYS, 20)

    site.serve(client, tls=True, run=run)
    assert capsys.readouterr().err.count("The old ones stay in use") == 2
