"""Runs the Lua scripts of redis clients in a process beside the node, one after the other.

The first script starts the process, and the system ends it if a script takes too long. May not: know what scripts do.
"""

import signal
from collections import deque
from collections.abc import Callable
from importlib.util import find_spec
from subprocess import PIPE
from typing import Any

import trio

from dynafast._ext.codec import dumps, loads
from dynafast.children import python_command
from dynafast.core.redis.steps import Run
from dynafast.errors import BadRequestError, OverloadedError, RefusedError, RequestError
from dynafast.scripts import LIMIT_S, OUT_OF_MEMORY

WAITING_MAX = 1000
WAITING_BYTES_MAX = 64 * 1024 * 1024
START_S = 10.0  # time for the process to start and to get its CPU time, on a busy machine
RETRY_AFTER_MS = 100

Done = Callable[[list[Any] | RequestError], None]


class Scripts:
    """The scripts of one node. See `dynafast.core.redis.service.ScriptRunner`.

    Args:
        turn: tells the core the time.
        pump: sends what the core has produced.
        hurry: told whether scripts are under way, so that the loop does not keep them waiting.
    """

    def __init__(self, turn: Callable[[], None], pump: Callable[[], None], hurry: Callable[[bool], None]) -> None:
        self._turn = turn
        self._pump = pump
        self._hurry = hurry
        self._waiting: deque[tuple[bytes, Done]] = deque()
        self._waiting_bytes = 0
        self._wake = trio.Event()
        self._process: trio.Process | None = None
        self._installed = find_spec("lupa") is not None

    def run(self, script: Run, now: int, done: Done) -> None:
        """See `dynafast.core.redis.service.ScriptRunner`."""
        if not self._installed:
            raise BadRequestError("scripts need the package lupa at the node: pip install lupa")
        if len(self._waiting) >= WAITING_MAX or self._waiting_bytes > WAITING_BYTES_MAX:
            raise OverloadedError("too many scripts are queued at this node", {"retry_after_ms": RETRY_AFTER_MS})
        request = dumps([*script, now])
        self._waiting.append((request, done))
        self._waiting_bytes += len(request)
        self._hurry(True)
        self._wake.set()

    async def serve(self) -> None:
        """Run the scripts that come."""
        try:
            while True:
                await self._wake.wait()
                self._wake = trio.Event()
                while self._waiting:
                    request, done = self._waiting.popleft()
                    self._waiting_bytes -= len(request)
                    response = await self._ask(request)
                    self._turn()
                    done(response)
                    self._pump()
                self._hurry(False)
        finally:
            await self._end()

    async def _ask(self, request: bytes) -> list[Any] | RequestError:
        try:
            with trio.fail_after(START_S + LIMIT_S):
                if self._process is None:
                    self._process = await trio.lowlevel.open_process(
                        python_command("dynafast.scripts"), stdin=PIPE, stdout=PIPE
                    )
                assert self._process.stdin is not None
                await self._process.stdin.send_all(len(request).to_bytes(4, "big") + request)
                response = loads(await self._receive(int.from_bytes(await self._receive(4), "big")))
                assert isinstance(response, list)
                return response
        except (trio.TooSlowError, trio.BrokenResourceError) as error:
            status = await self._end()
            if isinstance(error, trio.TooSlowError) or status == -signal.SIGPROF:
                return BadRequestError(f"the script took more than {LIMIT_S:g} s and was stopped: nothing was done")
            if status == -signal.SIGABRT:
                return BadRequestError(OUT_OF_MEMORY)
            return BadRequestError(f"the script process exited with status {status}: nothing was done")
        except OSError as error:
            await self._end()
            return RefusedError(f"this node cannot run scripts now: {error.strerror or error}", code="overloaded")

    async def _receive(self, size: int) -> bytes:
        assert self._process is not None
        assert self._process.stdout is not None
        data = bytearray()
        while len(data) < size:
            more = await self._process.stdout.receive_some(size - len(data))
            if not more:
                raise trio.BrokenResourceError
            data += more
        return bytes(data)

    async def _end(self) -> int | None:
        """End the process, if there is one, and return its exit status."""
        process, self._process = self._process, None
        if process is None:
            return None
        process.kill()
        with trio.CancelScope(shield=True):  # takes no time, now that it is killed
            await process.wait()
        return process.returncode
