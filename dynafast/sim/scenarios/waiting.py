"""Scenarios in which calls are in flight when the network splits. None may keep waiting for the other side.

A call that meets a restart is different: it keeps trying until its timeout.
"""

from itertools import product
from typing import cast

from dynafast._ext.client.messages import Request
from dynafast.client.counters import calls
from dynafast.client.counters.layout import Series
from dynafast.errors import UnavailableError
from dynafast.protocol import Op
from dynafast.sim.checks.waiting import TIMEOUT_MS, check_split
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Begin, Program, Task

COUNTER = Series(b"views")


class _UnluckyProgram(Program):
    """A program whose write is on its way when the process of its node ends, and that of another replica."""

    def __init__(self, cluster: ScenarioCluster) -> None:
        super().__init__(cluster.sim, "unlucky", timeout_ms=TIMEOUT_MS)
        self._cluster = cluster
        self._is_armed = False
        self.killed: list[Host] = []

    def begin_unlucky(self, begin: Begin) -> Task:
        """Make a call twice, so that its node is known and connected. Then begin a third one, which meets the fault."""
        self.call(begin)
        self._cluster.wait(1)
        self.call(begin)
        self._is_armed = True
        return self.spawn(self.calling(begin))

    def sending(self, request: Request, address: str) -> None:
        """See `Program`."""
        if self._is_armed and request.op in (Op.PUT, Op.CHANGE):
            self._is_armed = False
            replicas = self._cluster.holders(cast(bytes, request.fields[0]))
            self.killed = sorted(replicas, key=lambda host: host.address != address)[:2]
            self._cluster.world.after(1, self._cluster.kill, *self.killed)


def _split_off(cluster: ScenarioCluster, count: int) -> None:
    check_split(cluster.sim, cluster.hosts[:count], cluster.world.random("calls"), keys=4)


@shaped(nodes=4)
def calls_across_an_even_split(cluster: ScenarioCluster) -> None:
    """Four nodes split into two and two. Half of the keys have only one replica on the clients' side."""
    _split_off(cluster, 2)


def calls_at_a_node_that_is_cut_off(cluster: ScenarioCluster) -> None:
    """The clients keep one node of five, which can serve hardly anything."""
    _split_off(cluster, 1)


@shaped(nodes=6, regions=2, distance_ms=15)
def calls_across_a_split_of_both_regions(cluster: ScenarioCluster) -> None:
    """A split runs through two regions, so that neither side has a majority for atomic keys."""
    _split_off(cluster, 3)


@shaped(nodes=4, regions=2, replicas=2, distance_ms=2)
def calls_at_half_of_a_region(cluster: ScenarioCluster) -> None:
    """The clients keep one of their two hosts. An increment tries twice, and both tries must fit into the limit."""
    check_split(cluster.sim, cluster.hosts[-1:], cluster.world.random("calls"), keys=8)


def _cut_off(cluster: ScenarioCluster, program: Program, *near: Host) -> None:
    for place, far in product([program.place, *(host.name for host in near)], cluster.besides(*near)):
        cluster.sim.network.block(place, far.name)
        cluster.sim.network.block(far.name, place)


@shaped(nodes=7)
def read_is_lost_after_a_refusal(cluster: ScenarioCluster) -> None:
    """The client's only node refuses a read, which is then lost on an old connection. No dead node is dialled then."""
    program = Program(cluster.sim, "reading", timeout_ms=TIMEOUT_MS)
    program.place = program.name
    program.call(lambda call: call.status())
    for host in cluster.hosts:
        program.core.link(host.address)
    program.call(lambda call: call.get(KEY))
    cluster.wait(0.2)
    _cut_off(cluster, program, cluster.holders(KEY)[0])
    cluster.wait(2)
    task = program.spawn(program.calling(lambda call: call.get(KEY)))
    cluster.wait(1)
    cluster.expect(task.done and isinstance(task.error, UnavailableError), f"the read is refused in time: {task.error}")


