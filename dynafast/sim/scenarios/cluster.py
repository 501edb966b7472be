"""A simulated cluster for scenarios: scripted runs in which only latencies are random.

Reads and writes go into the same histories as in a run drawn from a seed, and a scenario ends with the same checks.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count, product
from typing import Any, ClassVar, Self

from dynafast.core.background.agenda import NEVER_NS
from dynafast.protocol import Op
from dynafast.sim.checks import excuses, invariants, judge
from dynafast.sim.checks.history import NOTHING, KeyHistory, Kind, Shown, ViolationError
from dynafast.sim.draw import draw
from dynafast.sim.faults.operators import OperatorRequest, ask, enter, start_over, told
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND, World
from dynafast.sim.recorder import Recorder
from dynafast.sim.run import SETUP_NS, Simulation, seldom_collected

USUAL: dict[str, Any] = {"partitions": 8, "replicas": 3, "r": 2, "w": 2, "group": True, "keys": 0, "pieces": 0.0}
USUAL |= {"latency_us": 200, "jitter_us": 100, "sync_us": 500}
KEY = b"key"
NOTICED_S = 7  # by then, nodes have given up a peer that does not respond
COLLECTED_S = 60  # by then, a tombstone is collected on every disk
SLOW = 100_000  # a sync takes so many times longer: it does not end within a step


def shaped[Function: Callable[..., None]](**options: int | str | None) -> Callable[[Function], Function]:
    """Give a scenario's cluster other `Options` than the usual ones. With no nodes, the scenario creates it."""

    def decorate(function: Function) -> Function:
        vars(function)["options"] = options
        return function

    return decorate


