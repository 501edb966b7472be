"""The supervisor of ``serve --workers``. It runs one process per worker, each a node.

The supervisor stores no data and serves no requests. What it must remember is in the roster (`dynafast.net.roster`).
Beyond what `dynafast.net.supervisor` does for any workers, it has these duties:

1. Create at most one cluster. While no worker is a member of a cluster, only the first worker starts. It creates the
   cluster, or enters one through the addresses that the user gave. The others then enter through those that are ready.
2. If the node of a worker has left its cluster, or the cluster refuses it, that worker ends permanently, and the others
   continue. But if another cluster has a member at its address, all of them end.
3. If a worker cannot open its store, the others continue too, and one of them reports that to the cluster.
4. With ``--replace HOST`` and an empty directory, the first worker has all old nodes of that host removed.
"""

import json
import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import combinations

import structlog
import trio

from dynafast.config import Settings, default_name
from dynafast.errors import ConfigError, RefusedError
from dynafast.net.logs import configure_logging
from dynafast.net.roster import Member, Roster
from dynafast.net.signals import ignore_early
from dynafast.net.supervisor import COMMAND, RestartPolicy, Supervisor, Worker, automatic_count
from dynafast.protocol.address import Address, parse_address
from dynafast.text.advice import command_line
from dynafast.text.hosts import worker_index

LEFT = "left"  # what a worker prints at its end if its node has left the cluster
WARNINGS_MAX = 3  # that a worker shows for its neighbours
WARNING_SIZE = 300  # bytes; together they must fit into one atomic write to a pipe

log = structlog.get_logger("dynafast")


