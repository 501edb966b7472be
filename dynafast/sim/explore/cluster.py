"""Real nodes in a minimal shell, in which nothing happens unless a step asks for it.

Syncs take no time. Background tasks run only in `Cluster.run_background`, because a tick costs as much as a call.
Elsewhere the adversary takes their place: it decides who suspects whom, and when a record is repaired.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, lru_cache, partial
from itertools import permutations
from random import Random

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record
from dynafast._ext.request.awaiting import leave_silent
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.cluster import identity
from dynafast.core.cluster.entries import INCARNATION_SIZE, started_again
from dynafast.core.cluster.placement import place
from dynafast.core.gc.sweep import MARGIN_MS
from dynafast.core.health.doubt import FOREVER_NS
from dynafast.core.node import Node
from dynafast.core.requests.home_handover import Tenure
from dynafast.errors import InvariantViolation
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.explore.schedule import REPLICAS, Setup, Shape
from dynafast.sim.explore.wires import Channel, Receiver, Wire
from dynafast.sim.machines.disk import Disk, bare, record_of
from dynafast.sim.machines.network import REGIONS
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster

TICK_NS = 300 * MS  # as for an idle node
START_NS = 30 * SECOND  # the nodes must serve within this time
HOPS_MAX = 1000  # of messages between nodes, while no time passes
SLIP_NS = 500 * MS  # more than any skew that is drawn
CACHE_BYTES = 1 << 20

_placing = lru_cache(maxsize=8)(place)


@cache
def _founded(shape: Shape) -> tuple[list[Disk], int]:
    """Return the disks of a new cluster with one partition, in preference order, and the time at which it stopped."""
    primary = REGIONS[0] if shape.primary else None
    scenario = ScenarioCluster(
        nodes=shape.nodes, partitions=1, cold=0.0, feed=None, distance_ms=0, regions=shape.regions, primary=primary
    )
    scenario.begin()
    return [host.disk.copy() for host in scenario.holders(KEY) + scenario.others(KEY)], scenario.world.now


class Machine:
    """One node, with its disk and its clock."""

    def __init__(self, cluster: Cluster, disk: Disk) -> None:
        self._cluster = cluster
        self.disk = disk
        self.skew_ns = 0
        self._lag_ns = 0  # of the monotonic clock
        self.wires: dict[Connection, Wire] = {}  # where the output of each connection goes
        disk.watch = nothing
        disk.reopen()
        known = identity.load(disk)
        assert known is not None
        last = next(entry for entry in identity.load_entries(disk) if entry.id == known.node)
        self.id, self.address = last.id, last.address
        self.node = Node(
            identity=known,
            own=started_again(last, cluster.random.randbytes(INCARNATION_SIZE), address=last.address),
            store=disk,
            group=True,
            random64=partial(cluster.random.getrandbits, 64),
            trace=nothing,
            settings={},
            placing=_placing,
            cache_bytes=CACHE_BYTES,
        )
        self.core = self.node.coordinator
        disk.watch = lambda key: cluster.stored.append(disk.present(key))

    def set_clock(self, skew_ms: int) -> None:
        """Put the node's time *skew_ms* ahead of the true time, which must have advanced by more than `SLIP_NS`.

        The node may have followed a peer that was further ahead, and it never steps back. So its monotonic clock loses
        some time first.
        """
        self.skew_ns = skew_ms * MS
        self._lag_ns += SLIP_NS
        self.fire_timers()
        clock = self.node.cluster.clock
        clock.step(clock.system_ms)

    def feed(self, connection: Connection, data: bytes) -> None:
        """Give the node bytes that have arrived."""
        self.turn(connection.feed, data)

    def turn(self, event: Callable[..., object], *arguments: object) -> None:
        """Tell the node the time, call *event*, and do all that the node asks for in return."""
        core, now_ns = self.core, self._cluster.now_ns + self.skew_ns
        core.at(now_ns - self._lag_ns, EPOCH_MS + now_ns // MS)
        event(*arguments)
        while True:
            core.next_round()
            for connection in (dirty := core.take_dirty()):
                if data := connection.take():
                    self.wires[connection].send(data)
                if connection.full:
                    connection.resume()
            if core.sync_wanted:
                core.synced(self.disk.end_sync(self.disk.begin_sync()))
            elif not (dirty or core.requests_wait):
                return

    def fire_timers(self) -> None:
        """Let the requests in flight see that time has passed."""
        self.turn(self.core.sweep)
        if self.core.has_work:
            self.turn(self.node.run_slice)

    def tick(self) -> None:
        """Let the background tasks do what is due."""
        self.turn(self.node.tick)
        if (work := self.node.computations.take()) is not None:
            self.turn(work.done, work.run())
        self.fire_timers()

    def sweep(self) -> None:
        """Replace the values that have expired by markers."""
        while self.core.replica.gc.sweep(self.core.time - from_ms(MARGIN_MS), lambda *_offered: 0):
            pass

    def record(self, object_key: bytes) -> Record:
        """Return the stored record of a key; an empty one if there is none."""
        data = self.disk.present(object_key)
        return record_of(data) if data else Record()


class Cluster:
    """Nodes that serve, and are connected with each other.

    Attributes:
        busy: the wires on which bytes wait, by name.
        stored: what the nodes have written under the key since `prepare`.
        is_disturbed: whether a node has suspected, skipped or lost a peer since then.
        pausing: the clients whose calls pause, and until when.
    """

    def __init__(self, shape: Shape) -> None:
        disks, stopped_ns = _founded(shape)
        self.now_ns = (stopped_ns // SECOND + 1) * SECOND
        self.random = Random(0)  # noqa: S311 - must be repeatable, not secret
        self.busy: dict[str, Wire] = {}
        self.stored: list[bytes | None] = []
        self.is_disturbed = False
        self.pausing: dict[str, int] = {}
        self.machines = [Machine(self, disk.copy()) for disk in disks]
        self._links: dict[tuple[int, int], tuple[Connection, Channel]] = {}
        self._peers: dict[tuple[int, int], Peer] = {}
        for one, other in permutations(range(shape.nodes), 2):
            self._peers[one, other] = self.machines[one].node.cluster.peers[self.machines[other].id]
            self._dial(one, other)
        if not self.run_background(self._serves, START_NS):
            raise ViolationError("setup", "the explorer's nodes have not begun to serve")

    def _serves(self) -> bool:
        clocks = [machine.node.cluster.clock for machine in self.machines]
        are_right = all(clock.verified and clock.steady_ms == clock.system_ms for clock in clocks)
        return are_right and all(machine.node.serves for machine in self.machines)

    def prepare(self, setup: Setup) -> None:
        """Set the clocks for a trial, and reset what earlier trials have taught the nodes."""
        self.now_ns = (self.now_ns // SECOND + 3) * SECOND
        self.random.seed(setup.ids)
        self.stored.clear()
        self.is_disturbed = False
        homes = self.machines[: setup.replicas : REPLICAS]
        for machine, skew_ms in zip(self.machines, setup.skew, strict=False):
            machine.set_clock(skew_ms)
            machine.node.runner.rest_ms = setup.rest_s * 1000
            machine.core.certain_until_ns = machine.core.homes.lease_ns = FOREVER_NS
            # The worst case: a node takes over as soon as it suspects the home, and the home never learns of that.
            machine.core.homes.tenures[0] = Tenure.SETTLED if machine in homes else Tenure.NEW
        for peer in self._peers.values():
            peer.latency_ns = MS * (1 + self.random.random())  # a get asks the fastest replica

    def records(self) -> list[Record]:
        """Return the distinct records that were stored since `prepare`."""
        return [Record.decode(data) for data in dict.fromkeys(bare(data) for data in self.stored if data)]

    # ---- connections

    def connect(self, caller: str, node: int, receiver: Receiver, *, redis: bool = False) -> Channel:
        """Open a connection to a node, whose responses go to *receiver*."""
        machine = self.machines[node]
        accepted = machine.node.accept_redis() if redis else machine.node.accept()
        assert accepted is not None
        responses = machine.wires[accepted] = Wire(self.busy, f"{node}~{caller}", receiver)
        return Channel(Wire(self.busy, f"{caller}>{node}", partial(machine.feed, accepted)), responses)

    def _dial(self, one: int, other: int) -> None:
        machine = self.machines[one]
        machine.turn(nothing)
        connection = machine.node.dial(self.machines[other].id)
        channel = self.connect(str(one), other, partial(machine.feed, connection))
        self._links[one, other] = connection, channel
        machine.wires[connection] = channel.requests
        machine.turn(nothing)
        channel.flush()

    # ---- steps

    def suspect(self, one: int, other: int) -> None:
        """Let one node suspect another."""
        self._doubt()
        self.machines[one].turn(self.machines[one].core.suspect, self._peers[one, other])

    def skip(self, one: int, other: int) -> None:
        """Let one node find another silent, until the next response."""
        self.is_disturbed = True
        self.machines[one].turn(leave_silent, self.machines[one].core, self._peers[one, other])

    def trust(self, one: int, other: int) -> None:
        """End a suspicion."""
        self._peers[one, other].suspected = False

    def trust_all(self) -> None:
        """End all suspicions."""
        for peer in self._peers.values():
            peer.suspected, peer.silent_ns = False, 0

    @contextmanager
    def trusting(self) -> Iterator[None]:
        """Suspend all suspicions for a ``with`` block."""
        suspected = [peer for peer in self._peers.values() if peer.suspected]
        for peer in suspected:
            peer.suspected = False
        yield
        for peer in suspected:
            peer.suspected = True

    def reset(self, one: int, other: int) -> None:
        """Let one node lose its connection to another, and open a new one."""
        self._doubt()
        connection, channel = self._links[one, other]
        channel.abandon()
        self.machines[one].turn(connection.drop)
        self._dial(one, other)

    def _doubt(self) -> None:
        self.is_disturbed = True
        for machine in self.machines:
            machine.core.certain_until_ns = 0

    def repair(self, source: int, target: int, object_key: bytes) -> None:
        """Merge one node's record into that of another, as anti-entropy and hinted handoff do."""
        record, machine = self.machines[source].record(object_key), self.machines[target]
        if record.context:
            machine.turn(machine.core.replica.merge, object_key, record)

    def deliver_between_nodes(self) -> None:
        """Let the nodes exchange all their messages, while those of clients wait."""
        for _ in range(HOPS_MAX):
            wires = [wire for name, wire in self.busy.items() if name[0].isdigit() and name[2].isdigit()]
            if not wires:
                return
            for wire in wires:
                wire.deliver()
        raise InvariantViolation(f"the nodes have exchanged messages {HOPS_MAX} times without a pause")

    def run_background(self, is_done: Callable[[], bool], limit_ns: int) -> bool:
        """Run the nodes with all their tasks, while the clients' messages wait. Return whether *is_done* came true."""
        for _ in range(limit_ns // TICK_NS):
            self.deliver_between_nodes()
            if is_done():
                return True
            self.now_ns += TICK_NS
            for machine in self.machines:
                machine.tick()
        return False
