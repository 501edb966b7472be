"""The supervisor of ``serve --workers``. It runs one process per worker, each a node.

The supervisor stores no data and serves no requests. What it must remember is in the roster (`dynafast.net.roster`).
Its duties:

1. Create at most one cluster. While no worker is a member of a cluster, only the first worker starts. It creates the
   cluster, or enters one through the addresses that the user gave. The others then enter through those that are ready.
2. Print "ready" once, when all workers are ready that have not ended for good, and tell the service manager.
3. Restart a worker that ended without being asked to, after a pause that doubles each time. If that does not help, stop
   all workers. But if the node of a worker has left its cluster, or the cluster refuses it, that worker ends for good,
   and the others go on.
4. When told to stop, tell all workers, wait for them, and kill those that do not end in time.
5. Hold a pipe to each worker. If the supervisor dies in any way, the pipes close, and the workers end
   (`dynafast.cli.worker`).
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Any

import structlog
import trio

from dynafast.address import Address, parse_address
from dynafast.children import python_command
from dynafast.config import Settings, default_name
from dynafast.errors import ConfigError, DynafastError, RefusedError, WorkerFailedError
from dynafast.net.logs import configure_logging
from dynafast.net.notify import notify
from dynafast.net.roster import Member, Roster
from dynafast.net.signals import handled, ignore_early
from dynafast.storage.cgroup import usable_cores

LEFT, FAILED = "left", "failed"  # the first word of what a worker prints at its end
COMMAND = (*python_command("dynafast"), "worker")
LINE_MAX = 65_536
USAGE = 2  # the exit status for a bad setting

log = structlog.get_logger("dynafast")


@dataclass(frozen=True, slots=True, kw_only=True)
class Patience:
    """How long the supervisor waits, in seconds, and how often it tries."""

    pause_min: float = 0.2  # before the first restart of a worker; each further pause is twice as long
    pause_max: float = 10.0
    quick: float = 30.0  # if a worker was ready for longer, its end does not count as one more failure in a row
    tries: int = 7  # failures in a row after which the supervisor gives up
    stop: float = 20.0  # low: workers are killed during their last flush; high: a stuck worker delays the stop


def supervise(settings: Settings) -> None:
    """Run the workers until SIGTERM or SIGINT, or until all of them have ended for good.

    No worker runs any more when this function returns or raises.

    Raises:
        ConfigError: a setting is bad, or the folder cannot be used.
        RefusedError: the cluster has refused a worker.
        WorkerFailedError: a worker ended again and again, or did not stop in good order.
    """
    configure_logging()
    ignore_early(settings.node.keys)
    roster = open_roster(settings)
    supervisor = Supervisor(settings, roster, count_workers(settings, roster))
    with roster.locked():
        trio.run(supervisor.run)
    if supervisor.error is not None:
        raise supervisor.error


def open_roster(settings: Settings) -> Roster:
    """Return the roster of the data folder, or a new one, which is not saved yet.

    Raises:
        ConfigError: the folder cannot be used, the name is missing, or it is not the one that its workers have.
    """
    node = settings.node
    roster = Roster.load(node.data)
    if roster is None or not roster.members:
        if node.name is None and node.listen.port == 0:
            raise ConfigError(f"name must be given with workers when listen has no port, got {str(node.listen)!r}")
        name = node.name or default_name(socket.gethostname(), node.listen.port)
        return Roster(folder=node.data, name=name, host=node.host or name)
    if node.name is not None and node.name != roster.name:
        raise ConfigError(
            f"name must stay {roster.name!r}, which this directory's workers are named after, got {node.name!r}: "
            "leave it out"
        )
    roster.host = node.host or roster.host
    return roster


def count_workers(settings: Settings, roster: Roster) -> int:
    """Return the number of workers to run.

    Raises:
        ConfigError: the number leaves out a worker that has data, or there are not enough ports for all workers.
    """
    node = settings.node
    least = max((index + 1 for index, member in roster.members.items() if not member.gone), default=0)
    if node.workers == "auto":
        count = max(usable_cores(), least)
    else:
        count = node.workers or 1
        if count < least:
            raise ConfigError(
                f"workers must be at least {least}, as many as have data in {roster.folder}, got {count}: "
                f"the others must leave first, as in dynafast leave {roster.name}-{least - 1}"
            )
    settings.for_worker(count - 1, name=roster.name, host=roster.host)
    addresses = {"listen": node.listen, "resp": node.resp, "redis": node.redis}
    for (other, there), (name, here) in combinations(addresses.items(), 2):
        if (
            here
            and there
            and here.host == there.host
            and here.port
            and there.port
            and abs(here.port - there.port) < count
        ):
            raise ConfigError(
                f"{name} must be at least {count} ports away from {other}, since {count} workers use consecutive "
                f"ports, got {str(here)!r} and {str(there)!r}"
            )
    return count


@dataclass(slots=True, kw_only=True, eq=False)
class _Worker:
    """One worker. It keeps its place here when its process is restarted."""

    index: int
    name: str
    leads: bool  # it may start before another worker is ready
    ready: bool = False  # one of its processes has been ready
    over: bool = False  # it has ended for good: no process runs, and none will be started
    address: str = ""
    resp: str = ""
    redis: str = ""
    ready_since: float | None = None  # when its present process became ready
    process: trio.Process | None = None
    stale: bool = False  # its process is starting, and may have read its certificates before the last SIGHUP
    failures: int = 0  # in a row
    left: bool = False  # its node has left the cluster
    why: dict[str, Any] = field(default_factory=dict)  # what its last process printed about its end

    @property
    def reason(self) -> str:
        """Why its last process has ended, as far as the process knew; else empty."""
        return str(self.why.get("message", ""))


class Supervisor:
    """Runs the workers of one data folder.

    Args:
        settings: what the user has set for all workers.
        roster: the roster of the folder.
        count: the number of workers.
        command: the command that runs one worker; the worker's name is added to it.
        patience: how long to wait.

    Attributes:
        error: after `run`, what has gone wrong; None: nothing.
    """

    def __init__(
        self,
        settings: Settings,
        roster: Roster,
        count: int,
        *,
        command: Sequence[str] = COMMAND,
        patience: Patience | None = None,
    ) -> None:
        self.error: DynafastError | None = None
        self._settings, self._roster = settings, roster
        self._command = tuple(command)
        self._patience = patience or Patience()
        self._stopping = trio.Event()
        self._changed = trio.Event()  # set when a worker becomes ready or ends for good; then replaced
        self._announced = False
        self._cluster = ""
        gone = {index for index, member in roster.members.items() if member.gone}
        present = [index for index in range(count) if index not in gone]
        members = [index for index in present if index in roster.members]
        self._workers = [
            _Worker(index=index, name=f"{roster.name}-{index}", leads=index in (members or present[:1]))
            for index in present
        ]
        self._skipped = sorted(gone & set(range(count)))

    async def run(self) -> None:
        """Run until all workers have ended for good, or until SIGTERM or SIGINT."""
        self._roster.save()
        for index in self._skipped:
            where = self._roster.folder / str(index)
            log.info(
                "worker.gone",
                worker=f"{self._roster.name}-{index}",
                hint=f"remove {where} to start a new worker in its place",
            )
        if not self._workers:
            raise RefusedError(
                "all workers of this directory have left their cluster permanently: use an empty directory"
            )
        with trio.open_signal_receiver(*handled(self._settings.node.keys)) as signals:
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

    def _reload(self, worker: _Worker) -> None:
        """Have a worker read its certificates again. One that is still starting could not handle the signal yet."""
        if worker.process is not None:
            worker.stale = worker.ready_since is None
            if not worker.stale:
                worker.process.send_signal(signal.SIGHUP)

    def stop(self) -> None:
        """End all workers, and start none any more."""
        self._stopping.set()
        self._tell()

    async def _keep(self, worker: _Worker) -> None:
        """Run one worker, process after process, until it ends for good."""
        try:
            while (seeds := await self._seeds(worker)) is not None:
                status = await self._run_process(worker, seeds)
                if self._stopping.is_set():
                    self._judge_stop(worker, status)
                    return
                if self._is_over(worker, status):
                    return
                await self._pause(worker, status)
        finally:
            worker.over = True
            self._tell()

    async def _seeds(self, worker: _Worker) -> tuple[Address, ...] | None:
        """Wait until a worker may start. Return addresses through which to enter the cluster; None: do not start."""
        while not self._stopping.is_set():
            ready = tuple(parse_address(other.address) for other in self._workers if other.ready and not other.over)
            if worker.leads or ready:
                return () if worker.leads else ready
            if all(other.over for other in self._workers if other.leads):
                if self._settings.node.join:
                    return ()
                self._refuse(worker, "no other worker is left to join through: give --join")
                return None
            await self._changed.wait()
        return None

    async def _run_process(self, worker: _Worker, seeds: tuple[Address, ...]) -> int:
        """Run one process of a worker, and return its exit status; it is negative if a signal ended the process."""
        member = self._roster.members.get(worker.index, Member())
        told = self._settings.for_worker(
            worker.index,
            name=self._roster.name,
            host=self._roster.host,
            seeds=seeds,
            listen_port=member.listen,
            resp_port=member.resp,
            redis_port=member.redis,
            count=len(self._workers),
        )
        worker.why, worker.ready_since = {}, None
        try:
            process = await trio.lowlevel.open_process(
                [*self._command, worker.name],
                stdin=subprocess.PIPE,  # kept open until the process has ended, since a worker ends when it closes
                stdout=subprocess.PIPE,
                # Only the supervisor speaks to the service manager: one ready worker does not make the service ready.
                env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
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
                await process.stdin.send_all(told.to_json().encode() + b"\n")
            async for line in _lines(process.stdout):
                self._hear(worker, line)
            status = await process.wait()
            nursery.cancel_scope.cancel()
        worker.process = None
        await process.stdin.aclose()
        await process.stdout.aclose()
        return status

    async def _end_when_told(self, worker: _Worker, process: trio.Process) -> None:
        await self._stopping.wait()
        process.terminate()
        with trio.move_on_after(self._patience.stop):
            await process.wait()
            return
        log.error("worker.killed", worker=worker.name, after_s=self._patience.stop)
        process.kill()

    def _hear(self, worker: _Worker, line: str) -> None:
        """Handle a line that a worker has printed on stdout."""
        word, _, rest = line.partition(" ")
        if word == "ready":
            _, worker.address, cluster, *more = rest.split()
            worker.resp = "".join(part.removeprefix("resp=") for part in more if part.startswith("resp="))
            worker.redis = "".join(part.removeprefix("redis=") for part in more if part.startswith("redis="))
            self._cluster = cluster
            worker.ready, worker.ready_since = True, trio.current_time()
            log.info("worker.ready", worker=worker.name, address=worker.address)
            if worker.stale:
                self._reload(worker)
            self._remember(worker, gone=False)
            self._tell()
        elif word == LEFT:
            worker.left = True
        elif word == FAILED:
            worker.why = json.loads(rest)
        else:
            print(line, flush=True)  # noqa: T201 - "created cluster ..." is for the user

    def _remember(self, worker: _Worker, *, gone: bool) -> None:
        node = self._settings.node
        member = self._roster.members.setdefault(worker.index, Member())
        member.gone = gone
        if node.advertise is None or node.advertise.port == 0:  # else `address` has another port than the listener
            member.listen = parse_address(worker.address).port if worker.address else member.listen
        if worker.resp:
            member.resp = parse_address(worker.resp).port
        if worker.redis:
            member.redis = parse_address(worker.redis).port
        try:
            self._roster.save()
        except ConfigError as error:  # perhaps the disk is full, which is no reason to stop a worker that serves
            log.warning("roster.not_saved", why=str(error))

    def _tell(self) -> None:
        """Wake the tasks that wait for `_changed`. Print "ready" once all workers are ready."""
        self._changed.set()
        self._changed = trio.Event()
        at_work = [worker for worker in self._workers if not worker.over]
        if self._announced or self._stopping.is_set() or not at_work or not all(worker.ready for worker in at_work):
            return
        self._announced = True
        words = ["ready", self._roster.name, ",".join(worker.address for worker in at_work), self._cluster]
        if any(worker.resp for worker in at_work):
            words.append(f"resp={','.join(worker.resp for worker in at_work)}")
        if any(worker.redis for worker in at_work):
            words.append(f"redis={','.join(worker.redis for worker in at_work)}")
        print(*words, flush=True)  # noqa: T201
        notify("READY=1")

    def _is_over(self, worker: _Worker, status: int) -> bool:
        """Return whether a worker that has ended without being asked to must not be restarted."""
        if worker.left:
            log.info("worker.left", worker=worker.name)
            self._remember(worker, gone=True)
            return True
        if worker.why.get("refused"):
            self._refuse(worker, worker.reason, code=worker.why.get("code"))
            if worker.why.get("code") == "removed":
                self._remember(worker, gone=True)
            return True
        if status == USAGE and not worker.ready:
            self._fail(ConfigError(f"worker {worker.name}: {worker.reason or 'exited with status 2'}"))
            return True
        well = worker.ready_since is not None and trio.current_time() - worker.ready_since > self._patience.quick
        worker.failures = 1 if well else worker.failures + 1
        if worker.failures >= self._patience.tries:
            self._fail(
                WorkerFailedError(
                    f"worker {worker.name} keeps failing: it exited {worker.failures} times in a row, "
                    f"the last time {_ending(worker, status)}"
                )
            )
            return True
        return False

    async def _pause(self, worker: _Worker, status: int) -> None:
        pause = min(self._patience.pause_max, self._patience.pause_min * 2 ** (worker.failures - 1))
        log.error("worker.died", worker=worker.name, how=_ending(worker, status), restart_in_s=pause)
        with trio.move_on_after(pause):
            await self._stopping.wait()

    def _judge_stop(self, worker: _Worker, status: int) -> None:
        """Record an error if a worker did not stop in good order. One that was still starting may end by SIGTERM."""
        if status not in (0, -signal.SIGTERM) and self.error is None:
            self.error = WorkerFailedError(
                f"worker {worker.name} did not stop cleanly: it exited {_ending(worker, status)}"
            )

    def _refuse(self, worker: _Worker, why: str, *, code: str | None = None) -> None:
        log.error("worker.refused", worker=worker.name, code=code, why=why)
        if self.error is None:
            self.error = RefusedError(f"worker {worker.name}: {why}", code=code)

    def _fail(self, error: DynafastError) -> None:
        """Stop all workers because of *error*."""
        if self.error is None or isinstance(self.error, RefusedError):
            self.error = error
        self.stop()


def _ending(worker: _Worker, status: int) -> str:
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
