"""Runs a test on each event loop that the asynchronous client supports."""

from collections.abc import Awaitable, Callable
from typing import Any

import anyio
import pytest

both_backends = pytest.mark.parametrize("backend", ["trio", "asyncio"])
all_loops = pytest.mark.parametrize("backend", ["trio", "asyncio", "uvloop"])


def run(backend: str, main: Callable[[], Awaitable[Any]]) -> None:
    """Run *main*, bounded in time."""

    async def bounded() -> None:
        with anyio.fail_after(60):
            await main()

    if backend == "uvloop":
        anyio.run(bounded, backend_options={"use_uvloop": True})
    else:
        anyio.run(bounded, backend=backend)
