"""Scenarios in which an atomic key changes so often that its state cannot list all recent outcomes."""

from itertools import count
from statistics import median
from typing import Any

from dynafast._ext.codec import FrameReader
from dynafast._ext.sim.wires import End
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.faults.operators import OperatorRequest, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped

NAME = b"hits"
KEY = ATOMIC_PREFIX + NAME


class _Counter:
    """Clients that increment one key, as Redis clients do. Each must get a number of its own."""

    def __init__(self, cluster: ScenarioCluster) -> None:
        self._stage, self._ids = cluster, count(1)
        self._numbers: list[int] = []
        self._in_flight = 0

    def start(self, hosts: list[Host], seconds: float = 0) -> None:
        """Start a client at each of *hosts*. It sends one increment, and further ones until the time is over."""
        for host in hosts:
            self._increment(host, self._stage.world.now + seconds * SECOND)

    def _increment(self, host: Host, until_ns: float) -> None:
        def done(response: Any) -> None:
            self._stage.expect(told(response) == "ok", f"each increment succeeds: {host.name} responds {response}")
            self._numbers += response[2][0]
            self._in_flight -= 1
            if self._stage.world.now < until_ns:
                self._increment(host, until_ns)

        self._in_flight += 1
        fields = [NAME, "run", [[b"INCR"]], next(self._ids).to_bytes(16, "big"), {}]
        OperatorRequest(self._stage.sim, host, Op.CHANGE, fields, done)

    def finish(self) -> None:
        """Wait for all clients, and check their numbers."""
        self._stage.as_soon_as(lambda: not self._in_flight, "all increments end")
        expected = list(range(1, len(self._numbers) + 1))
        self._stage.expect(sorted(self._numbers) == expected, "each increment is applied once")

    def leaders_during(self, seconds: float) -> set[str]:
        """Wait, and return the names of the nodes that have sent a ballot meanwhile."""
        network, leaders = self._stage.sim.network, set()

        def watch(end: End, data: bytes) -> None:
            if any(message[0] in (Op.PREPARE, Op.ACCEPT, Op.PROPOSE) for message in FrameReader().feed(data)):
                leaders.add(end.far.owner.place)

        before, network.watch = network.watch, watch
        self._stage.wait(seconds)
        network.watch = before
        return leaders


def _spread(cluster: ScenarioCluster, distance_ms: int) -> list[Host]:
    """Put each replica into a region of its own. Return them, the key's home first."""
    holders = cluster.holders(KEY)
    cluster.sim.network.spread(distance_ms, [host.name for host in holders])
    for host in holders:
        for peer in host.node.cluster.view.peers:
            peer.latency_ns = 0  # it is measured again
    return holders


@shaped(nodes=3)
def bursts_on_one_key(cluster: ScenarioCluster) -> None:
    """A burst of increments reaches one replica, and a moment later the others. Every outcome is definite."""
    counter, (home, second, third) = _Counter(cluster), cluster.holders(KEY)
    for first, *others in ((second, home, third), (home, second, third)):
        for delay_s in (0, 0.001, 0.002, 0.003):
            counter.start([first] * 100)
            cluster.wait(delay_s)
            counter.start(others * 100)
            counter.finish()
            cluster.wait(11)


@shaped(nodes=3)
def quiet_key_with_colliding_changes(cluster: ScenarioCluster) -> None:
    """Once a second, all replicas get a change at about the same moment. Soon only the key's home leads."""
    counter, holders = _Counter(cluster), cluster.holders(KEY)
    for second in range(30):
        for turn in range(second, second + len(holders)):  # a node that won every race would have no reason to give way
            counter.start([holders[turn % len(holders)]])
            cluster.wait(second % 5 * 0.0002)
        cluster.expect(counter.leaders_during(1) == {holders[0].name} or second < 15, "the key has one leader")
    counter.finish()


@shaped(nodes=3)
def contest_on_a_fast_network(cluster: ScenarioCluster) -> None:
    """Three replicas begin to lead at once. One that gives way continues as soon as its rival has finished."""
    counter, took_ns = _Counter(cluster), []
    for _ in range(7):
        began_ns = cluster.world.now
        counter.start(cluster.holders(KEY), seconds=0.005)
        counter.finish()
        took_ns.append(cluster.world.now - began_ns)
        cluster.wait(11)
    cluster.expect(median(took_ns) < 20 * MS, f"no usual contest waits for a timer: {took_ns}")


@shaped(nodes=3)
def contest_in_two_phases(cluster: ScenarioCluster) -> None:
    """The same without PROPOSE, where each leader's PREPARE can outbid the ACCEPT of another."""
    cluster.use_two_phases()
    contest_on_a_fast_network(cluster)


