"""The requests of ``python -m bench sla``: gets and puts through the Python client and the gateway."""

import random

import trio

from bench.dynamodb.load import RESPONSE_S, Connection, Request, definition, request, send_all
from dynafast import AsyncClient
from dynafast.errors import DynafastError
from dynafast.protocol.address import parse_address
from dynafast.testing import LoadResult

ITEMS = 500  # in the gateway's table
LIMIT_MS = 300.0
KEYS = 2000
WARMUP_S = 2.0  # not counted: the client connects to the nodes, and reads the ring


def failures(result: LoadResult) -> dict[str, object]:
    """Return the number of failed requests, and a line for each kind of failure."""
    lines = [f"{name}: {result.first_errors.get(name, 'at the end of the load')}" for name in result.errors]
    return {"failed": result.failed, "failures": lines}


async def fill(client: AsyncClient, rng: random.Random) -> None:
    """Write the keys of `get_or_put`."""
    async with trio.open_nursery() as nursery:
        for number in range(KEYS):
            nursery.start_soon(_put, client, _key(number), rng.randbytes(100))
            if number % 50 == 0:
                await trio.sleep(0.02)


async def get_or_put(client: AsyncClient, rng: random.Random, number: int) -> None:
    """Write a random key if *number* is odd, and otherwise read and check one."""
    key = _key(rng.randrange(KEYS))
    if number % 2:
        await _put(client, key, rng.randbytes(100))
    else:
        await _get(client, key)


async def _put(client: AsyncClient, key: bytes, noise: bytes) -> None:
    await client.put(key, key + noise, overwrite=True)


async def _get(client: AsyncClient, key: bytes) -> None:
    found = await client.get(key)
    if not found.value or not found.value.startswith(key):
        raise DynafastError(f"{key!r} was answered with {found.value!r}")


def _key(number: int) -> bytes:
    return b"key-%06d;" % number


class GatewayLoad:
    """Creates and fills a table, and then sends GetItem and PutItem over as many connections as the rate needs."""

    def __init__(self, address: str) -> None:
        self._port = parse_address(address).port
        self._idle: list[Connection] = []
        send_all(self._port, iter([request("CreateTable", definition("carts"), "TableDescription")]))
        send_all(self._port, (_item_request(number, "") for number in range(ITEMS)))

    async def get_or_put(self, rng: random.Random, number: int) -> None:
        """Do as the function of this name does."""
        connection = self._idle.pop() if self._idle else Connection(self._port)
        try:
            socket = connection.send(
                _item_request(rng.randrange(ITEMS), rng.randbytes(50).hex() if number % 2 else None)
            )
            with trio.fail_after(RESPONSE_S):
                await trio.lowlevel.wait_readable(socket)
                while not connection.receive():
                    await trio.lowlevel.wait_readable(socket)
        except BaseException:
            connection.close()
            raise
        self._idle.append(connection)

    def close(self) -> None:
        """Close all connections."""
        for connection in self._idle:
            connection.close()


def _item_request(number: int, value: str | None) -> Request:
    """Return a PutItem of *value*, or a GetItem if there is none."""
    name = _key(number).decode()
    key = {"pk": {"S": name}, "sk": {"N": "0"}}
    if value is None:
        return request("GetItem", {"TableName": "carts", "Key": key}, name)
    return request("PutItem", {"TableName": "carts", "Item": key | {"value": {"S": value}}}, "{}")