@shaped(nodes=4)
def second_try_goes_across_a_split(cluster: ScenarioCluster) -> None:
    """A client loses the home of an open lane, and cannot read a quorum. So its second try waits for that home too."""
    program = Program(cluster.sim, "counting", timeout_ms=TIMEOUT_MS)
    program.place = program.name
    for _ in range(2):
        program.call(lambda call: calls.add(call, COUNTER, 1, {}))
        cluster.wait(0.2)
    near = [cluster.holders(COUNTER.items.head)[-1], cluster.others(COUNTER.items.head)[0]]
    _cut_off(cluster, program, *near)
    task = program.spawn(program.calling(lambda call: calls.add(call, COUNTER, 1, {})))
    cluster.as_soon_as(lambda: program.core.ring is not None and program.core.ring.dead, "the client learns of it")
    learnt_ns = cluster.world.now
    cluster.as_soon_as(lambda: task.done, "the call ends")
    cluster.expect(task.error is None, f"the increment succeeds with two hosts: {task.error}")
    cluster.expect(cluster.world.now - learnt_ns < 1000 * MS, "a lost second try does not wait for its quorum")
    cluster.heal()
    cluster.wait(5)
    value = program.call(lambda call: calls.read(call, COUNTER, {})).value()
    cluster.expect(value == 3, f"each increment counts once: {value}")


@shaped(nodes=4)
def second_try_meets_a_split(cluster: ScenarioCluster) -> None:
    """The home of an open lane freezes. Then a split takes the replica that has got the second try."""
    program = Program(cluster.sim, "counting", timeout_ms=TIMEOUT_MS)
    program.place = program.name
    for _ in range(2):
        program.call(lambda call: calls.add(call, COUNTER, 1, {}))
        cluster.wait(0.2)
    home, _, last = cluster.holders(COUNTER.items.head)
    near = [last, cluster.others(COUNTER.items.head)[0]]

    def split_at_second_try(request: Request, _address: str) -> None:
        if request.op == Op.PUT and not request.options and not cluster.sim.network.blocked:
            _cut_off(cluster, program, *near)

    vars(program)["sending"] = split_at_second_try
    home.running.pause()
    task = program.spawn(program.calling(lambda call: calls.add(call, COUNTER, 1, {})))
    cluster.until(lambda: task.done, "the call ends")
    cluster.expect(task.error is None, f"the increment succeeds with two hosts: {task.error}")
    home.running.resume()
    cluster.heal()
    value = program.call(lambda call: calls.read(call, COUNTER, {})).value()
    cluster.expect(value == 3, f"each increment counts once: {value}")


def _outlast_a_restart(cluster: ScenarioCluster, begin: Begin) -> Program:
    program = _UnluckyProgram(cluster)
    task = program.begin_unlucky(begin)
    cluster.wait(8)
    cluster.expect(not task.done, f"the call outlasts a restart: {task.error}")
    cluster.start(program.killed[0])
    cluster.until(lambda: task.done, "the call ends")
    cluster.expect(task.error is None, f"the call outlasts a restart: {task.error}")
    return program


@shaped(nodes=3)
def change_outlasts_a_restart(cluster: ScenarioCluster) -> None:
    """Two nodes of three are killed under an atomic increment. It succeeds once one of them is back."""
    program = _outlast_a_restart(cluster, lambda call: call.change(KEY, "add", 1, {}, timeout=None))
    value, *_ = program.call(lambda call: call.change(KEY, "get", None, {}, timeout=None))
    cluster.expect(value == b"3", f"each increment counts once: {value}")


@shaped(nodes=3)
def increment_outlasts_a_restart(cluster: ScenarioCluster) -> None:
    """The same happens to a counter, whose second try finds too few hosts too."""
    program = _outlast_a_restart(cluster, lambda call: calls.add(call, COUNTER, 1, {}))
    value = program.call(lambda call: calls.read(call, COUNTER, {})).value()
    cluster.expect(value == 3, f"each increment counts once: {value}")


@shaped(nodes=4)
def increment_needs_no_restart(cluster: ScenarioCluster) -> None:
    """With a fourth node, the second try of a counter does not wait for the two replicas."""
    task = _UnluckyProgram(cluster).begin_unlucky(lambda call: calls.add(call, COUNTER, 1, {}))
    cluster.wait(2)
    cluster.expect(task.done and task.error is None, f"the increment succeeds with two hosts: {task.error}")
