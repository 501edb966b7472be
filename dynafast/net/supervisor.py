"""Supervises the worker processes of ``serve --workers`` and ``dynamodb --workers``.

1. Print "ready" once, when all workers are ready, and tell the service manager.
2. Restart a worker that ended without being asked to, after a pause that doubles each time. If that does not help, stop
   all workers.
3. When told to stop, tell all workers, wait for them, and kill those that do not end in time.
4. Hold a pipe to each worker. If the supervisor dies in any way, the pipes close, and the workers end
   (`dynafast.cli.worker`).
"""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog
import trio

from dynafast.errors import ConfigError, DynafastError, RefusedError, WorkerFailedError
from dynafast.net.notify import notify
from dynafast.net.signals import handled
from dynafast.net.threads import open_process
from dynafast.protocol.backoff import Backoff
from dynafast.storage.cgroup import usable_cores
from dynafast.system.children import python_command

FAILED = "failed"  # the first word of what a worker prints if it ends by an error
COMMAND = (*python_command("dynafast"), "worker")
LINE_MAX = 65_536
USAGE = 2  # the exit status for a bad setting

log = structlog.get_logger("dynafast")


def automatic_count() -> int:
    """Return the number of workers for ``--workers auto``."""
    return usable_cores()


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartPolicy:
    """How long the supervisor waits, in seconds, and how often it tries."""

    pause_min: float = 0.2  # before the first restart of a worker; each further pause is twice as long
    pause_max: float = 10.0
    quick: float = 30.0  # if a worker was ready for longer, its end does not count as one more failure in a row
    tries: int = 7  # failures in a row after which the supervisor gives up
    stop: float = 20.0  # low: workers are killed during their last sync; high: a stuck worker delays the stop


@dataclass(slots=True, kw_only=True, eq=False)
class Worker:
    """One worker. It keeps its place here when its process is restarted."""

    name: str
    settings: str = ""  # the line that its process reads first
    ready: bool = False  # one of its processes has been ready
    over: bool = False  # it has ended permanently: no process runs, and none will be started
    set_aside: bool = False  # it keeps failing, and the others serve without it while it is retried
    ready_since: float | None = None  # when its present process became ready
    process: trio.Process | None = None
    stale: bool = False  # its process is starting, and may have read its certificates before the last SIGHUP
    failures: int = 0  # in a row
    why: dict[str, Any] = field(default_factory=dict)  # what its last process printed about its end

    @property
    def reason(self) -> str:
        """Why its last process has ended, as far as the process knew; else empty."""
        return str(self.why.get("message", ""))


