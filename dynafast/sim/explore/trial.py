"""One run of a schedule: takes its steps, lets the cluster converge, and has the result judged."""

from collections.abc import Callable, Iterable
from itertools import count, permutations
from traceback import format_exc

from dynafast._ext.client.messages import hello
from dynafast._ext.clock import from_ms
from dynafast._ext.codec import frame
from dynafast._ext.keys import item_key
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.atomic import Operation
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.explore.calls import AtomicCall, AtomicRedisCall, LibraryCall, OrdinaryCall, RedisCall, Scene
from dynafast.sim.explore.clients import TrialClient
from dynafast.sim.explore.cluster import Cluster
from dynafast.sim.explore.history import History
from dynafast.sim.explore.laws import broken_law
from dynafast.sim.explore.narrator import Narrator
from dynafast.sim.explore.oracle import REMEMBERED_WRITES, Finding, judge, judge_updates
from dynafast.sim.explore.schedule import (
    AHEAD_MS,
    LAST_LWW_READER,
    LAST_READER,
    REPLICAS,
    Begin,
    Schedule,
    Setup,
    Shape,
    Step,
)
from dynafast.sim.explore.wires import discard
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.world import MS, SECOND, US
from dynafast.sim.registry import injected

STEPS_MAX = 20_000
RECORDS_MAX = 16  # on which the laws are checked: the work grows with the cube of their number
GC_NS = 15 * SECOND  # enough to collect a tombstone, or to sweep an expired value
SWEEP_NS = 16 * SECOND  # after which a value with a short TTL is due for the sweep
IDLE_MS = 20  # how long to wait at a time for the timers of nodes
ROUNDING_MS = 2  # nodes and clients each round their time down to milliseconds
BUSY_COUNT = 60  # changes that make a key busy, and nearly fill the list of its outcomes
STALE_READS = 30  # more than a schedule has otherwise


class Rig:
    """A cluster and its clients. Trials can follow each other on one rig, since each has a key of its own."""

    def __init__(self, shape: Shape) -> None:
        self.cluster = Cluster(shape)
        self.keys = (b"key-%d" % number for number in count())
        self.past_writers = [self.cluster.connect("Y", node, discard) for node in range(REPLICAS)]
        for writer in self.past_writers:
            writer.requests.send(frame(hello(None, None)))
            writer.flush()
        self._clients: dict[tuple[str, range], TrialClient] = {}

    def client(self, name: str, nodes: range) -> TrialClient:
        """Return the client with that name which uses those nodes."""
        if (name, nodes) not in self._clients:
            # A client keeps its first ring, which must not carry this trial's suspicions into the next.
            with self.cluster.trusting():
                self._clients[name, nodes] = TrialClient(self.cluster, name, nodes)
        return self._clients[name, nodes]