def supervise(settings: Settings) -> None:
    """Run the workers until SIGTERM or SIGINT, or until all of them have ended for good.

    No worker runs any more when this function returns or raises.

    Raises:
        ConfigError: a setting is bad, or the folder cannot be used.
        RefusedError: the cluster has refused a worker.
        WorkerFailedError: a worker ended again and again, or did not stop in good order.
    """
    configure_logging()
    ignore_early(settings.node.certs)
    roster = open_roster(settings)
    supervisor = NodeSupervisor(settings, roster, count_workers(settings, roster))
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
        if node.name and node.replace and worker_index(node.replace, node.name) is not None:
            raise ConfigError(
                f"replace names the worker {node.replace}, but {node.data} has no other workers: "
                f"to replace the whole machine, pass --replace {node.host or node.name}"
            )
        if node.name is None and node.replace is None and node.listen.port == 0:
            raise ConfigError(f"name must be given with workers when listen has no port, got {str(node.listen)!r}")
        name = node.name or node.replace or default_name(socket.gethostname(), node.listen.port)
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
        count = max(automatic_count(), least)
    else:
        count = node.workers or 1
        if count < least:
            raise ConfigError(
                f"workers must be at least {least}, as many as have data in {roster.folder}, got {count}: "
                "the others must leave first, as in: " + command_line("dynafast", "leave", f"{roster.name}-{least - 1}")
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
class _Node(Worker):
    """A worker that runs a node."""

    index: int
    leads: bool  # it may start before another worker is ready
    address: str = ""
    resp: str = ""
    redis: str = ""
    left: bool = False  # its node has left the cluster
    store_error: str = ""  # why its last process could not open the store
    shown: tuple[str, ...] = ()  # the warnings that its process was last sent


class NodeSupervisor(Supervisor[_Node]):
    """Runs the workers of one data folder.

    Args:
        settings: what the user has set for all workers.
        roster: the roster of the folder.
        count: the number of workers.
        command: the command that runs one worker; the worker's name is added to it.
        policy: how long to wait, and how often to restart a worker.
    """

    def __init__(
        self,
        settings: Settings,
        roster: Roster,
        count: int,
        *,
        command: Sequence[str] = COMMAND,
        policy: RestartPolicy | None = None,
    ) -> None:
        self._settings, self._roster = settings, roster
        self._cluster = ""
        self._is_new = not roster.members
        gone = {index for index, member in roster.members.items() if member.gone}
        present = [index for index in range(count) if index not in gone]
        members = [index for index in present if index in roster.members]
        workers = [
            _Node(index=index, name=f"{roster.name}-{index}", leads=index in (members or present[:1]))
            for index in present
        ]
        super().__init__(workers, settings.node.certs, command=command, policy=policy)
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
        await super().run()

    async def _seeds(self, worker: _Node) -> tuple[Address, ...] | None:
        """Wait until a worker may start. Return addresses through which to enter the cluster; None: do not start."""
        others = [other for other in self._workers if other is not worker]
        while not self._stopping.is_set():
            ready = tuple(parse_address(other.address) for other in others if other.ready and not other.over)
            if worker.store_error and ready:  # if its directory is moved away, it must not create a second cluster
                return ready
            if worker.leads or ready:
                return () if worker.leads else ready
            if all(other.over for other in others if other.leads):
                if self.error is not None and not self._roster.members:  # the cluster has refused this machine
                    return None
                if self._settings.node.join or worker.ready:
                    return ()
                self._refuse(worker, "no other worker is left to join through: give --join")
                return None
            await self._changed.wait()
        return None

    async def _settings_of(self, worker: _Node) -> str | None:
        if (seeds := await self._seeds(worker)) is None:
            return None
        member = self._roster.members.get(worker.index, Member())
        return self._settings.for_worker(
            worker.index,
            name=self._roster.name,
            host=self._roster.host,
            seeds=seeds,
            listen_port=member.listen,
            resp_port=member.resp,
            redis_port=member.redis,
            count=len(self._workers),
            replaced=self._replaced_by(worker),
        ).to_json()

    def _replaced_by(self, worker: _Node) -> str | None:
        """Return the host or node that a worker replaces if it has no data.

        Once a worker is a member, each one can replace only its own predecessor. So ``--replace`` may stay in the
        settings of a service.
        """
        replace, roster = self._settings.node.replace, self._roster
        if not roster.members:
            return replace
        if replace == worker.name or (replace in (roster.name, roster.host) and not self._is_new):
            return worker.name
        return None

    def _hear(self, worker: _Node, line: str) -> None:
        """See `Supervisor`. A departure is recorded at once, because the service may be stopping."""
        if line == LEFT:
            worker.left = True
            log.info("worker.left", worker=worker.name)
        else:
            super()._hear(worker, line)
        if worker.left or worker.why.get("code") == "removed":
            self._remember(worker, gone=True)
        elif worker.why.get("store") and worker.ready_since is None:
            worker.store_error = worker.reason
        self._send_warnings()

    def _send_warnings(self) -> None:
        """Have the first worker that serves show which of its neighbours cannot open their stores."""
        texts = [
            f"worker {one.name} cannot open its store: {one.store_error}" for one in self._workers if one.store_error
        ]
        warnings = tuple(
            text.encode(errors="replace")[:WARNING_SIZE].decode(errors="ignore") for text in texts[:WARNINGS_MAX]
        )
        for worker in self._workers:
            pipe = worker.process and worker.process.stdin
            if not isinstance(pipe, trio.lowlevel.FdStream) or worker.ready_since is None or worker.left or worker.why:
                continue
            if worker.shown != warnings:
                with suppress(OSError):  # the worker has ended, or hangs
                    os.write(pipe.fileno(), json.dumps(warnings).encode() + b"\n")
                    worker.shown = warnings
            warnings = ()

    def _set_aside(self, worker: _Node, /) -> bool:
        """See `Supervisor`. Restarting the service would not repair a store, and would take the other workers down."""
        others = [other for other in self._workers if other is not worker and other.index in self._roster.members]
        if not worker.why.get("store") or all(other.over or other.set_aside for other in others):
            return False
        if not worker.set_aside:
            log.error("worker.refused", worker=worker.name, code="store-error", why=worker.reason)
        worker.set_aside, worker.leads = True, False
        self._tell()
        return True

    def _note_ready(self, worker: _Node, words: list[str]) -> None:
        _, worker.address, self._cluster, *more = words
        worker.store_error, worker.shown = "", ()
        worker.resp = "".join(part.removeprefix("resp=") for part in more if part.startswith("resp="))
        worker.redis = "".join(part.removeprefix("redis=") for part in more if part.startswith("redis="))
        log.info("worker.ready", worker=worker.name, address=worker.address)
        self._remember(worker, gone=False)

    def _remember(self, worker: _Node, *, gone: bool) -> None:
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

    def _announcement(self, at_work: list[_Node]) -> list[str]:
        words = [self._roster.name, ",".join(worker.address for worker in at_work), self._cluster]
        if any(worker.resp for worker in at_work):
            words.append(f"resp={','.join(worker.resp for worker in at_work)}")
        if any(worker.redis for worker in at_work):
            words.append(f"redis={','.join(worker.redis for worker in at_work)}")
        return words

    def _is_over(self, worker: _Node, status: int) -> bool:
        if worker.left:
            return True
        if worker.why.get("code") == "wrong-cluster":
            self._fail(RefusedError(f"worker {worker.name}: {worker.reason}", code="wrong-cluster"))
            return True
        if worker.why.get("refused"):
            self._refuse(worker, worker.reason, code=worker.why.get("code"))
            return True
        return super()._is_over(worker, status)

    def _refuse(self, worker: _Node, why: str, *, code: str | None = None) -> None:
        log.error("worker.refused", worker=worker.name, code=code, why=why)
        if self.error is None:
            self.error = RefusedError(f"worker {worker.name}: {why}", code=code)
