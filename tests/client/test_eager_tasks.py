"""The asynchronous client in an event loop that starts each task at once."""

import asyncio

import pytest

from dynafast import AsyncClient
from tests.client.server import Server


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1"])
def test_the_client_connects(host):
    async def main(address):
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with AsyncClient(address, timeout=30) as client:
            await asyncio.gather(client.put("a", "1"), client.put("b", "2"))
            assert (await client.get("b")).value == b"2"

    with Server() as server:
        asyncio.run(main(server.addresses[0].replace("127.0.0.1", host)))