class Trial:
    """One schedule on a new key. *log* receives a description of each step.

    Attributes:
        calls: the calls of the Python client that have begun, by client.
        collected: whether GC has removed the key from all nodes.
        is_sound: whether the trial has ended in good order, so that the rig can take another.
    """

    def __init__(self, rig: Rig, setup: Setup, log: Callable[[str], object] | None = None) -> None:
        self.setup, self.cluster, self._rig = setup, rig.cluster, rig
        key = item_key(next(rig.keys), b"item") if setup.item else next(rig.keys)
        self.object_key = stored_as(ATOMIC_PREFIX + key if setup.atomic else key)
        self.history = History((max(setup.skew) + ROUNDING_MS) * MS)
        self.calls: dict[str, LibraryCall] = {}
        self.collected = self.is_sound = False
        self._scene = Scene(self.cluster, setup, key, self.history)
        self._begun: dict[str, Begin] = {}
        self._steps: list[Step] = []
        self._step_ns = max(1, setup.step_us) * US
        self._steps_left = STEPS_MAX
        self.cluster.prepare(setup)
        self._narrator, self._log = Narrator(self._scene, self.object_key), log

    @property
    def schedule(self) -> Schedule:
        """The steps that `run` was given and could take."""
        return Schedule(self.setup, tuple(self._steps))

    @property
    def is_waiting(self) -> bool:
        """Whether a call has not ended yet."""
        return len(self.history.outcomes) < len(self._begun)

    def has_ended(self, begin: Begin) -> bool:
        """Whether the client of a call that has begun waits for nothing."""
        return begin.caller not in self._scene.busy

    def run(self, steps: Iterable[Step]) -> list[Finding]:
        """Take the steps, end all faults, read the key a last time, and return what the checks find."""
        try:
            if self.setup.past and not self.setup.atomic:
                self._write_past()
            if self.setup.busy and self.setup.atomic:
                self._make_busy()
            for step in steps:
                if self._is_possible(step):
                    self._steps.append(step)
                    self._take(step)
            self.cluster.trust_all()
            self._drain()
            self._converge()
            self._read_last()
            self._check_ranks()
        except ViolationError as violation:
            return [Finding(violation.invariant, violation.detail)]
        except Exception as error:  # noqa: BLE001 - whatever escapes a core is a finding, with a schedule to shrink
            if self._log is not None:
                self._log(format_exc())
            return [Finding("core-raises", repr(error))]
        self.is_sound = True
        of_updates = None if self.cluster.is_disturbed else judge_updates(self.history)
        return [finding for finding in (judge(self.history), of_updates, self._check_laws()) if finding is not None]

    def idle_step(self) -> str:
        """Return the step that waits for the next timer, for when no message is in flight."""
        wakes = list(self.cluster.pausing.values())
        if len(wakes) < len(self._begun) - len(self.history.outcomes):
            wakes.append(self.cluster.now_ns + IDLE_MS * MS)
        return f"wait:{max(0, min(wakes) - self.cluster.now_ns) // MS + 1}"

    def overdue_repairs(self) -> list[str]:
        """Return steps that stand in for hinted handoff, once an update with ``r=1`` keeps reading a stale replica."""
        if len(self.history.reads) < STALE_READS:
            return []
        return [f"repair:{one}{other}" for one, other in permutations(range(self.setup.replicas), 2)]

    def has_garbage(self) -> bool:
        """Whether some node has a record of the key with only tombstones and values that expire within a second."""
        records = [(machine.record(self.object_key), machine.core.time) for machine in self.cluster.machines]
        return any(record.context and record.expiry() < now + from_ms(1000) for record, now in records)

    # ---- steps

    def _is_possible(self, step: Step) -> bool:
        if isinstance(step, Begin):
            return step.client not in self._begun and (not step.resumes or self._may_resume(step))
        if step in self.cluster.busy:
            return True
        verb, _, argument = step.partition(":")
        if verb in ("drop", "hedge"):
            return argument in self.calls and self.calls[argument].client.wait is not None
        return verb in ("wait", "gc") or (argument != "" and int(max(argument)) < self.setup.nodes)

    def _may_resume(self, begin: Begin) -> bool:
        """Whether the earlier call of a client has ended, and was of the same sort and region."""
        first = self._begun.get(begin.caller)
        if first is None or first.resumes or begin.caller in self._scene.busy:
            return False
        return first.is_redis == begin.is_redis and self.setup.region_of(first.via) == self.setup.region_of(begin.via)

    def _take(self, step: Step) -> None:
        self._steps_left -= 1
        if not self._steps_left:
            raise ViolationError("endless", f"calls or messages are still in flight after {STEPS_MAX} steps")
        self.cluster.now_ns += self._step_ns
        if self._log is not None:
            self._log(self._narrator.step(step))
        if isinstance(step, Begin):
            self._begin(step)
        elif wire := self.cluster.busy.get(step):
            wire.deliver()
        else:
            self._interfere(step)
        if self._log is not None:
            for line in self._narrator.changes():
                self._log(line)

    def _begin(self, begin: Begin) -> None:
        self._begun[begin.client] = begin
        self._scene.busy.add(begin.caller)
        if begin.ahead:
            self.history.rank_error_ns = AHEAD_MS * MS
        if begin.is_redis:
            (AtomicRedisCall if self.setup.atomic else RedisCall)(self._scene, begin)
        else:
            kind = AtomicCall if self.setup.atomic else OrdinaryCall
            client = self._rig.client(begin.caller, self.setup.nodes_of(begin.via))
            self.calls[begin.client] = kind(self._scene, begin, client)
            self.calls[begin.client].start()

    def _interfere(self, step: str) -> None:
        cluster = self.cluster
        match step.split(":"):
            case ["drop", client]:
                self.calls[client].client.drop()
            case ["hedge", client]:
                self.calls[client].hedge()
            case ["wait", ms]:
                self._wait(int(ms) * MS)
            case ["gc"]:
                self._collect()
            case ["sweep", nodes]:
                self._wait(SWEEP_NS)
                for node in nodes:
                    cluster.machines[int(node)].sweep()
            case ["flood", node]:
                self._flood(int(node))
            case ["repair", nodes]:
                cluster.repair(int(nodes[0]), int(nodes[1]), self.object_key)
            case [verb, nodes]:
                actions = {"suspect": cluster.suspect, "skip": cluster.skip, "trust": cluster.trust}
                actions.get(verb, cluster.reset)(int(nodes[0]), int(nodes[1]))

    def _wait(self, delay_ns: int) -> None:
        self.cluster.now_ns += delay_ns
        for machine in self.cluster.machines:
            machine.fire_timers()
        for call in self.calls.values():
            call.client.fire_timers()

    def _flood(self, node: int) -> None:
        """Push all outcomes out of an atomic key's list, by retries that are refused and so leave its value alone."""
        key, random, requests = self._scene.key, self.cluster.random, self._rig.past_writers[node].requests
        for _ in range(2):
            options = {"version": 1, "repeat": True, "time": self.cluster.machines[node].core.time}
            retries = (
                [Op.CHANGE, n + 1, key, "delete", None, random.randbytes(16), options] for n in range(BUSY_COUNT)
            )
            requests.send(b"".join(map(frame, retries)))
            requests.deliver()
            self.cluster.deliver_between_nodes()

    def _collect(self) -> None:
        def is_gone() -> bool:
            return not any(machine.disk.present(self.object_key) for machine in self.cluster.machines)

        self.cluster.trust_all()
        if not is_gone() and self.cluster.run_background(is_gone, GC_NS + self.setup.rest_s * SECOND):
            self.collected = True

    # ---- before and after the steps

    def _write_past(self) -> None:
        for _ in range(REMEMBERED_WRITES + 1):
            id = self.cluster.random.randbytes(16)
            self._send_past([Op.PUT, 1, self._scene.key, None, None, id, {"overwrite": True}])
        self._end_past()

    def _make_busy(self) -> None:
        key, random = self._scene.key, self.cluster.random
        self._send_past(*([Op.CHANGE, n + 1, key, "set", b"0", random.randbytes(16), {}] for n in range(BUSY_COUNT)))
        now_ns = self.cluster.now_ns
        self.history.atomic.append(Operation("set", now_ns, b"0", ended_ns=now_ns, outcome="ok"))
        self._end_past()

    def _send_past(self, *requests: list[object]) -> None:
        self._rig.past_writers[self.setup.leader].requests.send(b"".join(map(frame, requests)))
        while self.cluster.busy:
            next(iter(self.cluster.busy.values())).deliver()

    def _end_past(self) -> None:
        del self.cluster.stored[:-1]
        self.cluster.now_ns += self.history.clock_error_ns

    def _drain(self) -> None:
        busy = self.cluster.busy
        while busy or self.is_waiting:
            for step in () if busy else self.overdue_repairs():
                self._take(step)
            self._take(next(iter(busy)) if busy else self.idle_step())

    def _converge(self) -> None:
        """Merge all records at node 0, and give the result to the other replicas."""
        machines = self.cluster.machines

        def differing(nodes: int) -> list[int]:
            digests = [machine.record(self.object_key).digest() for machine in machines[:nodes]]
            return [node for node, digest in enumerate(digests) if digest != digests[0]]

        if sources := differing(len(machines)):
            for node in sources:
                self._take(f"repair:{node}0")
            for node in differing(self.setup.replicas):
                self._take(f"repair:0{node}")
            if differing(self.setup.replicas):
                raise ViolationError("diverged", "the replicas differ after they have merged each other's records")

    def _read_last(self) -> None:
        if self.setup.atomic:
            self._read(Begin(LAST_READER, "atomic-get"))
            return
        self._read(Begin(LAST_READER, "get", r=1))
        reads = [self.history.reads[-1]]
        if self.setup.lww:
            self._read(Begin(LAST_LWW_READER, "get", r=1))
            reads.append(self.history.last_reads[-1].read)
        for read in reads:
            read.name, read.final = "the last get", True

    def _read(self, begin: Begin) -> None:
        self._take(begin)
        self._drain()
        if self.history.outcomes[-1][1] != "ok":
            raise ViolationError("unreadable", "the last get has failed, although all faults had ended")

    def _check_ranks(self) -> None:
        if any(machine.node.cluster.replica.lowered for machine in self.cluster.machines):
            raise ViolationError("rank-lowered", "a write has lowered the highest rank or floor of the key")

    def _check_laws(self) -> Finding | None:
        if broken := broken_law(self.cluster.records()[:RECORDS_MAX]):
            law, records = broken
            return Finding(law, " + ".join(f"[{self._narrator.record(record)}]" for record in records))
        return None


def replay(schedule: Schedule, bugs: Iterable[str] = (), log: Callable[[str], object] | None = None) -> list[Finding]:
    """Run a schedule on a new cluster, and return what the checks find."""
    with injected(bugs):
        return Trial(Rig(schedule.setup.shape), schedule.setup, log).run(schedule.steps)
