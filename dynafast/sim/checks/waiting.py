"""Checks which calls wait for the other side of a split.

A call that begins after the nodes have noticed the split does not, unless its client has sent a write there. Nor does
an increment of a counter, since others wait behind it. A call that has begun before does not give up early.

Most faults of a run end sooner than a call's timeout, so they cannot show that. This check therefore splits a converged
cluster, and keeps it split. Calls of every kind begin around that moment, with a long timeout.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from random import Random
from typing import Any

from dynafast._ext.client.messages import Request
from dynafast.client.calls import Call, CallSteps
from dynafast.client.calls.items import Items
from dynafast.client.counters import calls
from dynafast.client.counters.layout import Series
from dynafast.client.counters.memory import memory_of
from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.operators import OperatorRequest
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND, US
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep

INVARIANT = "split-ends-calls"
LIMIT_NS = 2 * SECOND
TIMEOUT_MS = 30_000
ADD = "counter add"

# Distance adds to the limit, since a client takes several round trips to tell a silent node from a distant one.
TRIPS = 15


@dataclass(slots=True)
class WatchedCall:
    """A call around a split. It has not ended while *ended_ns* is None."""

    kind: str
    caller: str
    key: bytes
    began_ns: int
    ended_ns: int | None = None
    error: DynafastError | None = None


def check_split(sim: SimulatedCluster, near: Sequence[Host], rng: Random, *, keys: int = 2) -> None:
    """Cut some hosts off while their clients call each verb on so many *keys*, and check when the calls end."""
    _LastingSplit(sim, near, rng, keys).run()


class _WatchedProgram(Program):
    """A program that remembers where it has sent writes."""

    def __init__(self, sim: SimulatedCluster, name: str, region: int) -> None:
        super().__init__(sim, f"{name} in a split", timeout_ms=TIMEOUT_MS, region=region)
        self.writes: set[tuple[object, str]] = set()  # keys and addresses

    def sending(self, request: Request, address: str) -> None:
        """See `Program`."""
        if request.op == Op.PUT or (request.op == Op.CHANGE and request.fields[1] != "get"):
            self.writes.add((request.fields[0], address))


class _LastingSplit:
    """Three programs are connected beforehand: a busy one, an idle one, and one that still reaches all nodes."""

    def __init__(self, sim: SimulatedCluster, near: Sequence[Host], rng: Random, keys: int) -> None:
        self._sim = sim
        self._rng = rng
        self._near = near
        self._far = [host for host in sim.hosts if host not in near]
        self._region = rng.choice(near).region
        self._keys = [b"split-%d" % number for number in range(keys)]
        self._trip_ns = trip_ns(sim)
        self._calls: list[WatchedCall] = []

    def run(self) -> None:
        sim = self._sim
        busy, idle, everywhere = programs = [self._program(name) for name in ("busy", "idle", "everywhere")]
        for program in programs:
            self._call_each(program, spread_ns=0)
        sim.wait(self._open_call, invariant=INVARIANT)
        self._calls.clear()
        idle.writes.clear()
        # The first put of a counter's lane is retried as any put is, and later ones are not. So both must meet a split.
        memory_of(idle.core).lanes.clear()

        # Some of these calls are in flight when the split begins, and the others begin before it is noticed.
        self._call_each(busy, spread_ns=4 * self._trip_ns)
        sim.world.run(sim.world.now + 2 * self._trip_ns)
        places = [busy.place, idle.place, *(host.name for host in self._near)]
        pairs = list(product(places, (host.name for host in self._far)))
        for one, other in pairs:
            sim.network.block(one, other)
            sim.network.block(other, one)
        split_ns = sim.world.now
        self._call_each(busy, spread_ns=500 * MS)
        self._call_each(everywhere, spread_ns=500 * MS)
        sim.wait(self._unnoticed, invariant=INVARIANT, every_ns=20 * MS)

        # A refusal says how long ago the node noticed. Its client cannot tell how long that refusal was on its way.
        sim.world.run(sim.world.now + 2 * self._trip_ns + max(5 * MS, 3 * sim.options.jitter_us * US))
        self._call_each(idle, spread_ns=0)
        self._send_unstamped()
        sim.world.run(sim.world.now + LIMIT_NS + TRIPS * self._trip_ns)
        self._check_ended(idle, may_wait=(busy, everywhere))
        self._check_increments(everywhere)
        self._check_patience(split_ns)
        for program in programs:
            program.stop()
        for one, other in pairs:
            sim.network.unblock(one, other)
            sim.network.unblock(other, one)

    def _program(self, name: str) -> _WatchedProgram:
        program = _WatchedProgram(self._sim, name, self._region)
        network = self._sim.network
        network.locate(name, network.region(next(host.name for host in self._near if host.region == self._region)))
        program.place = name
        return program

    def _call_each(self, program: Program, *, spread_ns: int) -> None:
        for key in self._keys:
            own = program.place.encode() + key
            for kind, begin in verbs(own).items():
                delay_ns = self._rng.randrange(spread_ns + 1)
                watched = WatchedCall(kind, program.place, _key_of(own, kind), self._sim.world.now + delay_ns)
                self._calls.append(watched)
                program.spawn(self._watch(program, begin, watched))

    def _watch(self, program: Program, begin: Begin, watched: WatchedCall) -> Script[None]:
        yield Sleep(watched.began_ns - self._sim.world.now)
        try:
            yield from program.calling(begin)
        except DynafastError as error:
            watched.error = error
        watched.ended_ns = self._sim.world.now

    def _send_unstamped(self) -> None:
        """Send writes without a timestamp, as a node does for Redis clients. Only nodes can retry or give up those."""
        options = {"timeout": TIMEOUT_MS}
        for host, key in product(self._near, self._keys):
            requests: dict[Op, list[Any]] = {
                Op.PUT: [key, b"", None, self._rng.randbytes(16), options | {"overwrite": True}],
                Op.CHANGE: [key, "add", 1, self._rng.randbytes(16), options],
            }
            for op, fields in requests.items():
                watched = WatchedCall(f"{op.name} without a timestamp", host.name, key, self._sim.world.now)
                self._calls.append(watched)
                OperatorRequest(self._sim, host, op, fields, partial(self._responded, watched))

    def _responded(self, watched: WatchedCall, _response: object) -> None:
        watched.ended_ns = self._sim.world.now

    def _unnoticed(self) -> str | None:
        for side, other_side in ((self._near, self._far), (self._far, self._near)):
            for host, other in product(side, other_side):
                if host.node.cluster.peers[other.id].usable:
                    return f"{host.name} has not noticed that {other.name} is cut off"
        return None

    def _open_call(self) -> str | None:
        return next((f"a {one.kind} of {one.caller} waits" for one in self._calls if one.ended_ns is None), None)

    def _check_ended(self, idle: _WatchedProgram, may_wait: Sequence[Program]) -> None:
        sent_across = {key for key, address in idle.writes if any(host.address == address for host in self._far)}
        for one in self._calls:
            is_early = any(one.caller == program.place for program in may_wait)
            if one.ended_ns is None and (one.kind == ADD or not (is_early or one.key in sent_across)):
                raise ViolationError(INVARIANT, f"a {one.kind} of {one.caller} waits")

    def _check_patience(self, split_ns: int) -> None:
        for one in self._calls:
            if one.error is not None and one.kind != ADD and one.began_ns <= split_ns:
                raise ViolationError(INVARIANT, f"a {one.kind} of {one.caller} gives up early: {one.error}")

    def _check_increments(self, everywhere: Program) -> None:
        """A counter needs only W hosts, even for a put that was in flight. Other writes may stay uncertain."""
        hosts = {machine_of(host) for host in self._near if host.region == self._region}
        if len(hosts) < self._sim.options.w:
            return
        for one in self._calls:
            if one.kind == ADD and one.error is not None and one.caller != everywhere.place:
                raise ViolationError(INVARIANT, f"a {ADD} of {one.caller} fails with {len(hosts)} hosts: {one.error}")


def trip_ns(sim: SimulatedCluster) -> int:
    """Return about how long the longest round trip takes."""
    options = sim.options
    return 2 * ((options.distance_ms + options.client_distance_ms) * MS + options.latency_us * US)


def machine_of(host: Host) -> str:
    """Return the name that the workers of one machine share."""
    return host.node.cluster.own.host


def _key_of(stem: bytes, kind: str) -> bytes:
    return stem + b"/" + kind.encode()


def verbs(stem: bytes) -> dict[str, Begin]:
    """Return a call of each kind that takes its own way through the client or the nodes. Each has a key of its own."""
    kinds: dict[str, Callable[[bytes, Call], CallSteps[Any]]] = {
        "get": lambda key, call: call.get(key),
        "strict get": lambda key, call: call.get(key, sloppy=False),
        "put": lambda key, call: call.put(key, b""),
        "overwrite": lambda key, call: call.put(key, b"", overwrite=True),
        "update": lambda key, call: call.update(key, lambda _old: b""),
        "delete": lambda key, call: call.delete(key),
        "range": lambda key, call: call.range_page(Items(key, atomic=False), None),
        "atomic get": lambda key, call: call.change(key, "get", None, {}, timeout=None),
        "atomic increment": lambda key, call: call.change(key, "add", 1, {}, timeout=None),
        "scan": lambda key, call: call.keys(key, None, r=None, timeout=None),
        "status": lambda _key, call: call.status(),
        ADD: lambda key, call: calls.add(call, Series(key), 1, {}),
    }
    return {kind: partial(begin, _key_of(stem, kind)) for kind, begin in kinds.items()}
