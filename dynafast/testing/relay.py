"""The process that carries the connections of a test cluster, and holds up their bytes as `network` tells it.

It runs as a script, with the standard library alone. A thread of the test would not do: a busy test would starve it,
and the nodes would suspect each other.

A *place* is where a node runs, or a client beside it. A node connects to the first port that this process prints, sends
the line ``PLACE HOST PORT``, and gets one byte once it is connected. A client sends ``PLACE HOST PORT route`` instead,
and gets the number of a port that leads to that node. Each line on stdin is a command in JSON, and gets one line in
response. The process ends with its stdin.
"""

import asyncio
import json
import sys
from asyncio import StreamReader, StreamWriter
from contextlib import closing, suppress
from functools import partial
from ipaddress import ip_address
from typing import Any

CHUNK_SIZE = 256 * 1024
CHUNKS_MAX = 1024  # in flight in one direction of a connection
DIAL_S = 5.0  # a connection that cannot be opened for so long is closed


class Relay:
    """The faults of the network, and the connections that they apply to."""

    def __init__(self) -> None:
        self._places: dict[str, str] = {}  # by port
        self._sides: dict[str, int] = {}  # by place; the places that are missing form one more side
        self._regions: dict[str, int] = {}  # likewise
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
        self._places, self._sides = command["places"], command["sides"]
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
                    await self._connect(place, host, port, b"+", reader, writer)
                case [place, host, port, "route"]:
                    if (place, host, port) not in self._routes:
                        connect = partial(self._connect, place, host, port, b"")
                        self._routes[place, host, port] = await self._listen(connect)
                    writer.write(b"%d\n" % self._routes[place, host, port])

    async def _connect(
        self, place: str, host: str, port: str, greeting: bytes, reader: StreamReader, writer: StreamWriter
    ) -> None:
        """Carry one connection until either end closes it."""
        with closing(writer), suppress(OSError):
            if host != "localhost" and not ip_address(host).is_loopback:
                return
            await asyncio.wait_for(self._passable(place, port), DIAL_S)
            await asyncio.sleep(2 * self._delay_between(place, port))
            far_reader, far_writer = await asyncio.open_connection(host, int(port))
            with closing(far_writer):
                writer.write(greeting)
                await asyncio.gather(
                    self._carry(place, port, reader, far_writer), self._carry(place, port, far_reader, writer)
                )

    async def _carry(self, place: str, port: str, reader: StreamReader, writer: StreamWriter) -> None:
        """Carry one direction. As with TCP, what a split holds up arrives afterwards, and so does the end."""
        clock, chunks = asyncio.get_running_loop().time, asyncio.Queue[tuple[float, bytes]](CHUNKS_MAX)

        async def receive() -> None:
            with suppress(OSError):
                while data := await reader.read(CHUNK_SIZE):
                    await self._passable(place, port)
                    self._crossed_bytes += len(data) * self._differ(self._regions, place, port)
                    await chunks.put((clock() + self._delay_between(place, port), data))
            await self._passable(place, port)
            await chunks.put((clock() + self._delay_between(place, port), b""))

        receiving = asyncio.create_task(receive())
        with closing(writer), suppress(OSError):
            while True:
                due, data = await chunks.get()
                if due > clock():
                    await asyncio.sleep(due - clock())
                    await self._passable(place, port)
                if not data:
                    break
                writer.write(data)
                await writer.drain()
        receiving.cancel()

    async def _passable(self, place: str, port: str) -> None:
        while self._differ(self._sides, place, port):
            await self._changed.wait()

    def _delay_between(self, place: str, port: str) -> float:
        return self._delay_s if self._differ(self._regions, place, port) else 0.0

    def _differ(self, groups: dict[str, int], place: str, port: str) -> bool:
        return groups.get(place) != groups.get(self._places.get(port, ""))


if __name__ == "__main__":
    asyncio.run(Relay().run())