class ScenarioCluster:
    """A cluster, and the steps that a scenario can take with it."""

    workload = ""  # whose rules its scenarios are about
    OPTIONS: ClassVar[dict[str, Any]] = {"nodes": 5}

    @classmethod
    @seldom_collected()
    def play(cls, function: Callable[[Self], None], recorder: Recorder | None) -> str:
        """Play a scenario on a new cluster, and return the digest of the run. Raises ViolationError."""
        cluster = cls(recorder=recorder, **vars(function).get("options", {}))
        cluster.begin()
        function(cluster)
        cluster.finish()
        return cluster.world.digest()

    def __init__(self, *, recorder: Recorder | None = None, **given: Any) -> None:
        world, given = World(1, write=None if recorder is None else recorder.write), USUAL | self.OPTIONS | given
        options = replace(draw(world, nodes=given["nodes"] or 1, ops=1, faults=()), **given)
        self.world = world
        self.sim = Simulation(options, world)
        if recorder is not None:
            recorder.watch(self.sim)
        self._histories: dict[bytes, KeyHistory] = {}
        self._ids = (number.to_bytes(16, "big") for number in count(1))
        self._sent: dict[bytes, list[Any]] = {}

    # ---- time

    def wait(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.world.run(self.world.now + int(seconds * SECOND))

    def rest(self) -> None:
        """Wait until nothing is in progress and all replicas are equal."""
        self.sim.converge()

    def settle(self) -> None:
        """Wait until all nodes are up and linked, and see the same members and seats."""
        self.sim.wait(self.sim.unrest)

    def begin(self) -> None:
        """Create the cluster, and wait until each node has only the partitions that it owns."""
        if self.sim.options.nodes:
            self.sim.set_up()
            self.rest()

    def heal(self) -> None:
        """End all faults, start the machines that are down, and wait until the cluster has converged by itself."""
        self.unite()
        for host in self.sim.every_host:
            host.slow, host.disk.full, host.disk.unreadable = 1, False, False
            self.sim.restart(host)
        self.rest()

    def finish(self) -> None:
        """Check that the cluster heals, and has every acknowledged write."""
        self.sim.check_derived()
        self.heal()
        self.sim.liveness()

    # ---- who is who

    @property
    def hosts(self) -> list[Host]:
        """The machines that belong to the cluster."""
        return self.sim.hosts

    def holders(self, key: bytes) -> list[Host]:
        """Return the running machines that should hold *key*, in the preference order that a running node computes."""
        by_id = {host.id: host for host in self.sim.running}
        return [by_id[id] for id in self.sim.running[0].node.cluster.targets(self.partition(key)) if id in by_id]

    def others(self, key: bytes) -> list[Host]:
        """Return the running machines that should not hold *key*."""
        return [host for host in self.sim.running if host not in self.holders(key)]

    def besides(self, *hosts: Host) -> list[Host]:
        """Return all other machines of the cluster."""
        return [host for host in self.hosts if host not in hosts]

    stored = staticmethod(stored_as)

    def partition(self, key: bytes) -> int:
        """Return the partition of a key."""
        return self.sim.partition(key)

    def stores(self, host: Host, key: bytes) -> bool:
        """Whether a machine's disk has a record of *key*."""
        return host.disk.present(stored_as(key)) is not None

    def key_in(self, partition: int) -> bytes:
        """Return a key that lies in *partition*."""
        return next(key for number in count() if self.partition(key := b"in-%d" % number) == partition)

    def history(self, key: bytes) -> KeyHistory:
        """Return the history of a key, a new one for a new key."""
        if key not in self._histories:
            history = KeyHistory(key, Kind.REGISTER, self.sim.facts.cluster, ordered=True, clocks=self.sim.clocks)
            self._histories[key] = history
            self.sim.histories.append(history)
        return self._histories[key]

    # ---- requests

    def ask(self, host: Host, op: Op, *fields: Any) -> list[Any]:
        """Send a request to a node and return the response. Raises ViolationError if none comes."""
        answer = ask(self.sim, host, op, *fields)
        self.expect(answer, f"{host.name} responds to {op.name}")
        return answer or []

    def send(self, host: Host, op: Op, *fields: Any) -> list[Any]:
        """Send a request without waiting. Return a list that will receive the response."""
        answers: list[Any] = []
        OperatorRequest(self.sim, host, op, list(fields), answers.append)
        return answers

    def ok(self, host: Host, op: Op, *fields: Any) -> Any:
        """Do as `ask` for a request that must succeed, and return its result."""
        answer = self.ask(host, op, *fields)
        self.expect(answer[0] == Op.OK, f"{op.name} at {host.name} succeeds: {answer}")
        return answer[2]

    def change(self, host: Host, key: bytes, action: str, argument: object = None, **options: object) -> list[Any]:
        """Read or change an atomic key under a new write id, and return the response."""
        id = None if action == "get" else self.world.now.to_bytes(16, "big")
        return self.ask(host, Op.CHANGE, key, action, argument, id, options)

    def use_two_phases(self) -> None:
        """Let each node agree on changes in two phases until it restarts, as it does while its disk is slow."""
        for host in self.hosts:
            host.node.coordinator.two_phases_until_ns = NEVER_NS

    def _served(self, host: Host, op: Op, key: bytes, *fields: Any) -> list[Any]:
        answer = self.ask(host, op, key, *fields)
        if answer[0] == Op.ERROR:
            raise ViolationError("story", f"{op.name} of {key!r} at {host.name} fails: {answer}", self.history(key))
        return answer

    def get(self, host: Host, key: bytes, **options: object) -> Shown:
        """Read a key; return what was shown. Raises ViolationError if that fails."""
        history = self.history(key)
        reading = history.begin_read()
        answer = self._served(host, Op.GET, key, options or None)
        invariants.check_options(self.sim, history, Op.GET, options, answer[4], since_ns=reading.started_ns)
        strict = host.region == history.region and excuses.is_strict(self.sim, Op.GET, answer[4])
        return judge.check_read(history, reading, answer[2], answer[3], strict=strict, client="story")

    def put(self, host: Host, key: bytes, value: bytes | None, basis: Shown = NOTHING, **options: Any) -> Shown:
        """Write a key, or delete it if *value* is None. Return the basis for the next write.

        With the option ``return``, that is all that the key has now.
        """
        history, id = self.history(key), next(self._ids)
        overwrite, ttl_ns = options.get("overwrite", False), options.get("ttl", 0) * MS
        write = history.begin_write(
            id, value, basis, overwrite=overwrite, client="story", ttl_ns=ttl_ns, region=host.region
        )
        answer = self._served(host, Op.PUT, key, value, basis.context, id, options or None)
        _, _, dot, _, context, receipt, write.told, versions = answer
        write.sent, write.quorum = options.get("time", dot[2]), receipt[0]
        write.responded = receipt[1]
        strict = host.region == history.region and excuses.is_strict(self.sim, Op.PUT, receipt)
        judge.acknowledge(history, write, (dot[0], dot[1]), dot[2], strict=strict)
        self._sent.setdefault(key, [key, value, basis.context, id, {**options, "repeat": True, "time": dot[2]}])
        invariants.check_options(self.sim, history, Op.PUT, options, receipt, since_ns=write.started_ns)
        invariants.check_receipt(self.sim, history, write, receipt)
        if versions is not None:  # asked for by the option ``return``: what the coordinator has now
            reading = history.begin_read()
            return judge.check_read(history, reading, versions, context, strict=False, client="story")
        return NOTHING if context is None else judge.check_context(history, [((dot[0], dot[1]), write)], context)

    def delete(self, host: Host, key: bytes) -> None:
        """Delete a key without a context, as clients do: read it, and overwrite it with a tombstone."""
        self.put(host, key, None, self.get(host, key), overwrite=True)

    def touch(self, host: Host, key: bytes, ttl_ms: int, basis: Shown | None = None, **options: object) -> None:
        """Give another TTL to the values that *basis*, or a new read, shows. Raises ViolationError if that fails."""
        history, basis, id = self.history(key), basis or self.get(host, key), next(self._ids)
        history.begin_touch(id, basis, "story", ttl_ms * MS)
        options |= {"only": True, "touch": True, "ttl": ttl_ms}
        answer = self._served(host, Op.PUT, key, basis.values[-1], basis.context, id, options)
        strict = host.region == history.region and excuses.is_strict(self.sim, Op.PUT, answer[5])
        history.acknowledge_touch(basis, strict=strict)

    def update(self, host: Host, value: bytes | None, *keys: bytes) -> None:
        """Read each key, and replace what it has."""
        for key in keys:
            self.put(host, key, value, self.get(host, key))

    def retry(self, host: Host, key: bytes, **changed: object) -> str:
        """Send the first put of a key again, as a client retries it. Return ``ok`` or the code of the error."""
        *fields, options = self._sent[key]
        return told(self.ask(host, Op.PUT, *fields, options | changed))

    def outcome(self, *keys: bytes) -> list[bytes]:
        """Let the cluster `heal`, and return the sorted values that all replicas have under the keys."""
        self.heal()
        return sorted(value for key in keys for value in self.get(self.holders(key)[-1], key, r=3).values)

    def fill(self, count: int, *, prefix: bytes = b"fill") -> list[bytes]:
        """Write *count* new keys and return them."""
        keys = [b"%s-%d" % (prefix, number) for number in range(count)]
        for number, key in enumerate(keys):
            self.put(self.sim.running[number % len(self.sim.running)], key, b"value of " + key)
        return keys

    # ---- machines

    def kill(self, *hosts: Host) -> None:
        """End the processes of some machines."""
        for host in hosts:
            host.kill()

    def take_down(self, *hosts: Host) -> None:
        """Kill them, and wait until the other nodes have noticed."""
        self.kill(*hosts)
        self.wait(NOTICED_S)

    def start(self, *hosts: Host) -> None:
        """Start them."""
        for host in hosts:
            host.start()

    def restart(self, *hosts: Host) -> None:
        """Kill and start them, and wait until all nodes are linked again."""
        self.kill(*hosts)
        self.start(*hosts)
        self.settle()

    def bury(self, host: Host, *, at: Host | None = None, after_s: float = 0, accept_loss: bool = False) -> None:
        """Give a machine up for dead. With *at*, have that node remove its member after a while."""
        host.kill()
        host.counts = False
        if at is not None:
            self.wait(after_s)
            self.operate(at, Op.REMOVE, host.name, accept_loss)
        self.sim.forget(host)

    def fill_disks(self, *hosts: Host) -> None:
        """Let the disks of these machines, and of no others, refuse writes."""
        for host in self.hosts:
            host.disk.full = host in hosts

    def part(self, ones: list[Host], others: list[Host] | None = None, *, one_way: bool = False) -> None:
        """Separate some machines from the *others*, or from all. With *one_way*, they are still heard."""
        for one, other in product(ones, self.besides(*ones) if others is None else others):
            self.sim.network.block(other.name, one.name)
            if not one_way:
                self.sim.network.block(one.name, other.name)

    def cut_off(self, ones: list[Host], others: list[Host] | None = None) -> None:
        """Do as `part`, and wait until both sides have noticed."""
        self.part(ones, others)
        self.wait(NOTICED_S)

    def unite(self, ones: Sequence[Host] = (), others: Sequence[Host] = ()) -> None:
        """Take back a `part` of two groups of machines, or without arguments every one."""
        network = self.sim.network
        if not ones:
            network.unblock_all()
        for one, other in product(ones, others):
            network.unblock(one.name, other.name)
            network.unblock(other.name, one.name)

    def split(self, key: bytes) -> tuple[Host, Host, Host]:
        """Part the first replica of a key, with a fallback, from all other machines. Return the three replicas."""
        one, two, three = self.holders(key)
        self.part([one, self.others(key)[0]])
        self.wait(15)
        return one, two, three

    def join(self, *, replaced: str | None = None) -> Host:
        """Let a new machine begin to join. *replaced* is the name of the node whose place it takes."""
        host = self.sim.make_host()
        self.sim.begin_change(host)
        enter(self.sim, host, replaced, change=host)
        return host

    def grow(self, nodes: int = 1) -> None:
        """Let new machines join, and wait until the cluster has converged."""
        joiners = [self.join() for _ in range(nodes)]
        self.until(lambda: all(host in self.hosts for host in joiners), "the new nodes have joined")
        self.rest()

    def rejoin(self, host: Host) -> None:
        """Let a machine that is down join with an empty disk, in the place of its old node."""
        self.sim.begin_change(host)
        start_over(self.sim, host, replaced=host.name)

    def leave(self, host: Host, *, at: Host) -> None:
        """Tell a node, through another one, to leave."""
        host.may_leave = True
        self.operate(at, Op.LEAVE, host.name)

    def operate(self, host: Host, op: Op, *fields: Any) -> list[Any]:
        """Ask a node for a change of the members until it accepts. Raises ViolationError after 30 requests."""
        for _ in range(30):
            if (answer := ask(self.sim, host, op, *fields)) and answer[0] == Op.OK:
                return answer
            self.wait(1)
        raise ViolationError("story", f"{op.name} {fields} at {host.name} was answered {answer}")

    def until(self, condition: Any, what: str, limit_ns: int = SETUP_NS) -> None:
        """Wait until *condition()* is true. Raises ViolationError, which says *what*, after *limit_ns*."""
        self.sim.wait(lambda: None if condition() else what, limit_ns, "story")

    def as_soon_as(self, condition: Callable[..., object], what: str) -> None:
        """Do as `until`, but to the millisecond."""
        self.sim.wait(lambda: None if condition() else what, 30 * SECOND, "story", every_ns=MS)

    def expect(self, truth: object, what: str) -> None:
        """Raise ViolationError, which says *what*, unless *truth* is true."""
        if not truth:
            raise ViolationError("story", what)


def expect_outcome(cluster: ScenarioCluster, *values: bytes) -> None:
    """Let the cluster heal, and check that `KEY` has these values."""
    found = cluster.outcome(KEY)
    cluster.expect(found == sorted(values), f"the outcome is {list(values)}, not {found}")
