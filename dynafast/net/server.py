"""Runs a node as a process: sockets, timers and signals around `dynafast.core.node.Node`, on trio.

trio runs one task at a time, so the core needs no lock. May not: decide anything about data, members or requests.
"""

import contextlib
import gc
import io
import os
import random
import signal
import socket
import struct
import sys
import time
from collections.abc import AsyncIterator, Iterator
from functools import partial

import structlog
import trio

from dynafast._ext.storage.readers import ReaderPool
from dynafast._ext.wire.connection import Connection
from dynafast.config import ClusterConfig, Settings, default_name, duration_s
from dynafast.core.cluster import identity
from dynafast.core.connections.closures import Closures
from dynafast.core.feed.log import FeedLimits
from dynafast.core.health.alarms import Alarms
from dynafast.core.health.certificate import Certificate
from dynafast.core.health.log_losses import LogLosses
from dynafast.core.health.readiness import Readiness
from dynafast.core.node import Node
from dynafast.core.settings.revocations import Revocations
from dynafast.errors import ConfigError, CorruptRecordError, DynafastError, RefusedError, StoreError
from dynafast.net.choice import make_sockets
from dynafast.net.connect import connect
from dynafast.net.credentials import ReloadableCredentials, load_credentials
from dynafast.net.events import EventLog
from dynafast.net.health import serve_health
from dynafast.net.logs import configure_logging
from dynafast.net.names import Names
from dynafast.net.notify import notify
from dynafast.net.redis_hosts import redis_host
from dynafast.net.scripts import Scripts
from dynafast.net.signals import handled, ignore_early
from dynafast.net.sockets import Make, Sockets
from dynafast.net.start import Start, begin, dispute
from dynafast.net.supervisor_messages import Supervision
from dynafast.net.threads import in_thread
from dynafast.net.ticks import Ticks
from dynafast.protocol import Status
from dynafast.protocol.address import Address, is_loopback, parse_address
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.shell.handshakes import PAUSE_NS, Handshakes
from dynafast.shell.sync_interval import SyncInterval
from dynafast.shell.tick_loop import TickLoop
from dynafast.shell.tick_schedule import TICK_NS, TickSchedule
from dynafast.storage.budget import MIB, disk_size, plan, share_heap, use_huge_pages
from dynafast.storage.cgroup import memory_limit
from dynafast.storage.descriptors import raise_limit
from dynafast.storage.directory import opening_error
from dynafast.storage.pacing import Pacing, thread_pacer
from dynafast.storage.rocks import RocksStore
from dynafast.system.keepalive import keep_alive
from dynafast.system.log_queue import lost_lines
from dynafast.system.monotonic import monotonic_ns

# A thread that has read from the disk waits this long for a busy loop. Python's default is 5 ms. Each waiting thread
# wakes up once per interval, so a much shorter one spends the processor on context switches.
SWITCH_S = 0.001
ERASE_S = 0.5  # between two looks whether the eraser has work
DAY_S = 86_400.0
DIAL_S = 2.0  # for each round trip of connecting to a peer
READY_S = 10.0  # after so long a node says that it is ready, even if it does not have all its seats yet
BACKLOG = 1024
GC_COUNT = 50_000  # allocations between two passes of the garbage collector

# `Node.ended` -> error code and sentence, for nodes that may not go on. A node that has left in good order is not here.
_ENDS = {
    "removed": ("removed", "this node was removed from its cluster, and other nodes have taken over its data"),
    "stale": ("stale-generation", "this directory is an old copy: the node has run{at} since the copy was made"),
    "copy": ("alive", "this directory is a copy: the original node is still running{at}"),
}

_OLD = frozenset({"stale", "copy"})

log = structlog.get_logger("dynafast")