class Supervisor[W: Worker]:
    """Keeps a process running for each worker.

    Args:
        workers: the workers.
        certs: the directory of their certificates, which SIGHUP has them read again; None: they have none.
        command: the command that runs one worker; the worker's name is added to it.
        policy: how long to wait, and how often to restart a worker.
        files: file descriptors that the workers inherit.

    Attributes:
        error: after `run`, what has gone wrong; None: nothing.
    """

    def __init__(
        self,
        workers: Sequence[W],
        certs: Path | None,
        *,
        command: Sequence[str] = COMMAND,
        policy: RestartPolicy | None = None,
        files: Sequence[int] = (),
    ) -> None:
        self.error: DynafastError | None = None
        self._workers, self._certs, self._command, self._files = workers, certs, tuple(command), files
        self._policy = policy or RestartPolicy()
        self._stopping = trio.Event()
        self._changed = trio.Event()  # set when a worker becomes ready or ends permanently; then replaced
        self._announced = False
        self._words: list[str] = []  # that followed a worker's "ready"

    async def run(self) -> None:
        """Run until all workers have ended permanently, or until SIGTERM or SIGINT."""
        with trio.open_signal_receiver(*handled(self._certs)) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._await_signal, signals)
                async with trio.open_nursery() as crew:
                    for worker in self._workers:
                        crew.start_soon(self._keep, worker)
                nursery.cancel_scope.cancel()

    async def _await_signal(self, signals: AsyncIterator[int]) -> None:
        async for number in signals:
            if number == signal.SIGHUP:
                for worker in self._workers:
                    self._reload(worker)
                continue
            log.info("stop.asked", signal=signal.Signals(number).name)
            notify("STOPPING=1")
            self.stop()

    def _reload(self, worker: W) -> None:
        """Have a worker read its certificates again. One that is still starting could not handle the signal yet."""
        if worker.process is not None:
            worker.stale = worker.ready_since is None
            if not worker.stale:
                worker.process.send_signal(signal.SIGHUP)

    def stop(self) -> None:
        """End all workers, and start none any more."""
        self._stopping.set()
        self._tell()

    async def _keep(self, worker: W) -> None:
        """Run one worker, process after process, until it ends permanently."""
        try:
            while (settings := await self._settings_of(worker)) is not None:
                status = await self._run_process(worker, settings)
                if self._stopping.is_set():
                    self._judge_stop(worker, status)
                    return
                if self._is_over(worker, status):
                    return
                await self._pause(worker, status)
        finally:
            worker.over = True
            self._tell()

    async def _settings_of(self, worker: W) -> str | None:
        """Wait until a worker may start, and return the line for its process; None: do not start it."""
        return None if self._stopping.is_set() else worker.settings

    async def _run_process(self, worker: W, settings: str) -> int:
        """Run one process of a worker, and return its exit status; it is negative if a signal ended the process."""
        worker.why, worker.ready_since = {}, None
        try:
            process = await open_process(
                [*self._command, worker.name],
                stdin=subprocess.PIPE,  # kept open until the process has ended, since a worker ends when it closes
                stdout=subprocess.PIPE,
                # Only the supervisor speaks to the service manager: one ready worker does not make the service ready.
                env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
                pass_fds=self._files,
                start_new_session=True,  # Ctrl-C reaches only the supervisor, which then stops its workers
            )
        except OSError as error:
            worker.why = {"message": f"cannot start a process: {error.strerror}"}
            return 1
        log.info("worker.started", worker=worker.name, pid=process.pid)
        worker.process, worker.stale = process, False
        assert process.stdin is not None
        assert process.stdout is not None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._end_when_told, worker, process)
            with contextlib.suppress(trio.BrokenResourceError):  # the process has ended already
                await process.stdin.send_all(settings.encode() + b"\n")
            async for line in _lines(process.stdout):
                self._hear(worker, line)
            status = await process.wait()
            nursery.cancel_scope.cancel()
        worker.process = None
        await process.stdin.aclose()
        await process.stdout.aclose()
        return status

    async def _end_when_told(self, worker: W, process: trio.Process) -> None:
        await self._stopping.wait()
        process.terminate()
        with trio.move_on_after(self._policy.stop):
            await process.wait()
            return
        log.error("worker.killed", worker=worker.name, after_s=self._policy.stop)
        process.kill()

    def _hear(self, worker: W, line: str) -> None:
        """Handle a line that a worker has printed on stdout."""
        word, _, rest = line.partition(" ")
        if word == "ready":
            worker.ready, worker.ready_since, worker.set_aside = True, trio.current_time(), False
            self._note_ready(worker, rest.split())
            if worker.stale:
                self._reload(worker)
            self._tell()
        elif word == FAILED:
            worker.why = json.loads(rest)
        else:
            print(line, flush=True)  # noqa: T201 - "created cluster ..." is for the user

    def _note_ready(self, worker: W, words: list[str]) -> None:
        self._words = words
        log.info("worker.ready", worker=worker.name)

    def _announcement(self, _at_work: list[W], /) -> list[str]:
        """Return the words that follow the supervisor's "ready"."""
        return self._words

    def _tell(self) -> None:
        """Wake the tasks that wait for `_changed`. Print "ready" once all workers are ready."""
        self._changed.set()
        self._changed = trio.Event()
        at_work = [worker for worker in self._workers if not worker.over and not worker.set_aside]
        if self._announced or self._stopping.is_set() or not at_work or not all(worker.ready for worker in at_work):
            return
        self._announced = True
        print("ready", *self._announcement(at_work), flush=True)  # noqa: T201
        notify("READY=1")

    def _is_over(self, worker: W, status: int) -> bool:
        """Return whether a worker that has ended without being asked to must not be restarted."""
        if status == USAGE and not worker.ready:
            self._fail(ConfigError(f"worker {worker.name}: {worker.reason or 'exited with status 2'}"))
            return True
        well = worker.ready_since is not None and trio.current_time() - worker.ready_since > self._policy.quick
        worker.failures = 1 if well else worker.failures + 1
        if worker.failures >= self._policy.tries and not self._set_aside(worker):
            self._fail(
                WorkerFailedError(
                    f"worker {worker.name} keeps failing: it exited {worker.failures} times in a row, "
                    f"the last time {_ending(worker, status)}"
                )
            )
            return True
        return False

    def _set_aside(self, _worker: W, /) -> bool:
        """Let the others serve without a worker that keeps failing, if that is possible. Return whether it is."""
        return False

    async def _pause(self, worker: W, status: int) -> None:
        pause = Backoff(self._policy.pause_min, self._policy.pause_max).pause(worker.failures - 1)
        log.error("worker.died", worker=worker.name, how=_ending(worker, status), restart_in_s=pause)
        with trio.move_on_after(pause):
            await self._stopping.wait()

    def _judge_stop(self, worker: W, status: int) -> None:
        """Record an error if a worker did not stop in good order. One that was still starting may end by SIGTERM."""
        if status not in (0, -signal.SIGTERM) and not worker.set_aside and self.error is None:
            self.error = WorkerFailedError(
                f"worker {worker.name} did not stop cleanly: it exited {_ending(worker, status)}"
            )

    def _fail(self, error: DynafastError) -> None:
        """Stop all workers because of *error*."""
        if self.error is None or isinstance(self.error, RefusedError):
            self.error = error
        self.stop()


def _ending(worker: Worker, status: int) -> str:
    try:
        how = f"by {signal.Signals(-status).name}" if status < 0 else f"with status {status}"
    except ValueError:  # a signal without a name
        how = f"by signal {-status}"
    return f"{how}: {worker.reason}" if worker.reason else how


async def _lines(stream: trio.abc.ReceiveStream) -> AsyncIterator[str]:
    """Yield each line of *stream*. Drop what is longer than `LINE_MAX` bytes without a line end."""
    held = b""
    async for piece in stream:
        *lines, held = (held + piece).split(b"\n")
        for line in lines:
            yield line.decode(errors="replace")
        held = b"" if len(held) > LINE_MAX else held
