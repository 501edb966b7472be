"""A few nodes of the core in one process: memory stores, byte pipes for connections, virtual time, seeded randomness.

Drives nodes as a shell does, and only so. Frames are delivered in whatever pieces a test asks for.

A cluster starts in the current format, and already formed. While a test waits, the time in which servers would sleep is
skipped.
"""

import random
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from typing import Any

import cbor2

from dynafast._ext.data.replica import DEFAULT_CACHE_BYTES
from dynafast._ext.wire.connection import Connection
from dynafast.core.cluster import placement
from dynafast.core.cluster.compatibility import own_release
from dynafast.core.cluster.entries import FIRST_VERSION, INCARNATION_SIZE, Entry, started_again
from dynafast.core.cluster.identity import ClusterFacts, Identity, load, load_entries, save
from dynafast.core.cluster.seats import Seat, pack
from dynafast.core.connections.access import Credentials
from dynafast.core.node import Node
from dynafast.core.redis.service import ScriptRunner
from dynafast.core.requests.home_handover import Tenure
from dynafast.protocol import Op, Status
from dynafast.shell.tick_schedule import IDLE_NS, TickSchedule
from dynafast.storage.interface import ON_DISK, Place
from dynafast.storage.memory import MemoryStore

MS = 1_000_000
EPOCH_MS = 1_700_000_000_000
STEP_NS = 5 * MS  # how long a sync or a read of the disk takes
CAN_TOUCH = 8  # a flag in the receipt of a get (docs/reference/protocol.md)

_place = cache(placement.place)


class ColdStore(MemoryStore):
    """A memory store of which some objects are on the disk alone.

    Attributes:
        cold: the keys of clients, or None for all, that only `get_many` finds.
    """

    def __init__(self) -> None:
        self.cold: set[bytes] | None = set()
        super().__init__()

    def peek(self, key: bytes) -> bytes | Place | None:
        cold = key not in self.staged and (self.cold is None or key[8:] in self.cold)
        return ON_DISK if cold else super().peek(key)


class Pipe:
    """A client's end of one connection to a node: sends frames, collects the answers, decoded by plain cbor2."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.connection = member.node.accept()
        self.received = b""
        self.next_id = 1
        member.ends[self.connection] = self._take

    def _take(self, data: bytes) -> None:
        self.received += data

    def hello(self, **fields: object) -> list[Any]:
        if fields.get("role") == "peer":
            fields = own_release() | fields
        self.send([Op.HELLO, 0, {"version": 1, "role": "client", **fields}])
        return self.answers()[0]

    def send(self, message: list[Any]) -> None:
        self.send_raw(framed(cbor2.dumps([int(message[0]), *message[1:]])))

    def send_raw(self, data: bytes) -> None:
        self.member.cluster.enter(self.member)
        self.connection.feed(data)
        self.member.cluster.pump(self.member)

    def answers(self) -> list[list[Any]]:
        """Return the answers that have come, and forget them."""
        found = []
        while len(self.received) >= 4:
            length = int.from_bytes(self.received[:4], "big")
            assert len(self.received) >= 4 + length, "half a frame"
            found.append(cbor2.loads(self.received[4 : 4 + length]))
            self.received = self.received[4 + length :]
        return [list(item) for item in found]

    def ask(self, op: Op, *fields: Any, wait_ms: int = 10_000) -> list[Any]:
        """Send a request; run the cluster until its answer is there; return ``[op, id, ...]``."""
        id = self.next_id
        self.next_id += 1
        self.send([op, id, *fields])
        found: list[list[Any]] = []

        def there() -> bool:
            found.extend(self.answers())
            return any(answer[1] == id for answer in found)

        self.member.cluster.run_until(there, limit_ms=wait_ms)
        return next(answer for answer in found if answer[1] == id)


def framed(item: bytes) -> bytes:
    return len(item).to_bytes(4, "big") + item


class Member:
    """One node with its store, its links and its shell's duties."""

    def __init__(self, cluster: Cluster, name: str, store: ColdStore, *, group: bool) -> None:
        self.cluster = cluster
        self.name = name
        self.store = store
        self.group = group
        self.node: Node
        self.schedule: TickSchedule
        self.up = False
        self.syncing = True  # a test may hold flushes back
        self.reading = True  # and reads of the disk
        self.admitting = True  # and the rounds in which waiting requests begin
        self.blocked: set[Connection] = set()  # their sockets are full, so a shell would not resume them
        self.ends: dict[Connection, Callable[[bytes], None]] = {}
        self.events: list[tuple[str, dict[str, object]]] = []

    def trace(self, event: str, /, **fields: object) -> None:
        self.events.append((event, fields))

    def next_tick_ns(self) -> int:
        """Return when a server in this state would tick next."""
        return self.node.runner.now_ns + self.schedule.wait_ns()

    def next_turn_ns(self) -> int:
        """Return when it would next have anything to do, if nothing arrived."""
        node = self.node
        uses_disk = (self.syncing and node.sync_wanted) or (self.reading and node.reads_wanted)
        return self.cluster.now_ns if uses_disk or node.has_work or node.computations.waiting else self.next_tick_ns()

    def tick_if_due(self) -> None:
        if self.schedule.wait_ns():
            return
        if self.schedule.begin_tick():
            self.node.tick()
        else:
            self.node.tick_lightly()
        self.schedule.end_tick()