def run(settings: Settings, supervision: Supervision | None = None) -> bool:
    """Serve until SIGTERM or SIGINT, or until the node has left its cluster. Return whether it has left.

    Raises:
        ConfigError: a setting is bad, or an address cannot be used.
        RefusedError: the cluster does not admit the node, the node was removed, its directory is an old copy, or its
            address belongs to another cluster.
        NotReachedError: no member of the cluster to enter has answered.
        StoreError: the store could not be opened, or has failed.
    """
    configure_logging()
    ignore_early(settings.node.certs)
    raise_limit()
    share_heap()
    workers = settings.node.workers if isinstance(settings.node.workers, int) else 1
    disk = disk_size(settings.node.data)
    budget = plan(settings.node.memory, settings.node.cache, limit=memory_limit(), disk=disk, workers=workers)
    store = RocksStore(settings.node.data, budget.staggered())
    clean = False
    try:
        with contextlib.ExitStack() as sockets:
            folder = settings.node.certs
            keys = load_credentials(folder, trusted=settings.node.trusted_network)
            listener = sockets.enter_context(listen_on("listen", settings.node.listen))
            redis = {
                name: sockets.enter_context(listen_on(name, address))
                for name, address in (("resp", settings.node.resp), ("redis", settings.node.redis))
                if address is not None
            }
            health = settings.node.health and sockets.enter_context(listen_on("health", settings.node.health))
            server = _Server(settings, store, listener, redis, health, keys)
            server.supervision = supervision
            ended = trio.run(server.run)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, signal.SIG_IGN)  # a second signal must not interrupt the closing of the store
        clean = True
    except CorruptRecordError as error:  # the start reads all hints and metadata
        raise store.fatal or opening_error(settings.node.data, error) from error
    finally:
        store.close(clean=clean)
    if ended == "disputed":
        raise dispute(server.address)
    if ended in _ENDS:
        code, why = _ENDS[ended]
        why = why.format(at=f" at {server.rival}" if server.rival else "")
        raise RefusedError(f"{why}. To join as a new node, start with an empty data directory", code=code)
    return ended is not None


def _random_numbers() -> Iterator[int]:
    """Yield random integers in 0..2**64-1. Each new key needs one; to ask the system for each by itself is slow."""
    while True:
        yield from struct.unpack("=512Q", os.urandom(4096))


