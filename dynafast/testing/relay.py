"""The process that carries the connections of a test cluster, and holds up their bytes as `network` tells it.

It runs as a script, with the standard library alone. A thread of the test would not do: a busy test would starve it,
and the nodes would suspect each other.

A *place* is where a node runs, or a client beside it. A node connects to the first port that this process prints, sends
the line ``PLACE HOST PORT``, and gets one byte once it is connected. A client sends ``PLACE HOST PORT route`` instead,
and gets the number of a port that leads to that node. Each line on stdin is a command in JSON, and gets one line in
response. The process ends with its stdin.

``PLACE HOST PORT front`` asks for a *front*: a port that stands for one of the node at that place. A node advertises
its front, so that every client passes through this process. Peers and routes that name a front get the port behind it.
"""

import asyncio
import json
import sys
from asyncio import StreamReader, StreamWriter
from contextlib import closing, suppress
from functools import partial
from ipaddress import ip_address
from typing import Any, NamedTuple

CHUNK_SIZE = 256 * 1024
CHUNKS_MAX = 1024  # in flight in one direction of a connection
DIAL_S = 5.0  # a connection that cannot be opened for so long is closed

# Splits and delays do not apply to these places. The clients of fronts are at the first. No cut applies to the other.
ANYWHERE = "anywhere"
CONTROL = "control"


class Way(NamedTuple):
    """Where a connection comes from, and the port of the node that it leads to."""

    place: str
    port: str
    is_client: bool


class Relay:
    """The faults of the network, and the connections that they apply to."""

    def __init__(self) -> None:
        self._places: dict[str, str] = {}  # by port
        self._sides: dict[str, int] = {}  # by place; the places that are missing form one more side
        self._regions: dict[str, int] = {}  # likewise
        self._hidden: list[str] = []  # the places that no client reaches
        self._behind: dict[str, str] = {}  # the port behind each front
        self._fronted: dict[str, str] = {}  # the place of each port that has a front
        self._delay_s = 0.0
        self._crossed_bytes = 0  # between regions
        self._changed = asyncio.Event()
        self._routes: dict[tuple[str, str, str], int] = {}
        self._servers: list[asyncio.Server] = []

    async def run(self) -> None:
        """Serve until stdin ends."""
        print(await self._listen(self._accept), flush=True)  # noqa: T201 - that is the protocol
        while line := await asyncio.to_thread(sys.stdin.readline):
            print(self._obey(json.loads(line)), flush=True)  # noqa: T201

    def _obey(self, command: dict[str, Any]) -> int:
        if "count" in command:
            return self._crossed_bytes
        self._places = {self._behind.get(port, port): place for port, place in command["places"].items()}
        self._sides = command["sides"]
        self._hidden = command["hidden"]
        self._regions, self._delay_s = command["regions"], command["delay_s"]
        self._changed.set()
        self._changed = asyncio.Event()
        return 0

    async def _listen(self, accept: Any) -> int:
        self._servers.append(server := await asyncio.start_server(accept, "127.0.0.1", 0))
        return int(server.sockets[0].getsockname()[1])

    async def _accept(self, reader: StreamReader, writer: StreamWriter) -> None:
        with closing(writer), suppress(OSError, ValueError):
            match (await reader.readline()).decode().split():
                case [place, host, port]:
                    await self._connect(Way(place, self._behind.get(port, port), is_client=False), host, reader, writer)
                case [place, host, port, "route"]:
                    writer.write(b"%d\n" % await self._route(place, host, self._behind.get(port, port)))
                case [place, host, port, "front"]:
                    front = await self._route(ANYWHERE, host, port)
                    self._behind[str(front)] = port
                    self._fronted[port] = place
                    writer.write(b"%d\n" % front)

    async def _route(self, place: str, host: str, port: str) -> int:
        """Return the port through which clients at a place reach an address."""
        if (place, host, port) not in self._routes:
            way = Way(place, port, is_client=place != CONTROL)
            self._routes[place, host, port] = await self._listen(partial(self._connect, way, host, greets=False))
        return self._routes[place, host, port]

    async def _connect(
        self, way: Way, host: str, reader: StreamReader, writer: StreamWriter, *, greets: bool = True
    ) -> None:
        """Carry one connection until either end closes it."""
        with closing(writer), suppress(OSError):
            if host != "localhost" and not ip_address(host).is_loopback:
                return
            await asyncio.wait_for(self._passable(way), DIAL_S)
            await asyncio.sleep(2 * self._delay_of(way))
            far_reader, far_writer = await asyncio.open_connection(host, int(way.port))
            with closing(far_writer):
                if greets:
                    writer.write(b"+")
                await asyncio.gather(self._carry(way, reader, far_writer), self._carry(way, far_reader, writer))

    async def _carry(self, way: Way, reader: StreamReader, writer: StreamWriter) -> None:
        """Carry one direction. As with TCP, what a split holds up arrives afterwards, and so does the end."""
        clock, chunks = asyncio.get_running_loop().time, asyncio.Queue[tuple[float, bytes]](CHUNKS_MAX)

        async def receive() -> None:
            with suppress(OSError):
                while data := await reader.read(CHUNK_SIZE):
                    await self._passable(way)
                    self._crossed_bytes += len(data) * self._differ(self._regions, way)
                    await chunks.put((clock() + self._delay_of(way), data))
            await self._passable(way)
            await chunks.put((clock() + self._delay_of(way), b""))

        receiving = asyncio.create_task(receive())
        with closing(writer), suppress(OSError):
            while True:
                due, data = await chunks.get()
                if due > clock():
                    await asyncio.sleep(due - clock())
                    await self._passable(way)
                if not data:
                    break
                writer.write(data)
                await writer.drain()
        receiving.cancel()

    async def _passable(self, way: Way) -> None:
        while self._differ(self._sides, way) or (way.is_client and self._fronted.get(way.port) in self._hidden):
            await self._changed.wait()

    def _delay_of(self, way: Way) -> float:
        return self._delay_s if self._differ(self._regions, way) else 0.0

    def _differ(self, groups: dict[str, int], way: Way) -> bool:
        if way.place in (ANYWHERE, CONTROL):
            return False
        return groups.get(way.place) != groups.get(self._places.get(way.port, ""))


if __name__ == "__main__":
    asyncio.run(Relay().run())
