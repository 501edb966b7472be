"""Dialling outlasts a slow or dead name server, and says why it fails."""

import socket
import threading

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from dynafast.net import names
from dynafast.net.connect import connect
from dynafast.net.names import Names
from dynafast.protocol.address import Address


class NameServer:
    """Resolves `node.test` to `result`, or raises that, once `responds` is set."""

    def __init__(self):
        self.result = "127.0.0.1"
        self.responds = threading.Event()
        self.responds.set()
        self.queries = 0
        self._numeric = socket.getaddrinfo

    def getaddrinfo(self, host, *args, **options):
        if host == "node.test":
            self.queries += 1
            self.responds.wait(60)
            if isinstance(self.result, OSError):
                raise self.result
            host = self.result
        return self._numeric(host, *args, **options)


@pytest.fixture
def server(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    yield server
    server.responds.set()


def test_a_lookup_may_take_longer_than_connecting(server):
    clock = MockClock()

    async def respond_late():
        await wait_all_tasks_blocked()
        clock.jump(5)
        await wait_all_tasks_blocked()
        server.responds.set()

    async def main(port):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(respond_late)
            stream, _ = await connect(Address("node.test", port), None, Names(), 2)
        async with stream:
            assert stream.socket.getpeername() == ("127.0.0.1", port)

    server.responds.clear()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        trio.run(main, listener.getsockname()[1], clock=clock)


def test_the_last_address_is_used_until_the_name_server_gives_another_or_denies_the_name(server, monkeypatch):
    async def main():
        known = Names()
        assert await known.resolve("node.test") == ["127.0.0.1"]
        server.responds.clear()
        monkeypatch.setattr(names, "REFRESH_S", 0)
        for _ in range(3):
            assert await known.resolve("node.test") == ["127.0.0.1"]
        monkeypatch.setattr(names, "REFRESH_S", 60)
        server.result = "127.0.0.2"
        server.responds.set()
        assert await known.resolve("node.test") == ["127.0.0.2"]
        assert server.queries == 2
        server.result = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        assert await known.resolve("node.test") == ["127.0.0.2"]
        server.result = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        with pytest.raises(OSError, match=r"cannot resolve node\.test: .*not known"):
            await known.resolve("node.test")

    trio.run(main)


def test_a_failed_dial_names_the_address_and_the_cause():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(OSError, match=r"cannot connect to 127\.0\.0\.1:\d+: Connection refused"):
            trio.run(connect, Address(*closed.getsockname()), None, Names(), 60)