def listen_on(setting: str, address: Address) -> socket.socket:
    """Return a listening socket. Raises ConfigError, which names the *setting*."""
    try:
        family, kind, protocol, _, where = socket.getaddrinfo(
            address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.socket(family, kind, protocol)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        keep_alive(listener)
        listener.bind(where)
        listener.listen(BACKLOG)
    except OSError as error:
        raise ConfigError(
            f"{setting}: cannot listen on {address}: {error.strerror or error}: choose another address or port"
        ) from error
    listener.setblocking(False)
    return listener


class _Server:
    """One running node."""

    def __init__(
        self,
        settings: Settings,
        store: RocksStore,
        listener: socket.socket,
        redis: dict[str, socket.socket],
        health: socket.socket | None,
        keys: ReloadableCredentials | None,
    ) -> None:
        self._settings = settings
        self._store = store
        self._listener = listener
        self._redis = redis  # name of the setting -> what listens for Redis clients
        self.address = settings.node.advertised(listener.getsockname()[1])
        self._health = health
        self._keys = keys
        self._names = Names()
        self._events = EventLog()
        self.supervision: Supervision | None = None
        self._redis_addresses = {
            name: str(Address(getattr(settings.node, name).host, each.getsockname()[1])) for name, each in redis.items()
        }
        self.rival = ""  # the address of another start of this node that has ended this one; empty: there is none
        self._scripts = Scripts(self._turn, lambda: self._sockets.pump(), partial(self._hurry, "scripts"))
        self._hurried: dict[str, bool] = {}  # task -> whether it needs its turns soon
        self._node: Node
        self._sockets: Sockets
        self._handshakes: Handshakes
        self._handshakes_wait = trio.Event()
        self._tick_loop: TickLoop
        self._schedule: TickSchedule
        self._ticks: Ticks
        self._pacing: Pacing

    async def run(self) -> str | None:
        """Start, serve and stop. Return why the node is no member of its cluster any more; None if it still is one."""
        port = self._listener.getsockname()[1]
        address = self.address
        remembered = identity.load(self._store)
        name = self._settings.node.name or self._settings.node.replace or default_name(socket.gethostname(), port)
        self._check_reach()
        start = await begin(self._settings, self._store, name=name, address=address, keys=self._keys)
        if start.created:
            print(f"created cluster {start.identity.facts.cluster.hex()}", flush=True)  # noqa: T201
        elif remembered is not None:
            log.info("store.opened", boot=self._store.boot, clean=self._store.was_clean)
        self._node = self._make_node(start, address, await self._redis_hosts(address.host))
        use_huge_pages(self._store.budget.total)  # not earlier: the caches' empty tables would take memory at once
        self._store.sync()  # the node's new entry must be on disk before it tells others of it
        kind, syncer = self._settings.node.sockets, self._store.syncer()
        reader = ReaderPool(self._store.get_many, self._store.lookup)
        self._sockets = make_sockets(kind, self._node, self._turn, syncer, reader, self._store.throttle)
        closures = self._node.runner.component(Closures)
        self._handshakes = Handshakes(
            closures, clock=time.monotonic_ns, cpu_clock=time.thread_time_ns, wake=self._hurry_handshakes
        )
        self._schedule = TickSchedule(self._node)
        self._ticks = Ticks(self._schedule, self._tick)
        self._sockets.notice = self._ticks.notice
        self._sockets.tick_if_due = self._ticks.tick_if_due
        self._sockets.rely_on_polling = self._ticks.rely_on_polling
        try:
            await self._serve(start, address)
        finally:
            self._sockets.close()
        if self._store.fatal is not None:
            raise self._store.fatal
        self._store.allow_last_writes()
        self._node.close()  # only now: tasks that were cancelled may have run once more, and written something
        self.rival = self._node.rival
        if self._node.ended in _OLD:
            print(f"refused {start.own.name} {address}: its directory is an old copy", flush=True)  # noqa: T201
        return self._node.ended

    async def _serve(self, start: Start, address: Address) -> None:
        """Serve until told to stop, or until the node ends itself."""
        # Most objects that exist now stay for ever, and those of requests are freed without the garbage collector. So
        # it can ignore the former and run seldom. Each of its passes would stop the node for milliseconds.
        gc.collect()
        gc.freeze()
        gc.set_threshold(GC_COUNT, 20, 20)
        sys.setswitchinterval(SWITCH_S)
        self._sockets.listen(self._listener, self._encrypted(self._node.accept))
        for name, listener in self._redis.items():
            accept = partial(self._node.accept_redis, all_atomic=name == "redis")
            self._sockets.listen(listener, self._encrypted(accept))
        with trio.open_signal_receiver(*handled(self._settings.node.certs)) as signals:
            async with trio.open_nursery() as nursery:
                await nursery.start(self._sockets.run)
                self._tick_loop = TickLoop(
                    self._node,
                    uniform=random.uniform,
                    interval=SyncInterval() if self._settings.node.durability == "interval" else None,
                    pump=self._sockets.pump,
                    dial=lambda peer, where: nursery.start_soon(self._dial, peer, where),
                    sync=self._sockets.sync,
                    ended=lambda why: log.info("stop.ended", why=why),
                )
                nursery.start_soon(self._compute)
                nursery.start_soon(self._erase)
                nursery.start_soon(self._respond_to_handshakes)
                nursery.start_soon(self._scripts.serve)
                nursery.start_soon(self._serve_probes)
                nursery.start_soon(self._announce, start, address)
                nursery.start_soon(self._await_signal, signals)
                self._pacing = Pacing(self._store, thread_pacer())
                try:
                    await self._ticks.run()
                finally:
                    del self._pacing  # ends the pacer, or closing the store would wait for paced threads
                await trio.sleep(TICK_NS / 1e9)  # a signal that came but is not read yet would end the process
                if self.supervision is not None and self._node.cluster.own.status is Status.LEFT:
                    self.supervision.report_departure()  # now, while a signal cannot end the process
                log.info("stop.drained", left=self._node.busy)
                nursery.cancel_scope.cancel()

    async def _await_signal(self, signals: AsyncIterator[int]) -> None:
        async for number in signals:
            if number == signal.SIGHUP:
                self._read_keys()
                continue
            log.info("stop.asked", signal=signal.Signals(number).name)
            notify("STOPPING=1")
            self._turn()
            self._tick_loop.stop(time.monotonic_ns())
            self._ticks.notice()

    def _read_keys(self) -> None:
        """Use new certificates, and the present list of what was revoked. Open connections continue."""
        if self._keys is None:
            return
        try:
            self._keys.reload()
        except ConfigError as error:
            log.warning("keys.unusable", error=str(error), hint="the node keeps its old certificates")
        else:
            self._turn()
            self._node.runner.component(Certificate).validity = self._keys.validity
            self._node.runner.component(Revocations).spread(self._keys.revoked)
            self._sockets.pump()
            self._ticks.notice()
            days = int((self._keys.validity.ends_ms / 1000 - time.time()) // DAY_S)
            log.info("keys.read", days=days, cas=self._keys.ca_count)

    def _encrypted(self, make: Make) -> Make:
        """Let the connections that *make* returns speak TLS, if this node has certificates."""
        keys = self._keys
        if keys is None:
            return make

        def accept(*, crowded: bool) -> Connection | None:
            connection = make(crowded=crowded)
            if connection is not None:
                keys.accept(connection, self._handshakes.submit)
            return connection

        return accept

    async def _respond_to_handshakes(self) -> None:
        """Work off the TLS handshakes that had to wait, a slice at a time."""
        while True:
            await self._handshakes_wait.wait()
            while self._handshakes.waiting:
                await trio.sleep(PAUSE_NS / 1e9)
                responded = self._handshakes.run_slice()
                self._turn()
                for connection in responded:
                    self._sockets.push(connection)
                self._sockets.pump()
            self._handshakes_wait = trio.Event()
            self._hurry("handshakes", wanted=False)

    def _hurry_handshakes(self) -> None:
        self._handshakes_wait.set()
        self._hurry("handshakes", wanted=True)

    def _hurry(self, task: str, wanted: bool) -> None:  # noqa: FBT001 - a callback of `Scripts`
        self._hurried[task] = wanted
        self._sockets.hurry(wanted=any(self._hurried.values()))

    def _check_reach(self) -> None:
        """Refuse to serve without access control, unless the settings of this start ask for that.

        Raises:
            ConfigError: the node has neither keys nor a network that the user trusts. It would serve other machines, or
                what was protected by keys before.
        """
        if self._keys is not None:
            identity.protect(self._store)
        if self._keys is not None or self._settings.node.trusted_network:
            return
        if identity.is_protected(self._store):
            raise ConfigError(
                "this data directory was protected by TLS. Without it, anyone could read and write all data.\n"
                "Pass --certs DIR again, or --trusted-network to turn TLS off"
            )
        for listener in (self._listener, *self._redis.values()):
            host = listener.getsockname()[0]
            if not is_loopback(host):
                raise ConfigError(
                    f"anyone who reaches {host} could read and write all data.\n"
                    "Give the node certificates (dynafast certs create, then --certs DIR), or pass --trusted-network"
                )

    async def _redis_hosts(self, advertised: str) -> dict[str, str]:
        """Return the host of each Redis port that does not listen at the *advertised* one."""
        hosts = {
            name: await redis_host(
                self._names,
                given=getattr(self._settings.node, name).host,
                bound=listener.getsockname()[0],
                advertised=advertised,
                peers_bound=self._listener.getsockname()[0],
            )
            for name, listener in self._redis.items()
        }
        return {name: host for name, host in hosts.items() if host != advertised}

    def _make_node(self, start: Start, address: Address, redis_hosts: dict[str, str]) -> Node:
        config = ClusterConfig(**start.identity.facts.settings())
        shown = self._settings.effective(config, name=start.own.name, host=start.own.host, advertise=address)
        told: dict[str, object] = {name: {"value": item.value, "source": item.source} for name, item in shown.items()}
        for name, bound in self._redis_addresses.items():
            told[name] = {"value": bound, "source": shown[name].source}
        budget = self._store.budget
        for name, size in (("memory", budget.total), ("cache", budget.record_cache)):
            told[name] = {"value": size // MIB, "source": shown[name].source}
        feed, feed_size = self._settings.node.feed, self._settings.node.feed_size * MIB
        node = Node(
            identity=start.identity,
            own=start.own,
            store=self._store,
            group=self._settings.node.durability == "group",
            cache_bytes=budget.record_cache,
            digest_bytes=budget.record_cache // 2,
            secret=next(_random_numbers()),
            stopwatch=lambda: (monotonic_ns(), time.thread_time_ns()),
            starved_ns=_starved_ns,
            background_limit=self._settings.node.background_limit,
            rest_ms=TIMEOUT_MAX_MS,
            seeds=[str(seed) for seed in self._settings.node.join],
            random64=partial(next, _random_numbers()),
            trace=self._events.trace,
            settings=told,
            script_runner=self._scripts,
            redis_hosts=redis_hosts,
            keys=self._keys,
            feed=None if feed is None else FeedLimits(duration_s(feed) * 1000, feed_size),
        )
        if self.supervision is not None:
            node.runner.component(Alarms).neighbours = self.supervision.warnings
        if self._keys is not None:
            certificate = node.runner.component(Certificate)
            certificate.validity, certificate.is_required = self._keys.validity, not self._keys.trusted
        _tell_time(node)
        if self._keys is not None:
            node.runner.component(Revocations).spread(self._keys.revoked)
        return node

    def _turn(self) -> None:
        _tell_time(self._node)

    def _tick(self) -> int | None:
        """Run one tick. Return the nanoseconds until the next, or None once the node has stopped."""
        self._turn()
        if not self._schedule.begin_tick():
            self._node.tick_lightly()
            self._sockets.pump()
            return self._schedule.end_tick()
        self._pacing.tick(time.monotonic())
        self._store.tick()
        cache = self._node.cluster.replica.hot
        cache.resize(self._store.record_cache_capacity(cache.size + cache.digests.size))
        stopped = self._store.fatal is not None or self._tick_loop.tick(time.monotonic_ns())
        self._events.tick(time.monotonic_ns())
        self._node.runner.component(LogLosses).lines = lost_lines()
        return None if stopped else self._schedule.end_tick()

    async def _dial(self, peer: bytes, where: str) -> None:
        """Connect to a peer and serve the connection."""
        try:
            stream, tls = await connect(parse_address(where), self._keys, self._names, DIAL_S)
        except (OSError, DynafastError) as error:
            if self._tick_loop.dialler.is_news(peer, str(error)):
                log.info("peer.unreachable", peer=self._node.cluster.peers[peer].name, address=where, reason=str(error))
            self._turn()
            self._tick_loop.dial_failed(peer, time.monotonic_ns())
            self._ticks.notice()
            return
        self._tick_loop.dialler.connected(peer)
        sock = socket.socket(fileno=stream.socket.detach())
        if peer not in self._node.wanted():
            sock.close()
            return
        self._turn()
        connection = self._node.dial(peer)
        if tls is not None and self._keys is not None:
            connection.filter, connection.caller = tls, self._keys.caller(tls)
        self._sockets.add(sock, connection)
        self._sockets.pump()

    async def _compute(self) -> None:
        """Run the long computations of the core in a thread, so that they do not stop the event loop."""
        while True:
            work = self._node.computations.take()
            if work is None:
                await self._ticks.until(lambda: self._node.computations.waiting)
                continue
            result = await in_thread(work.run, "a computation")
            self._turn()
            work.done(result)
            self._sockets.pump()
            self._ticks.notice()

    async def _erase(self) -> None:
        """Run the eraser in a thread whenever it has work."""
        eraser, outdated = self._store.eraser, 0
        while True:
            before, outdated = outdated, self._node.cluster.replica.outdated
            eraser.deletions += outdated != before  # overwritten values with a TTL must leave the disk too
            try:
                while eraser.due(time.monotonic()):
                    await in_thread(eraser.work, "a compaction")
            except StoreError as error:  # tried again later
                log.warning("store.untidy", error=str(error))
            await self._ticks.after(ERASE_S)

    async def _serve_probes(self) -> None:
        if self._health is not None:
            readiness = Readiness(self._node.cluster, self._node.runner)
            await serve_health(self._health, lambda: "stopping" if self._tick_loop.stopping else readiness.problem())

    async def _announce(self, start: Start, address: Address) -> None:
        """Print that the node is ready: it has its seats and has heard from its peers, or `READY_S` have passed."""
        with trio.move_on_after(READY_S):
            await self._ticks.until(lambda: self._node.serves and not self._tick_loop.dialler.busy)
        words = [f"ready {start.own.name} {address} cluster={start.identity.facts.cluster.hex()}"]
        words += [f"{name}={bound}" for name, bound in self._redis_addresses.items()]
        print(*words, flush=True)  # noqa: T201
        notify("READY=1")


def _tell_time(node: Node) -> None:
    system_ms = time.time_ns() // 1_000_000  # first, see `Clock.turn`
    node.at(monotonic_ns(), system_ms)


def _starved_ns() -> int:
    """Return for how long this thread has waited for a core; 0 if the system does not tell."""
    try:
        with io.FileIO("/proc/thread-self/schedstat") as file:
            return int(file.read(128).split()[1])
    except OSError:
        return 0
