"""Scenarios about when a call is given up, and what may become of its change afterwards."""

from dynafast.client import atomic_calls
from dynafast.errors import WriteUncertainError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks import freezes, moving_seats
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped
from dynafast.sim.workloads.bystanders import Bystanders
from dynafast.sim.workloads.programs import Program

CALLER = "caller"


@shaped(nodes=5)
def commands_beside_a_frozen_machine(cluster: ScenarioCluster) -> None:
    """One machine freezes under Redis commands. Its own clients give up, and write their keys through another node."""
    freezes.check_one_frozen(cluster.sim, cluster.world.random("calls"), is_brief=False)


@shaped(nodes=3)
def calls_while_most_machines_are_frozen(cluster: ScenarioCluster) -> None:
    """Two machines of three freeze for a part of the calls' timeout."""
    freezes.check_most_frozen(cluster.sim, cluster.world.random("calls"))


@shaped(nodes=1)
def calls_while_the_second_machine_joins(cluster: ScenarioCluster) -> None:
    """While a seat moves from the only node to the second one, neither can get a majority."""
    moving_seats.check_moving_seats(cluster.sim, cluster.sim.unrest)


@shaped(nodes=3, distance_ms=0)
def change_that_arrives_after_its_timeout(cluster: ScenarioCluster) -> None:
    """The network holds a put up until its client has given it up, and another client has written the key."""
    first, *_ = cluster.holders(ATOMIC_PREFIX + KEY)
    _give_up_a_put(cluster, _caller(cluster), unreachable=cluster.hosts)
    cluster.change(first, KEY, "set", b"last")
    cluster.unite()
    cluster.wait(1)
    _expect_value(cluster, first, b"last")


@shaped(nodes=3, distance_ms=0)
def read_after_a_change_that_one_node_has_stored(cluster: ScenarioCluster) -> None:
    """A leader stores a put, and reaches nobody. The client gives up, and reads the old value from the other two."""
    leader, *others = cluster.holders(ATOMIC_PREFIX + KEY)
    caller = _caller(cluster)
    cluster.change(leader, KEY, "set", b"old")
    cluster.wait(0.1)
    cluster.part([leader], others)
    _give_up_a_put(cluster, caller, unreachable=others)
    cluster.sim.network.block(CALLER, leader.name)
    for host in others:
        cluster.sim.network.unblock(CALLER, host.name)
    found = caller.call(lambda call: atomic_calls.read(call, KEY))
    cluster.expect(found.value == b"old", f"the others have the old value: {found.value!r}")
    cluster.heal()
    _expect_value(cluster, leader, b"old")


def _caller(cluster: ScenarioCluster) -> Program:
    return Bystanders(cluster.sim, freezes.INVARIANT, "a fault").program(region=0, place=CALLER)


def _give_up_a_put(cluster: ScenarioCluster, caller: Program, *, unreachable: list[Host]) -> None:
    for host in unreachable:
        cluster.sim.network.block(CALLER, host.name)
    put = caller.spawn(caller.calling(lambda call: call.change(KEY, "set", b"given up", {}, timeout=2)))
    cluster.until(lambda: put.done, "the put ends")
    cluster.expect(isinstance(put.error, WriteUncertainError), f"the outcome is unknown: {put.error}")


def _expect_value(cluster: ScenarioCluster, host: Host, expected: bytes) -> None:
    _, _, (value, *_) = cluster.change(host, KEY, "get")
    cluster.expect(value == expected, f"the put does not come later: {value!r}")