@shaped(nodes=3)
def busy_key_in_three_regions(cluster: ScenarioCluster) -> None:
    """A key is busy in a distant region, and then in all three. Its home takes over, and stays its only leader."""
    counter, (home, second, third) = _Counter(cluster), _spread(cluster, 50)
    counter.start([second] * 20, seconds=10)
    cluster.expect(counter.leaders_during(2) == {second.name}, "an uncontended key is led where its clients are")
    counter.start([home] * 200)
    counter.start([home, third] * 10, seconds=8)
    cluster.wait(2)
    cluster.expect(counter.leaders_during(6) == {home.name}, "the key has one leader")
    counter.finish()


@shaped(nodes=3)
def busy_key_in_two_phases(cluster: ScenarioCluster) -> None:
    """The same without PROPOSE. The home's first PREPARE then finds changes that their leader has not seen chosen."""
    cluster.use_two_phases()
    busy_key_in_three_regions(cluster)


@shaped(nodes=3)
def contended_key_calms_down(cluster: ScenarioCluster) -> None:
    """Two distant clients contend for a key at a low rate. Its home leads until only one of them is left."""
    counter, (home, second, third) = _Counter(cluster), _spread(cluster, 200)
    counter.start([third], seconds=16)
    counter.start([second], seconds=32)
    cluster.wait(6)
    cluster.expect(counter.leaders_during(10) == {home.name}, "the key has one leader")
    cluster.wait(12)
    cluster.expect(counter.leaders_during(3) == {second.name}, "an uncontended key is led where its clients are")
    counter.finish()


@shaped(nodes=3)
def home_of_a_busy_key_falls_silent(cluster: ScenarioCluster) -> None:
    """A follower has relayed a read to the home, which is cut off. The read does not wait for the connection to end."""
    counter, (home, second, _) = _Counter(cluster), cluster.holders(KEY)
    counter.start([home, second] * 100)
    counter.finish()
    cluster.part([home])
    response = cluster.change(second, NAME, "get", timeout=3000)
    cluster.expect(told(response) == "ok" and response[2][0] == b"200", f"the other two serve the read: {response}")


@shaped(nodes=3)
def home_stalls_with_a_relayed_change(cluster: ScenarioCluster) -> None:
    """An outbid node relays a delete to the home, which stalls. It then finds nothing to delete itself, and says so."""
    network, (home, second, third) = cluster.sim.network, cluster.holders(KEY)
    _add_many(cluster, second)
    responses: list[Any] = []
    for host in (home, third):
        network.block(second.name, host.name)
    OperatorRequest(cluster.sim, second, Op.CHANGE, [NAME, "delete", None, b"outbid".ljust(16), {}], responses.append)
    cluster.wait(0.01)
    cluster.expect(cluster.change(home, NAME, "delete")[2][0] == 1, "the home's own delete wins")

    def pause_home(end: End, data: bytes) -> None:
        if end.far.owner is home.running and b"outbid" in data:
            network.watch = None
            home.running.pause()

    network.watch = pause_home
    for host in (home, third):
        network.unblock(second.name, host.name)
    cluster.as_soon_as(lambda: bool(responses), "the second node gives up on the home")
    cluster.expect(told(responses[0]) == "ok" and responses[0][2][0] == 0, f"its delete finds nothing: {responses}")
    cluster.change(second, NAME, "set", b"new")
    home.running.resume()
    cluster.wait(3)
    cluster.expect(cluster.change(second, NAME, "get")[2][0] == b"new", "a value that was written afterwards stays")


def _add(cluster: ScenarioCluster, host: Host, id: bytes, **options: object) -> list[Any]:
    return cluster.ask(host, Op.CHANGE, NAME, "add", 1, id.ljust(16), options)


def _add_many(cluster: ScenarioCluster, host: Host) -> None:
    for _ in range(100):
        cluster.expect(told(cluster.change(host, NAME, "add", 1)) == "ok", "the counter grows")


@shaped(nodes=3)
def retry_on_a_busy_key(cluster: ScenarioCluster) -> None:
    """A retry and a delayed change arrive after a hundred others. The leader still knows which one was applied."""
    home = cluster.holders(KEY)[0]
    sent = home.node.coordinator.time
    _add(cluster, home, b"applied", time=sent)
    _add_many(cluster, home)
    for id, expected in ((b"applied", 1), (b"delayed", 102)):
        response = _add(cluster, home, id, time=sent, repeat=id == b"applied")
        cluster.expect(told(response) == "ok" and response[2][0] == expected, f"the change gets its sum: {response}")


@shaped(nodes=3)
def retry_that_another_leader_has_applied(cluster: ScenarioCluster) -> None:
    """A busy key has another leader for a moment. Its home must not take a change of that time for a new one."""
    home, second, _ = cluster.holders(KEY)
    _add_many(cluster, home)
    cluster.part([home])
    cluster.as_soon_as(lambda: not second.node.cluster.peers[home.id].usable, "the home is suspected")
    sent = second.node.coordinator.time
    _add(cluster, second, b"applied", time=sent)
    _add_many(cluster, second)
    cluster.unite()
    cluster.settle()
    _add(cluster, home, b"another")
    _add(cluster, home, b"applied", time=sent, repeat=True)
    cluster.expect(cluster.change(home, NAME, "get")[2][0] == b"202", "each increment is applied once")
