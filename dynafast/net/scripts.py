"""Runs the Lua scripts of redis clients in a process beside the node, one after the other.

The waiting scripts go there as one batch and come back together, so their writes share a sync. The first script starts
the process, and the system ends it if a script takes too long. May not: know what scripts do.
"""

import fcntl
import signal
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from importlib.util import find_spec
from subprocess import PIPE
from typing import Any, NamedTuple

import trio

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.steps import Run
from dynafast.errors import BadRequestError, OverloadedError, RefusedError, RequestError
from dynafast.net.threads import open_process
from dynafast.scripts import LIMIT_S, OUT_OF_MEMORY
from dynafast.system.children import python_command

WAITING_MAX = 1000
WAITING_BYTES_MAX = 64 * 1024 * 1024
BATCH_SIZE = 256 * 1024  # bytes of the requests in a batch, unless it has only one
START_S = 10.0  # time for the process to start and to get its CPU time, on a busy machine
RETRY_AFTER_MS = 100

Done = Callable[[list[Any] | RequestError], None]


class _Waiting(NamedTuple):
    request: bytes
    done: Done


def _widen_pipes(process: trio.Process) -> None:
    """Let a whole batch cross each pipe at once, if the system allows that."""
    if sys.platform == "linux":
        for pipe in (process.stdin, process.stdout):
            assert isinstance(pipe, trio.lowlevel.FdStream)
            with suppress(OSError):
                fcntl.fcntl(pipe.fileno(), fcntl.F_SETPIPE_SZ, BATCH_SIZE)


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
        self._waiting: deque[_Waiting] = deque()
        self._waiting_bytes = 0
        self._wake = trio.Event()
        self._process: trio.Process | None = None
        self._received = bytearray()
        self._installed = find_spec("lupa") is not None

    def run(self, script: Run, now: int, done: Done) -> None:
        """See `dynafast.core.redis.service.ScriptRunner`."""
        if not self._installed:
            raise BadRequestError("scripts need the package lupa at the node: pip install lupa")
        if len(self._waiting) >= WAITING_MAX or self._waiting_bytes > WAITING_BYTES_MAX:
            raise OverloadedError("too many scripts are queued at this node", {"retry_after_ms": RETRY_AFTER_MS})
        request = dumps([*script, now])
        self._waiting.append(_Waiting(request, done))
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
                    await self._run_next()
                self._hurry(False)
        finally:
            await self._end()

    async def _run_next(self) -> None:
        """Run the scripts at the head of the queue."""
        batch = self._take_batch()
        is_shared = len(batch) > 1
        failure = await self._run_batch(batch)
        if failure is not None and not is_shared:
            self._finish(batch, [failure])
        # Any script without a response may have ended the process. None has had an effect, so each runs again alone.
        while batch:
            alone = deque([batch.popleft()])
            failure = await self._run_batch(alone)
            if failure is not None:
                self._finish(alone, [failure])

    def _take_batch(self) -> deque[_Waiting]:
        batch = deque([self._waiting.popleft()])
        size = len(batch[0].request)
        while self._waiting and size + len(self._waiting[0].request) <= BATCH_SIZE:
            batch.append(self._waiting.popleft())
            size += len(batch[-1].request)
        self._waiting_bytes -= size
        return batch

    async def _run_batch(self, batch: deque[_Waiting]) -> RequestError | None:
        """Run scripts, which leave *batch* as they finish. If the process fails first, return why."""
        try:
            with trio.fail_after(START_S + LIMIT_S) as patience:
                await self._send(dumps([waiting.request for waiting in batch]))
                while batch:
                    self._finish(batch, await self._receive())
                    patience.deadline = trio.current_time() + START_S + LIMIT_S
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
        return None

    def _finish(self, batch: deque[_Waiting], responses: list[Any]) -> None:
        self._turn()
        for response in responses:
            batch.popleft().done(response)
        self._pump()

    async def _send(self, message: bytes) -> None:
        if self._process is None:
            command = python_command("dynafast.scripts")
            self._process = await open_process(command, stdin=PIPE, stdout=PIPE)
            _widen_pipes(self._process)
        assert self._process.stdin is not None
        await self._process.stdin.send_all(len(message).to_bytes(4, "big") + message)

    async def _receive(self) -> list[Any]:
        """Return the responses that have arrived; at least one."""
        assert self._process is not None
        assert self._process.stdout is not None
        received = self._received
        responses: list[Any] = []
        while not responses:
            more = await self._process.stdout.receive_some(BATCH_SIZE)
            if not more:
                raise trio.BrokenResourceError
            received += more
            while len(received) >= (end := 4 + int.from_bytes(received[:4], "big")):
                responses.append(loads(bytes(memoryview(received)[4:end])))
                del received[:end]
        return responses

    async def _end(self) -> int | None:
        """End the process, if there is one, and return its exit status."""
        process, self._process = self._process, None
        if process is None:
            return None
        self._received.clear()
        process.kill()
        with trio.CancelScope(shield=True):  # takes no time, now that it is killed
            await process.wait()
        return process.returncode
