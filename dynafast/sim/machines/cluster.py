"""A simulated cluster: its machines, what its users have done, and the faults in progress. `run` adds the phases."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from math import lcm

from dynafast._ext.clock import from_ms
from dynafast._ext.keys import position_of
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.errors import CorruptRecordError
from dynafast.protocol import partition_at
from dynafast.sim.checks.atomic import OPERATIONS_MAX, AtomicHistory
from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.history import KeyHistory, Kind, ViolationError
from dynafast.sim.machines.disk import record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Network
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.options import ITEMS_FORMAT, RANKS_FORMAT, Options
from dynafast.sim.workloads.collections import COMMANDS
from dynafast.sim.workloads.ranges import key_of

LIVENESS_NS = 120 * SECOND  # after the faults have ended, everything must converge within this time
HEALTHY = frozenset({"ok", "conflict", "too-many-versions"})  # the outcomes that clients themselves can cause
BLINDLY = [Kind.BLIND, Kind.NEWEST, Kind.SESSION]


class SimulatedCluster:
    """A cluster of machines.

    Attributes:
        name: empty, unless it is a further cluster in the same world.
        hosts: the machines that belong to the cluster, or should.
        every_host: all machines of the run, those that have gone too.
        clocks: how far the time of the nodes has been off.
        histories: what the clients of each key asked and were told.
    """

    def __init__(self, options: Options, world: World, name: str = "") -> None:
        self.name = name
        self.options = options
        self.world = world
        self.network = Network(world, latency_us=options.latency_us, jitter_us=options.jitter_us, pieces=options.pieces)
        if options.distance_ms:
            self.network.spread(options.distance_ms)
        self.clocks = ClockWatch(world)
        self.hosts: list[Host] = []
        self.every_host: list[Host] = []
        rng = world.random(name or "cluster")
        self.facts = ClusterFacts(
            cluster=rng.randbytes(16),
            partitions=options.partitions,
            replicas=options.replicas,
            read_quorum=options.r,
            write_quorum=options.w,
        )
        kinds, items = world.random("kinds"), world.random("item keys")
        choices = BLINDLY if options.blind else list(Kind)
        if options.sessions:
            choices = [Kind.SESSION]
        self.histories = [
            KeyHistory(
                key_of(b"key", number, item=items.random() < options.habits.items),
                Kind.CART if options.tour else kinds.choice(choices),
                self.facts.cluster,
                ordered=2 * options.w > options.replicas,
                clocks=self.clocks,
            )
            for number in range(options.keys)
        ]
        self._by_object_key: dict[bytes, KeyHistory] = {}
        self.atomics: list[AtomicHistory] = []
        self.guarded: dict[bytes, None] = {}  # the atomic keys in use: no fault destroys their last copy
        self._wounds: dict[int, Callable[[], object]] = {}  # the faults in progress, and how to end each
        self._wound_count = 0
        self.lasting: list[Callable[[], str | None]] = []  # faults do not end before each of these returns None
        self.lost_data_ns = -1  # when a disk last lost something
        self.slowed_ns = -1  # requests sent up to this time may be answered late, since a machine was slow
        self.members_change = False  # whether a change of the members has begun in this run
        self.changing: list[Host] = []  # machines whose membership an operator is changing
        self.damaged: set[bytes] = set()  # keys of records that were damaged on some disk
        self.faulty = False  # whether faults may strike
        self.votes_lost = False  # whether an old backup has taken back what a node had promised for atomic keys
        self.tails_lost = False  # whether a node with seats has lost acknowledged writes
        self.format = options.format  # the one that clients may rely on
        self.is_lull = False  # whether clients and faults pause
        self.ops = 0
        self.outcomes: Counter[str] = Counter()
        self.unchecked: list[str] = []  # the histories on which the search for an order gave up
        self.excused: Counter[str] = Counter()  # how often the checkers have used each excuse
        self.faults: Counter[str] = Counter()
        self._over = False  # whether clients must begin nothing new

    def partition(self, key: bytes) -> int:
        """Return the partition of a key."""
        return partition_at(position_of(key), self.options.partitions)

    @property
    def running(self) -> list[Host]:
        """The machines of the cluster on which a process runs."""
        return [host for host in self.hosts if host.up]

    @property
    def time(self) -> int:
        """The highest timestamp of any node. All must be up."""
        return max(host.node.coordinator.time for host in self.hosts)

    # ---- what faults use

    def heal_later(self, delay_ns: int, undo: Callable[[], object]) -> None:
        """Call *undo*, which takes a fault back, after *delay_ns*, or earlier if all faults end before that."""
        if not self.faulty:
            delay_ns = 0  # the fault has struck only after all faults had ended
        self._wound_count += 1
        self._wounds[self._wound_count] = undo
        self.world.after(delay_ns, self._heal, self._wound_count)

    def _heal(self, number: int) -> None:
        undo = self._wounds.pop(number, None)
        if undo is not None:
            undo()

    def restart(self, host: Host) -> None:
        """Start a process that is down, if its machine still belongs to the cluster."""
        if host in self.hosts and not host.doomed:
            host.start()

    def lose_data(self) -> None:
        """Note that a disk has lost writes that it had acknowledged."""
        self.lost_data_ns = self.world.now
        for history in self.histories:
            history.data_lost()

    def tail_lost(self, *, everywhere: bool = False) -> None:
        """Note that a disk has lost its last writes.

        Acknowledged writes are among them in durability ``interval``, or if an old backup was put back (*everywhere*).
        The node keeps its seats, so read and write quorums need not meet any more.
        """
        self.lost_data_ns = self.world.now
        self.votes_lost = self.votes_lost or everywhere
        self.tails_lost = self.tails_lost or everywhere or not self.options.group
        for history in self.histories:
            history.tail_lost()
            history.has_lost_tail = self.tails_lost
        if self.tails_lost:
            self.lose_data()

    # ---- machines

    def make_host(self, weight: int = 1) -> Host:
        """Add a machine with an empty disk. It does not belong to the cluster yet."""
        name = f"{self.name or 'n'}{len(self.every_host)}"
        host = Host(self.world, self.network, self.options, self.clocks, name)
        host.weight, host.on_ended = weight, self.host_ended
        host.on_stored = self._stored
        self._locate(host, len(self.every_host))
        self.every_host.append(host)
        return host

    def _locate(self, host: Host, number: int) -> None:
        """Give a new node its host label and its zone. The first nodes get weights that make all zones equal."""
        workers, zones, nodes = self.options.workers, self.options.zones, self.options.nodes
        if number % workers:
            host.label, host.zone = self.every_host[-1].label, self.every_host[-1].zone
        elif zones > 1:
            host.zone = f"z{number // workers % zones}"
        if number < nodes:
            sizes = Counter(other // workers % zones for other in range(nodes))
            host.weight *= lcm(*sizes.values()) // sizes[number // workers % zones]

    def make_heir(self, dead: Host) -> Host:
        """Do as `make_host`, for the replacement of a node. It has the same weight, host label and zone."""
        heir = self.make_host(dead.weight)
        heir.label, heir.zone = dead.label, dead.zone
        return heir

    def _stored(self, host: Host, object_key: bytes) -> None:
        """Show a key's history the record that a node has just written."""
        if len(self._by_object_key) != len(self.histories):  # scenarios add histories as they go
            self._by_object_key = {stored_as(history.key): history for history in self.histories}
        history = self._by_object_key.get(object_key)
        if history is None or not host.up:
            return
        clock = host.node.cluster.clock
        time = clock.now() if clock.verified else max(clock.now(), from_ms(clock.system_ms))
        with suppress(CorruptRecordError):
            if data := host.disk.present(object_key):
                is_replica = bool(host.node.cluster.view.own[self.partition(history.key)])
                history.stored(record_of(data), host.name, time, keeps_ranks=is_replica and self.format > RANKS_FORMAT)

    def welcome(self, host: Host) -> None:
        """Note that a machine belongs to the cluster now."""
        if host not in self.hosts:
            self.hosts.append(host)

    def forget(self, host: Host) -> None:
        """Note that a machine does not belong to the cluster any more."""
        if host in self.hosts:
            self.hosts.remove(host)

    def host_ended(self, host: Host) -> None:
        """Handle a node that has ended itself."""
        raise NotImplementedError

    def begin_change(self, *hosts: Host) -> bool:
        """Note that an operator begins to change the membership of machines; return False if that must not be now."""
        if len(self.changing) >= self.options.most_changes or any(host in self.changing for host in hosts):
            return False
        self.changing += hosts
        self.members_change = True
        return True

    def end_change(self, host: Host) -> None:
        """Note that the change of a machine's membership has been accepted or refused."""
        if host in self.changing:
            self.changing.remove(host)

    # ---- users

    def wait(
        self,
        unrest: Callable[[], str | None],
        limit_ns: int = LIVENESS_NS,
        invariant: str = "comes-to-rest",
        *,
        every_ns: int = 100 * MS,
    ) -> None:
        """Run until *unrest* returns None. Raises ViolationError with *invariant* after *limit_ns*."""
        until = self.world.now + limit_ns
        while (why := unrest()) is not None:
            if self.world.now >= until:
                raise ViolationError(invariant, f"not within {limit_ns // SECOND} s: {why}")
            self.world.run(self.world.now + every_ns)

    def may_go_on(self) -> bool:
        """Whether clients may begin another verb."""
        return self.ops < self.options.ops and not self._over

    def atomic_key(self) -> AtomicHistory:
        """Return the history of the atomic key that clients use now."""
        if not self.atomics or len(self.atomics[-1].operations) >= OPERATIONS_MAX:
            number = len(self.atomics)
            has_items = self.format >= ITEMS_FORMAT
            key = key_of(b"atomic", number, item=has_items and number % 4 != 1 and self.options.habits.items > 0)
            history = AtomicHistory(key, self.clocks, counts=number % 4 == 2)
            if has_items and number % 4 == 1:
                history.collection = self.world.random(f"collection/{number}").choice(list(COMMANDS))
            self.atomics.append(history)
            self.guarded[key] = None
        return self.atomics[-1]

    def finished(self, verb: str, outcome: str) -> None:
        """Count a verb that has ended."""
        self.ops += 1
        if self.ops == self.options.ops:
            self.world.halt()
        name = f"{verb} {outcome}"
        self.outcomes[name] += 1
        self.world.trace(name)
        if self.options.is_healthy and outcome not in HEALTHY:
            raise ViolationError("healthy-serves", f"without any fault, a call has ended as {name!r}")
