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
from dynafast.sim.scenarios.cluster import Stage, shaped

NAME = b"hits"
KEY = ATOMIC_PREFIX + NAME


class _Counter:
    """Clients that increment one key, as Redis clients do. Each must get a number of its own."""

    def __init__(self, stage: Stage) -> None:
        self._stage, self._ids = stage, count(1)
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
        """Wait, and return the names of the nodes that have sent a PREPARE or an ACCEPT meanwhile."""
        network, leaders = self._stage.sim.network, set()

        def watch(end: End, data: bytes) -> None:
            if any(message[0] in (Op.PREPARE, Op.ACCEPT) for message in FrameReader().feed(data)):
                leaders.add(end.far.owner.place)

        before, network.watch = network.watch, watch
        self._stage.wait(seconds)
        network.watch = before
        return leaders


def _spread(stage: Stage, distance_ms: int) -> list[Host]:
    """Put each replica into a region of its own. Return them, the key's home first."""
    holders = stage.holders(KEY)
    stage.sim.network.spread(distance_ms, [host.name for host in holders])
    for host in holders:
        for peer in host.node.cluster.view.peers:
            peer.latency_ns = 0  # it is measured again
    return holders


@shaped(nodes=3)
def bursts_on_one_key(stage: Stage) -> None:
    """A burst of increments reaches one replica, and a moment later the others. Every outcome is definite."""
    counter, (home, second, third) = _Counter(stage), stage.holders(KEY)
    for first, *others in ((second, home, third), (home, second, third)):
        for delay_s in (0, 0.001, 0.002, 0.003):
            counter.start([first] * 100)
            stage.wait(delay_s)
            counter.start(others * 100)
            counter.finish()
            stage.wait(11)


@shaped(nodes=3)
def quiet_key_with_colliding_changes(stage: Stage) -> None:
    """Once a second, all replicas get a change at about the same moment. Soon only the key's home leads."""
    counter, holders = _Counter(stage), stage.holders(KEY)
    for second in range(30):
        for turn in range(second, second + len(holders)):  # a node that won every race would have no reason to give way
            counter.start([holders[turn % len(holders)]])
            stage.wait(second % 5 * 0.0002)
        stage.expect(counter.leaders_during(1) == {holders[0].name} or second < 15, "the key has one leader")
    counter.finish()


@shaped(nodes=3)
def contest_on_a_fast_network(stage: Stage) -> None:
    """Three replicas begin to lead at once. One that gives way continues as soon as its rival has finished."""
    counter, took_ns = _Counter(stage), []
    for _ in range(7):
        began_ns = stage.world.now
        counter.start(stage.holders(KEY), seconds=0.005)
        counter.finish()
        took_ns.append(stage.world.now - began_ns)
        stage.wait(11)
    stage.expect(median(took_ns) < 20 * MS, f"no usual contest waits for a timer: {took_ns}")


@shaped(nodes=3)
def busy_key_in_three_regions(stage: Stage) -> None:
    """A key is busy in a distant region, and then in all three. Its home takes over, and stays its only leader."""
    counter, (home, second, third) = _Counter(stage), _spread(stage, 50)
    counter.start([second] * 20, seconds=10)
    stage.expect(counter.leaders_during(2) == {second.name}, "an uncontended key is led where its clients are")
    counter.start([home] * 200)
    counter.start([home, third] * 10, seconds=8)
    stage.wait(2)
    stage.expect(counter.leaders_during(6) == {home.name}, "the key has one leader")
    counter.finish()


@shaped(nodes=3)
def contended_key_calms_down(stage: Stage) -> None:
    """Two distant clients contend for a key at a low rate. Its home leads until only one of them is left."""
    counter, (home, second, third) = _Counter(stage), _spread(stage, 200)
    counter.start([third], seconds=16)
    counter.start([second], seconds=32)
    stage.wait(6)
    stage.expect(counter.leaders_during(10) == {home.name}, "the key has one leader")
    stage.wait(12)
    stage.expect(counter.leaders_during(3) == {second.name}, "an uncontended key is led where its clients are")
    counter.finish()


@shaped(nodes=3)
def home_of_a_busy_key_falls_silent(stage: Stage) -> None:
    """A follower has relayed a read to the home, which is cut off. The read does not wait for the connection to end."""
    counter, (home, second, _) = _Counter(stage), stage.holders(KEY)
    counter.start([home, second] * 100)
    counter.finish()
    stage.part([home])
    response = stage.change(second, NAME, "get", timeout=3000)
    stage.expect(told(response) == "ok" and response[2][0] == b"200", f"the other two serve the read: {response}")


@shaped(nodes=3)
def home_stalls_with_a_relayed_change(stage: Stage) -> None:
    """An outbid node relays a delete to the home, which stalls. It then finds nothing to delete itself, and says so."""
    network, (home, second, third) = stage.sim.network, stage.holders(KEY)
    _add_many(stage, second)
    responses: list[Any] = []
    for host in (home, third):
        network.block(second.name, host.name)
    OperatorRequest(stage.sim, second, Op.CHANGE, [NAME, "delete", None, b"outbid".ljust(16), {}], responses.append)
    stage.wait(0.01)
    stage.expect(stage.change(home, NAME, "delete")[2][0] == 1, "the home's own delete wins")

    def pause_home(end: End, data: bytes) -> None:
        if end.far.owner is home.running and b"outbid" in data:
            network.watch = None
            home.running.pause()

    network.watch = pause_home
    for host in (home, third):
        network.unblock(second.name, host.name)
    stage.as_soon_as(lambda: bool(responses), "the second node gives up on the home")
    stage.expect(told(responses[0]) == "ok" and responses[0][2][0] == 0, f"its delete finds nothing: {responses}")
    stage.change(second, NAME, "set", b"new")
    home.running.resume()
    stage.wait(3)
    stage.expect(stage.change(second, NAME, "get")[2][0] == b"new", "a value that was written afterwards stays")


def _add(stage: Stage, host: Host, id: bytes, **options: object) -> list[Any]:
    return stage.ask(host, Op.CHANGE, NAME, "add", 1, id.ljust(16), options)


def _add_many(stage: Stage, host: Host) -> None:
    for _ in range(100):
        stage.expect(told(stage.change(host, NAME, "add", 1)) == "ok", "the counter grows")


@shaped(nodes=3)
def retry_on_a_busy_key(stage: Stage) -> None:
    """A retry and a delayed change arrive after a hundred others. The leader still knows which one was applied."""
    home = stage.holders(KEY)[0]
    sent = home.node.coordinator.time
    _add(stage, home, b"applied", time=sent)
    _add_many(stage, home)
    for id, expected in ((b"applied", 1), (b"delayed", 102)):
        response = _add(stage, home, id, time=sent, repeat=id == b"applied")
        stage.expect(told(response) == "ok" and response[2][0] == expected, f"the change gets its sum: {response}")


@shaped(nodes=3)
def retry_that_another_leader_has_applied(stage: Stage) -> None:
    """A busy key has another leader for a moment. Its home must not take a change of that time for a new one."""
    home, second, _ = stage.holders(KEY)
    _add_many(stage, home)
    stage.part([home])
    stage.as_soon_as(lambda: not second.node.cluster.peers[home.id].usable, "the home is suspected")
    sent = second.node.coordinator.time
    _add(stage, second, b"applied", time=sent)
    _add_many(stage, second)
    stage.unite()
    stage.settle()
    _add(stage, home, b"another")
    _add(stage, home, b"applied", time=sent, repeat=True)
    stage.expect(stage.change(home, NAME, "get")[2][0] == b"202", "each increment is applied once")
