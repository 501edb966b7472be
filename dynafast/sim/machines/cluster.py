"""A simulated cluster: its machines, what its users have done, and the faults in progress. `run` adds the phases."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from dynafast._ext.clock import from_ms
from dynafast._ext.keys import item_start, position_of
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.errors import CorruptRecordError
from dynafast.protocol import Status, partition_at
from dynafast.sim.checks.atomic import OPERATIONS_MAX, AtomicHistory
from dynafast.sim.checks.clocks import NEVER, ClockWatch
from dynafast.sim.checks.history import KeyHistory, Kind, ViolationError
from dynafast.sim.checks.losses import Cause, Loss, Restore
from dynafast.sim.checks.seats import Row, SeatWatch
from dynafast.sim.machines.disk import ENTRY, Disk, record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import REGIONS, Network
from dynafast.sim.machines.traffic import Traffic
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.options import Options
from dynafast.sim.workloads.collections import COMMANDS
from dynafast.sim.workloads.ranges import ITEMS_COUNT, key_of
from dynafast.storage.interface import Family

LIVENESS_NS = 120 * SECOND  # after the faults have ended, everything must converge within this time
HEALTHY = frozenset({"ok", "conflict", "too-many-versions"})  # the outcomes that clients themselves can cause
EARLY_ZONE = "rack"  # of the machines that a cluster has before it has regions
BLINDLY = [Kind.BLIND, Kind.NEWEST, Kind.SESSION]


class SimulatedCluster:
    """A cluster of machines.

    Attributes:
        facts: the latest that any node has had. The cluster may gain regions, but its voting seats stay the same.
        open_regions: the names of those that new machines join, in turns.
        name: empty, unless it is a further cluster in the same world.
        hosts: the machines that belong to the cluster, or should.
        every_host: all machines of the run, those that have gone too.
        clocks: how far the time of the nodes has been off.
        seats: where the nodes have believed the seats to be.
        histories: what the clients of each key asked and were told.
        losses: what faults have taken from disks, by object key.
        audit, traffic: given to each new machine, if the run watches what disks write and nodes send.
    """

    def __init__(self, options: Options, world: World, name: str = "") -> None:
        self.name = name
        self.options = options
        self.world = world
        self.network = Network(world, latency_us=options.latency_us, jitter_us=options.jitter_us, pieces=options.pieces)
        if options.regions:
            self.network.separate(options.distance_ms)
        elif options.distance_ms:
            self.network.spread(options.distance_ms)
        self.clocks = ClockWatch(world)
        self.seats = SeatWatch(world, options.partitions)
        self.hosts: list[Host] = []
        self.every_host: list[Host] = []
        rng = world.random(name or "cluster")
        self.facts = ClusterFacts(
            cluster=rng.randbytes(16),
            partitions=options.partitions,
            replicas=options.replicas * max(1, len(options.first_regions)),
            read_quorum=options.r,
            write_quorum=options.w,
            regions=options.first_regions,
            primary=options.primary if options.first_regions else None,
        )
        self.open_regions = sorted(options.first_regions or REGIONS[:1], key=lambda name: name != options.primary)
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
                region=number % max(1, options.regions),
            )
            for number in range(options.keys)
        ]
        if options.habits.whole_ranges and choices == list(Kind) and not options.tour:
            # A client deletes or renews only items of one kind together, so a key needs several of those for a page.
            for number, history in enumerate(self.histories):
                if item_start(history.key):
                    history.kind = (Kind.SESSION, Kind.CART)[(world.seed + number // ITEMS_COUNT) % 2]
        self._by_object_key: dict[bytes, KeyHistory] = {}
        self.atomics: list[AtomicHistory] = []
        self.guarded: dict[bytes, None] = {}  # the atomic keys in use: no fault destroys their last copy
        self._wounds: dict[int, Callable[[], object]] = {}  # the faults in progress, and how to end each
        self._wound_count = 0
        self.lasting: list[Callable[[], str | None]] = []  # faults do not end before each of these returns None
        self.restores: list[Restore] = []  # the old copies of data directories that have gone undetected
        self.losses: defaultdict[bytes, list[Loss]] = defaultdict(list)
        self.audit: Callable[[Host, Family, bytes, bytes | None, bytes | None], None] | None = None
        self.traffic: Traffic | None = None
        self.idle_ns = 0  # how much time the run has skipped
        self.slowed_ns = -1  # requests sent up to this time may be answered late, since a machine was slow
        self.unheard_opening_ns = -1  # when nodes have last told each other that a region with seats is empty
        self.changing: list[Host] = []  # machines whose membership an operator is changing
        self.procedures: list[Iterator[int]] = []  # series of such changes that an operator has yet to finish
        self.has_accepted_loss = False  # whether an operator has asked for a removal with --accept-loss
        self.corrupt_keys: set[bytes] = set()  # keys of records that were corrupted on some disk
        self.expects_invalid = False  # whether requests are in flight that a drill has made invalid on purpose
        self.faulty = False  # whether faults may strike
        self.awaits_gc = False  # whether clients and faults pause for that reason
        self.is_calm = False  # whether faults pause, so that an operator gets on
        self.ops = 0
        self.ops_allowed = NEVER  # clients pause once they have done so many
        self.ops_for_a_move = 0  # and may do so many more as soon as a seat is on its way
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

    @property
    def voting_seats(self) -> range:
        """The numbers of the seats that vote on atomic keys."""
        primary = self.facts.primary_region
        return range(self.facts.replicas) if primary is None else self.facts.seats_in(primary)

    @property
    def is_lull(self) -> bool:
        """Whether clients pause."""
        return self.awaits_gc or (self.ops >= self.ops_allowed and self.may_continue())

    def count_hosts(self, region: str) -> int:
        """Return how many hosts a region has."""
        return len({host.label for host in self.hosts if self.facts.regions[host.region] == region})

    def primary_lacks_hosts(self) -> bool:
        """Whether the primary has some hosts, but too few to take back the voting seats that it has given away."""
        facts = self.facts
        if facts.primary is None or not 0 < self.count_hosts(facts.primary) < facts.local_replicas:
            return False

        # While a node leaves, the primary may be closing.
        if any(host.node.cluster.own.status in (Status.LEAVING, Status.LEFT) for host in self.running):
            return False
        others = [host for host in self.running if host.region != facts.primary_region]
        return any(any(host.node.cluster.voters.own) for host in others)

    # ---- what faults use

    def may_strike(self) -> bool:
        """Whether another fault may begin now."""
        return self.faulty and len(self._wounds) < self.options.most_faults and not (self.awaits_gc or self.is_calm)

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
            if not host.up and self._is_stranded(host):
                host.seeds = [other.address for other in self.hosts if other is not host]
            host.start()

    def _is_stranded(self, host: Host) -> bool:
        """Whether all members that a machine's disk lists have gone, so that its operator must pass ``--join``."""
        others = [other for other in self.hosts if other is not host]
        return not any(host.disk.last_written(Family.META, ENTRY + other.id) for other in others)

    def lose_records(self, host: Host, keys: list[KeyHistory] | None = None) -> None:
        """Note that a machine is about to lose its records of *keys* (None: of all), or that they count no more."""
        for history in self.histories if keys is None else keys:
            history.forget_ranks(host.name)
        for key in host.disk.object_keys() if keys is None else [stored_as(history.key) for history in keys]:
            self.lose_object(host, key)

    def lose_object(self, host: Host, object_key: bytes) -> None:
        """Note that a machine is about to lose one record. For a key with a history, call `lose_records` instead."""
        if had := host.disk.context(object_key):
            self._note_loss(object_key, Loss(Cause.DISK, host.name, self.world.now, had, {}))

    def _note_loss(self, object_key: bytes, loss: Loss) -> None:
        self.losses[object_key].append(loss)
        if (history := self._history_at(object_key)) is not None:
            history.losses.events.append(loss)

    def history_of(self, key: bytes) -> KeyHistory | None:
        """Return the history of a key, if it has one."""
        return self._history_at(stored_as(key))

    def _history_at(self, object_key: bytes) -> KeyHistory | None:
        if len(self._by_object_key) != len(self.histories):  # scenarios add histories as they go
            self._by_object_key = {stored_as(history.key): history for history in self.histories}
        return self._by_object_key.get(object_key)

    def cut_power(self, host: Host, *, silent: bool = True, whole_tail: bool = False) -> None:
        """Turn a machine off as `Host.lose_power` does, and note what its disk has lost."""
        before = host.disk.copy()
        if host.lose_power(silent=silent, whole_tail=whole_tail):
            self._note_rollback(host, before, Cause.UNSYNCED if self.options.group else Cause.TAIL)

    def restore_directory(self, host: Host, copy: Disk) -> None:
        """Put an old *copy* of its disk into a machine that is down, which no node can tell from a power cut."""
        before, host.disk = host.disk, copy
        self.restores.append(Restore(host.label, self.world.now, self._note_rollback(host, before, Cause.RESTORE)))

    def _note_giving_up(self, host: Host, start: bytes, end: bytes) -> None:
        """Note the copies in a range of object keys that a node is about to delete because of a corrupt file."""
        for history in self.histories:
            if start <= (key := stored_as(history.key)) < end and (had := host.disk.context(key)):
                history.losses.given_up.append(Loss(Cause.DISK, host.name, self.world.now, had, {}))

    def _note_rollback(self, host: Host, before: Disk, cause: Cause) -> frozenset[bytes]:
        """Note the losses of a machine whose disk was like *before*, and return the object keys that differ."""
        changed = frozenset(key for key, _ in before.contents().items() ^ host.disk.contents().items())
        for history in self.histories:
            history.forget_ranks(host.name)
        for key in sorted(changed):
            had = before.context(key) or {}
            if not had and (known := self._history_at(key)) is not None:  # it may be corrupt, or just deleted
                had = known.reached.get(host.name, {})
            self._note_loss(key, Loss(cause, host.name, self.world.now, had, host.disk.context(key) or {}))
        return changed

    # ---- machines

    def make_host(self, weight: int = 1, zone: str | None = None) -> Host:
        """Add a machine with an empty disk. It does not belong to the cluster yet. *zone* applies only with regions."""
        name = f"{self.name or 'n'}{len(self.every_host)}"
        host = Host(self.world, self.network, self.options, self.clocks, name)
        host.weight, host.on_ended = weight, self.host_ended
        host.on_stored, host.on_seats, host.on_giving_up = self._stored, self._see_seats, self._note_giving_up
        host.audit, host.traffic = self.audit, self.traffic
        if self.options.regions:
            machine, worker = divmod(len(self.every_host), self.options.workers)
            turn = self.open_regions[machine % len(self.open_regions)]
            host.zone = zone or (turn if self.facts.regions else EARLY_ZONE)
            if worker and self.every_host[-1].zone == host.zone:
                host.label = self.every_host[-1].label
            host.region = self.facts.region_of(host.zone)
            self.network.locate(name, (self.facts.regions or REGIONS)[host.region])
        else:
            self._locate(host, len(self.every_host))
        self.every_host.append(host)
        return host

    def _locate(self, host: Host, number: int) -> None:
        """Give a new node its host label and its zone. Hosts take the zones in turn, so these are mostly unequal."""
        workers, zones = self.options.workers, self.options.zones
        if number % workers:
            host.label, host.zone = self.every_host[-1].label, self.every_host[-1].zone
        elif zones > 1:
            host.zone = f"z{number // workers % zones}"

    def make_heir(self, dead: Host) -> Host:
        """Do as `make_host`, for the replacement of a node. It has the same weight, host label and zone."""
        heir = self.make_host(dead.weight, dead.zone)
        heir.label, heir.zone = dead.label, dead.zone
        return heir

    def _stored(self, host: Host, object_key: bytes) -> None:
        """Show a key's history the record that a node has just written."""
        history = self._history_at(object_key)
        if history is None or not host.up:
            return
        clock = host.node.cluster.clock
        time = clock.now() if clock.verified else max(clock.now(), from_ms(clock.system_ms))
        with suppress(CorruptRecordError):
            if data := host.disk.present(object_key):
                seats = host.node.cluster.local_view.own[self.partition(history.key)]
                is_replica = bool(seats) and host.region == history.region
                history.stored(record_of(data), host.name, time, keeps_ranks=is_replica)
        if host.node.cluster.own.status is Status.LEAVING:  # it hands its hints to other nodes
            self.seats.move(self.partition(history.key))
        if history.losses.events and (shared := self._shared_by_seats(history.key)):
            history.losses.shared.append((self.world.now, shared))

    def _shared_by_seats(self, key: bytes) -> dict[int, int]:
        """Return what the records of a key cover on all of its seats, or nothing while a seat has no running owner."""
        partition, served, contexts = self.partition(key), 0, []
        for host in self.running:
            if host.counts and (seats := host.node.cluster.view.own[partition]):
                served |= seats
                contexts.append(host.disk.context(stored_as(key)) or {})
        if served.bit_count() < self.facts.replicas:
            return {}
        return {actor: min(context.get(actor, 0) for context in contexts) for actor in contexts[0]}

    def _see_seats(self, host: Host, partitions: Iterable[int]) -> None:
        """Show `seats` what a node now knows of some partitions, or that it is down."""
        if host.up and host.counts and host.node.cluster.facts.regions != self.facts.regions:
            self._see_facts(host)
        if self.ops_for_a_move and host.up and host.node.cluster.seats.moving:
            self.ops_allowed, self.ops_for_a_move = self.ops_allowed + self.ops_for_a_move, 0
        for partition in partitions:
            row = None
            if host.up:
                cluster = host.node.cluster
                holders = cluster.view.holders[partition]
                owners, targets = frozenset(peer.id for peer in holders), frozenset(cluster.targets(partition))
                row = Row(len({peer.host for peer in cluster.local_view.holders[partition]}), owners, targets)
            self.seats.see(host.name, partition, row)

    def _see_facts(self, host: Host) -> None:
        """Follow a node that has gained a region. Raises ViolationError if another member has gained another."""
        facts = host.node.cluster.facts
        for other in self.running:
            names = zip(facts.regions, other.node.cluster.facts.regions, strict=False)
            if other.counts and any(one != two for one, two in names):
                raise ViolationError("views-converge", f"{host.name} and {other.name} have added different regions")
        if facts.region_count >= self.facts.region_count:
            self.facts = facts

    def welcome(self, host: Host) -> None:
        """Note that a machine belongs to the cluster now."""
        if host not in self.hosts:
            self.hosts.append(host)

    def forget(self, host: Host) -> None:
        """Note that a machine does not belong to the cluster any more."""
        self.lose_records(host)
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

    def may_continue(self) -> bool:
        """Whether clients may begin another verb."""
        return self.ops < self.options.ops and not self._over

    def atomic_key(self) -> AtomicHistory:
        """Return the history of the atomic key that clients use now."""
        if not self.atomics or len(self.atomics[-1].operations) >= OPERATIONS_MAX:
            number = len(self.atomics)
            key = key_of(b"atomic", number, item=number % 4 != 1 and self.options.habits.items > 0)
            history = AtomicHistory(key, self.clocks, counts=number % 4 == 2)
            if number % 4 == 1:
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