class Cluster:
    """Several members under one virtual clock.

    Attributes:
        skips_idle_time: False lets every member tick in every step of 5 ms, even while a test waits.
    """

    skips_idle_time = True

    def __init__(
        self,
        count: int,
        *,
        replicas: int = 3,
        partitions: int = 16,
        r: int = 2,
        w: int = 2,
        seed: int = 1,
        group: bool = True,
        cache_bytes: int = DEFAULT_CACHE_BYTES,
        keys: Credentials | None = None,
        script_runner: ScriptRunner | None = None,
    ) -> None:
        self.script_runner = script_runner
        self.keys = keys
        self.cache_bytes = cache_bytes
        self.delays: dict[tuple[str, str], int] = {}  # (near, far) -> how long frames take, in ns
        self.late: list[tuple[int, Member, Connection, bytes]] = []
        self.now_ns = 1_000 * MS
        self.rng = random.Random(f"{seed}/cluster")
        self.members: list[Member] = []
        self.held: dict[tuple[str, str], list[tuple[Connection, bytes]]] = {}
        self._underway: deque[tuple[Member, Connection, bytes]] = deque()
        self.facts = ClusterFacts(
            cluster=self.rng.randbytes(16),
            partitions=partitions,
            replicas=replicas,
            read_quorum=r,
            write_quorum=w,
        )
        self._form([Member(self, f"n{number}", ColdStore(), group=group) for number in range(count)])

    def _form(self, members: list[Member]) -> None:
        """Start *members* as if they had joined long ago: each knows the others, has its seats, and is a home."""
        entries = self._seated([self._new_entry(member) for member in members])
        for member, own in zip(members, entries, strict=True):
            self._install(member, own, [entry for entry in entries if entry is not own])
        self.step()
        self.settle()
        self.settle_homes()

    def _seated(self, entries: list[Entry]) -> list[Entry]:
        """Return *entries* with the seats that the placement gives them."""
        partitions, replicas = self.facts.partitions, self.facts.replicas
        members = tuple(placement.Member(id=it.id, weight=it.weight, zone=it.zone, host=it.host) for it in entries)
        placed = _place(members, partitions=partitions, replicas=replicas)
        seats: dict[bytes, list[Seat]] = {entry.id: [] for entry in entries}
        for partition in range(partitions):
            row = placed.ring.at(partition)
            for seat in range(replicas):
                seats[placed.members[row[seat % len(row)]].id].append(Seat(partition, seat, 1))
        return [replace(entry, status=Status.UP, seats=pack(seats[entry.id])) for entry in entries]

    def add(
        self,
        name: str,
        *,
        group: bool = True,
        weight: int = 1,
        host: str | None = None,
        id: bytes | None = None,
        told: list[Any] | None = None,
        zone: str = "z",
    ) -> Member:
        """Start a new member, which then joins the cluster.

        *told*: the entries that a seed has answered with; None: those that the first member knows.
        """
        member = Member(self, name, ColdStore(), group=group)
        seed = next((other for other in self.members if other.up), None)
        known = [] if seed is None else list(seed.node.cluster.membership.entries.values())
        if told is not None:
            known = [Entry.from_wire(fields) for fields in told]
        if seed is not None:
            self.facts = seed.node.cluster.facts
        self._install(member, replace(self._new_entry(member, weight=weight, host=host, id=id), zone=zone), known)
        return member

    def _new_entry(self, member: Member, *, weight: int = 1, host: str | None = None, id: bytes | None = None) -> Entry:
        return Entry(
            id=id or self.rng.randbytes(8),
            name=member.name,
            address=member.name,
            weight=weight,
            zone="z",
            host=host or member.name,
            status=Status.JOINING,
            generation=member.store.boot,
            version=FIRST_VERSION,
            incarnation=self.rng.randbytes(INCARNATION_SIZE),
            seats=b"",
        )

    def _install(self, member: Member, own: Entry, others: list[Entry]) -> None:
        save(member.store, Identity(node=own.id, facts=self.facts), [*others, own])
        self._boot(member, own)
        self.members.append(member)

    def _boot(self, member: Member, own: Entry) -> None:
        member.node = Node(
            identity=load(member.store),
            own=own,
            store=member.store,
            group=member.group,
            random64=lambda: self.rng.getrandbits(64),
            trace=member.trace,
            settings={},
            placing=_place,
            cache_bytes=self.cache_bytes,
            keys=self.keys,
            script_runner=self.script_runner,
        )
        member.schedule = TickSchedule(member.node)
        member.store.sync()
        member.up = True

    def crash(self, member: Member) -> None:
        """Power cut: what was not synced is gone, connections break."""
        self.kill(member)
        member.store.crash()

    def kill(self, member: Member) -> None:
        """The process ends; what the store accepted stays."""
        member.up = False
        for other in self.members:
            for connection in list(other.ends):
                target = other.ends[connection]
                if isinstance(target, Link) and (target.near is member or target.far is member):
                    target.cut()
        member.ends.clear()

    def restart(self, member: Member) -> None:
        """Start again from what the store has."""
        last = next(entry for entry in load_entries(member.store) if entry.id == member.node.cluster.own.id)
        self._boot(member, started_again(last, self.rng.randbytes(INCARNATION_SIZE)))

    def client(self, number: int) -> Pipe:
        pipe = Pipe(self.members[number])
        assert pipe.hello()[0] == Op.HELLO
        return pipe

    def hold(self, near: Member, far: Member) -> None:
        """Clog the way from *near* to *far*: frames wait until `release`."""
        self.held.setdefault((near.name, far.name), [])

    def release(self, near: Member, far: Member) -> None:
        for connection, data in self.held.pop((near.name, far.name), []):
            if not connection.lost:
                self.enter(far)
                connection.feed(data)
                self.pump(far)

    def deliver(self, target: Member, connection: Connection, data: bytes) -> None:
        """Hand data to one end of a connection, after whatever is being delivered now: answers do not nest."""
        self._underway.append((target, connection, data))
        if len(self._underway) > 1:
            return
        while self._underway:
            target, connection, data = self._underway[0]
            if target.up and not connection.lost:
                self.enter(target)
                connection.feed(data)
                self.pump(target)
            self._underway.popleft()

    # ---- the shell's duties

    def enter(self, member: Member) -> None:
        member.node.at(self.now_ns, EPOCH_MS + self.now_ns // MS)

    def pump(self, member: Member) -> None:
        for connection in member.node.take_dirty():
            end = member.ends.get(connection)
            while True:
                data = connection.take()
                if not data and connection.full and connection not in member.blocked:
                    connection.resume()
                    data = connection.take()
                if not data:
                    break
                if end is not None:
                    end(data)
            if connection.closing and not connection.lost:
                if isinstance(end, Link):
                    end.cut()
                else:
                    connection.drop()
        if member.admitting and member.node.requests_wait:
            member.node.next_round()
            self.pump(member)

    def step(self, after_ns: int = STEP_NS, *, all_tick: bool = True) -> None:
        """Let some time pass, and give every member one turn: tick, dial, read, sync.

        Without *all_tick*, a member ticks only if a server would.
        """
        self.now_ns += after_ns
        arrived = [item for item in self.late if item[0] <= self.now_ns]
        self.late = [item for item in self.late if item[0] > self.now_ns]
        for _, member, connection, data in arrived:
            self.deliver(member, connection, data)
        for member in self.members:
            if not member.up:
                continue
            self.enter(member)
            if all_tick:
                member.node.tick()
            else:
                member.tick_if_due()
            work = member.node.computations.take()
            if work is not None:
                work.done(work.run())
            if member.node.ended is not None:  # the shell stops it
                self.pump(member)
                self.kill(member)
                continue
            for id in sorted(member.node.wanted()):
                far = next((other for other in self.members if other.up and other.node.cluster.own.id == id), None)
                if far is not None:
                    Link(self, member, far)
            self.pump(member)
            while member.reading and member.node.reads_wanted:
                keys = member.node.take_reads()
                member.node.read(keys, member.store.get_many(keys))
                self.pump(member)
            while member.node.has_work:
                member.node.run_slice()
                self.pump(member)
            if member.syncing and (member.node.sync_wanted or not member.group):
                member.node.synced(member.store.sync())
                self.pump(member)

    def advance(self, until_ns: int) -> None:
        """Take the next step when a member or a delayed frame needs one, or else at *until_ns*."""
        if not self.skips_idle_time:
            self.step()
            return
        due = [until_ns, *(arrival_ns for arrival_ns, *_ in self.late)]
        due += [member.next_turn_ns() for member in self.members if member.up]
        self.step(max(STEP_NS, min(due) - self.now_ns), all_tick=False)

    def run_until(self, condition: Callable[[], bool], *, limit_ms: int = 20_000) -> None:
        deadline = self.now_ns + limit_ms * MS
        while not condition():
            assert self.now_ns < deadline, "the condition did not come true in time"
            self.advance(deadline)

    def settle(self) -> None:
        """Run until every live member is up, linked to all others, and every seat is where it should be."""
        self.run_until(self._settled)

    def settle_homes(self) -> None:
        """Run an idle cluster until no member is in doubt, and no home needs to read a quorum before it writes."""
        for _ in range(100):
            if all(
                member.node.coordinator.certain_until_ns > self.now_ns
                and set(member.node.coordinator.homes.tenures) <= {Tenure.NONE, Tenure.SETTLED}
                for member in self.members
            ):
                return
            self.step(IDLE_NS)
        raise AssertionError("the homes did not settle")

    def _settled(self) -> bool:
        live = [member for member in self.members if member.up]
        wanted = min(self.facts.replicas, len({member.node.cluster.own.host for member in self.members}))
        heard = {str(member.node.cluster.membership.digests()) for member in live}
        return len(heard) == 1 and all(
            member.node.cluster.own.status is Status.UP
            and not member.node.coordinator.starting
            and not member.node.cluster.given
            and len(member.node.cluster.linked_peers()) == len(live) - 1
            and all(len(set(holders)) >= wanted for holders in member.node.cluster.view.holders)
            and len(member.node.cluster.membership.members()) == len(self.members)
            for member in live
        )


class Link:
    """A connection that *near* has opened to *far*."""

    def __init__(self, cluster: Cluster, near: Member, far: Member) -> None:
        self.cluster, self.near, self.far = cluster, near, far
        self.out = near.node.dial(far.node.cluster.own.id)
        self.back = far.node.accept()
        near.ends[self.out] = self
        far.ends[self.back] = self._to_near

    def __call__(self, data: bytes) -> None:
        self._carry(self.near, self.far, self.back, data)

    def _to_near(self, data: bytes) -> None:
        self._carry(self.far, self.near, self.out, data)

    def _carry(self, source: Member, target: Member, connection: Connection, data: bytes) -> None:
        queue = self.cluster.held.get((source.name, target.name))
        if queue is not None:
            queue.append((connection, data))
        elif (delay_ns := self.cluster.delays.get((source.name, target.name))) is not None:
            self.cluster.late.append((self.cluster.now_ns + delay_ns, target, connection, data))
        else:
            self.cluster.deliver(target, connection, data)

    def cut(self) -> None:
        """Both ends learn that the connection is gone."""
        for member, connection in ((self.near, self.out), (self.far, self.back)):
            member.ends.pop(connection, None)
            if not connection.lost:
                self.cluster.enter(member)
                connection.drop()
                if member.up:
                    self.cluster.pump(member)
