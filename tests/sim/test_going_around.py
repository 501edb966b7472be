"""The client goes around a faulty machine of a simulated cluster, each time, and around no healthy one."""

from itertools import count

import pytest

from dynafast.client.calls.items import Items
from dynafast.client.counters import calls
from dynafast.client.counters.layout import Series
from dynafast.client.feed.consumer import Consumer
from dynafast.errors import WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.sla.faults import CUT_FROM_CLIENTS, CUT_FROM_PEERS, FROZEN, KILLED, MACHINE_FAULTS
from dynafast.sim.sla.run import STARTED_NS
from dynafast.sim.workloads.counters import LASTING
from dynafast.sim.workloads.programs import Program, Sleep


class Stage(ScenarioCluster):
    """Three machines, and a client that has used each of them."""

    def __init__(self, **options):
        super().__init__(**{"nodes": 3} | options)
        self._numbers = count()
        self.begin()
        self.wait(STARTED_NS / SECOND)
        self.user = self.program()

    def program(self):
        program = Program(self.sim, f"user {next(self._numbers)}", timeout_ms=5000)
        for number in range(20):
            program.call(lambda call, number=number: call.get(b"%d" % number))
        return program

    def strike(self, fault, key):
        """Begin a fault at the home of a key. Return the function that ends it, and waits for the cluster."""
        home = self.holders(key)[0]
        end = MACHINE_FAULTS[fault](self.sim, [host for host in self.hosts if host.label == home.label], None)

        def recover():
            self.wait(1)
            end()
            self.rest()
            self.wait(3)

        return recover

    def took_ms(self, begin):
        began_ns = self.world.now
        self.user.call(begin)
        return (self.world.now - began_ns) / MS


def overwrite(call):
    return call.put(KEY, b"v", overwrite=True)


def append(call):
    return call.update(KEY, lambda old: (old or b"") + b"x")


def test_reach_tells_whom_a_node_hears():
    stage = Stage()
    one, two, three = stage.hosts

    def reached():
        return [stage.ok(one, Op.REACH, name) for name in (None, one.name, two.name, three.name, "nobody")]

    assert reached() == [True, True, True, True, False]
    stage.part([two])
    assert reached() == [True, True, False, True, False]
    stage.part([three])
    assert reached() == [False, True, False, False, False]


@pytest.mark.parametrize("options", [{}, {"nodes": 6, "workers": 2}])
def test_a_write_leaves_a_node_that_is_cut_off_although_it_serves_other_requests(options):
    stage = Stage(**options)
    home = stage.holders(KEY)[0]
    is_reading = False

    def read_locally():
        while is_reading:
            yield from stage.user.calling(lambda call: call.ring(KEY, at=home.address))
            yield Sleep(5 * MS)

    for _ in range(2):
        stage.user.call(overwrite)
        hedges = stage.user.core.hedging.hedges
        is_reading = True
        stage.user.spawn(read_locally())
        recover = stage.strike(CUT_FROM_PEERS, KEY)
        assert stage.took_ms(overwrite) < 300
        assert stage.user.core.hedging.hedges == hedges + 1
        is_reading = False
        recover()
        stage.user.call(overwrite)
        stage.wait(0.1)
        assert not stage.user.core.is_silent(home.address)


def test_a_machine_that_is_cut_off_blames_no_peer_although_its_workers_hear_each_other():
    stage = Stage(nodes=6, workers=2)
    home = stage.holders(KEY)[0]
    stage.strike(CUT_FROM_PEERS, KEY)
    stage.user.spawn(stage.user.calling(lambda call: call.get(KEY)))
    stage.wait(0.4)
    others = [peer for peer in home.node.cluster.view.peers if not peer.me]
    assert any(peer.owed_ns > peer.heard_ns for peer in others)
    assert not any(peer.silent_ns > peer.heard_ns for peer in others)


@pytest.mark.parametrize("paused", [slice(1, 2), slice(1, 3)], ids=["one peer", "both peers"])
def test_a_node_whose_peers_pause_is_not_cut_off(paused):
    stage = Stage()
    hedges = stage.user.core.hedging.hedges
    for pause_ms in range(60, 300, 13):
        for host in stage.holders(KEY)[paused]:
            host.running.pause()
            stage.world.after(pause_ms * MS, host.running.resume)
        assert stage.took_ms(lambda call: call.put(KEY, b"v", overwrite=True, w=3)) >= pause_ms
        stage.wait(0.5)
    assert stage.user.core.hedging.hedges == hedges


@pytest.mark.parametrize("trip_ms", [200, 500])
def test_a_node_whose_peers_are_distant_is_not_cut_off(trip_ms):
    stage = Stage()
    names = {host.name for host in stage.hosts}
    stage.sim.network.distance_ns = lambda one, other: trip_ms * MS // 2 * ({one, other} <= names)
    stage.wait(5)
    hedges = stage.user.core.hedging.hedges
    for _ in range(5):
        assert stage.took_ms(overwrite) >= trip_ms
    assert stage.user.core.hedging.hedges == hedges


def test_a_node_that_is_alone_in_a_distant_zone_is_not_cut_off():
    stage = Stage(replicas=2)
    home = stage.holders(KEY)[0]
    links = [{home.name, other.name} for other in stage.besides(home)]
    stage.sim.network.distance_ns = lambda one, other: 150 * MS * ({one, other} in links)
    stage.wait(5)
    hedges = stage.user.core.hedging.hedges
    for _ in range(3):
        assert stage.took_ms(overwrite) >= 300
    assert stage.user.core.hedging.hedges == hedges


def test_updates_are_relayed_to_a_home_that_only_their_client_cannot_reach():
    stage = Stage()
    rival = stage.program()
    rival.place = "elsewhere"
    rival.core.disconnect("it has moved")
    for _ in range(2):
        stage.user.call(append)
        recover = stage.strike(CUT_FROM_CLIENTS, KEY)
        stage.world.after(30 * MS, rival.spawn, rival.calling(append))
        assert max(stage.took_ms(append) for _ in range(3)) < 150
        recover()
    assert stage.user.call(lambda call: call.get(KEY, r=3)).values == [b"x" * 10]


def test_an_update_is_not_hedged_for_a_pause_of_its_home():
    stage = Stage()
    home = stage.holders(KEY)[0].running
    hedges = stage.user.core.hedging.hedges
    for pause_ms in range(70, 230, 19):

        def pause(_old, pause_ms=pause_ms):
            home.pause()
            stage.world.after(pause_ms * MS, home.resume)
            return b"v"

        assert stage.took_ms(lambda call, pause=pause: call.update(KEY, pause)) >= pause_ms
        stage.wait(0.5)
    assert stage.user.core.hedging.hedges == hedges


@pytest.mark.parametrize("kind", ["touch", "update", "increment"])
def test_a_home_that_is_starting_holds_up_no_call(kind):
    stage = Stage()
    series = Series(KEY, tuning=LASTING)
    key, begin = {
        "touch": (KEY, lambda call: call.touch(KEY, 3600)),
        "update": (KEY, append),
        "increment": (series.items.head, lambda call: calls.add(call, series, 1, {})),
    }[kind]
    home = stage.holders(key)[0]
    stage.user.call(overwrite)
    stage.user.call(begin)
    stage.take_down(home)
    stage.part([home])
    stage.start(home)
    stage.wait(0.2)
    stage.user.core.reach(home.address)
    stage.user.call(lambda call: call.get(key))
    stage.wait(0.1)
    assert home.node.coordinator.starting
    assert stage.user.core.first(key) == home.address
    assert stage.took_ms(begin) < 50


def add(stage, series, amount, **options):
    return stage.took_ms(lambda call: calls.add(call, series, amount, options))


def delete(stage, name):
    stage.user.call(lambda call: call.delete_page(Items(name, atomic=False), None))


@pytest.mark.parametrize("fault", [FROZEN, CUT_FROM_PEERS, CUT_FROM_CLIENTS, KILLED])
@pytest.mark.parametrize("verb", ["delete", "touch"])
def test_a_page_of_writes_passes_a_home_that_fails_after_its_read(fault, verb):
    stage = Stage()
    items = Items(KEY, atomic=False)
    stage.user.call(lambda call: call.put_items(items, [(b"a", b"v"), (b"b", b"v")], {}))
    listed = stage.user.call(lambda call: call._contexts_page(items, None)).items
    stage.strike(fault, items.head)
    if verb == "delete":
        assert stage.took_ms(lambda call: call._remove(items, listed, {}, None)) < 300
    else:
        assert stage.took_ms(lambda call: call._touch_all(items, listed, {"ttl": 60_000})) < 300
    left = stage.user.call(lambda call: call.range_page(items, None)).items
    assert [found.expires is not None for _, found in left] == ([] if verb == "delete" else [True, True])


@pytest.mark.parametrize("fault", [FROZEN, CUT_FROM_PEERS, CUT_FROM_CLIENTS, KILLED])
def test_the_first_increment_after_a_delete_counts_once(fault):
    stage = Stage()
    series = Series(KEY, tuning=LASTING)
    for _ in range(2):
        add(stage, series, 1000)
        add(stage, series, 100)
        delete(stage, KEY)
        recover = stage.strike(fault, series.items.head)
        assert add(stage, series, 1) < 300
        recover()
        assert stage.user.call(lambda call: calls.read(call, series, {"r": 3})).value() == 1


def test_a_lane_does_not_restart_if_the_read_may_have_missed_its_last_put():
    stage = Stage()
    series = Series(KEY, tuning=LASTING)
    add(stage, series, 1000, w=1)
    delete(stage, KEY)
    stage.strike(FROZEN, series.items.head)
    with pytest.raises(WriteUncertainError):
        add(stage, series, 1, w=1)


@pytest.mark.parametrize("fault", [FROZEN, CUT_FROM_PEERS])
@pytest.mark.parametrize("existing", [False, True])
def test_the_feed_passes_a_faulty_machine(fault, existing):
    stage = Stage(**FeedCluster.OPTIONS | {"nodes": 3})
    keys = set(stage.fill(8, prefix=KEY))
    for _ in range(2):
        recover = stage.strike(fault, KEY)
        consumer = Consumer(KEY, None, existing=existing, timeout=None, follow=False)
        began_ns = stage.world.now
        seen = set()
        while not (page := stage.user.call(consumer.page)).caught_up:
            seen.update(change.key for change in page.changes)
        assert seen | {change.key for change in page.changes} == (keys if existing else set())
        assert stage.world.now - began_ns < 0.3 * SECOND
        recover()
        stage.user.call(overwrite)
        keys.add(KEY)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_increment_does_not_wait_at_a_node_that_relays_it_to_a_frozen_home(is_deleted):
    stage = Stage()
    series = Series(KEY, tuning=LASTING)
    home = stage.holders(series.items.head)[0]
    for _ in range(2):
        # The client learns that the home is dead, and not that it has returned.
        recover = stage.strike(KILLED, series.items.head)
        for _ in range(4):
            delete(stage, KEY)
            add(stage, series, 100)
            stage.wait(0.3)
        recover()
        assert home.address in stage.user.core.ring.dead
        if is_deleted:
            stage.program().call(lambda call: call.delete_page(Items(KEY, atomic=False), None))
        recover = stage.strike(FROZEN, series.items.head)
        assert add(stage, series, 1) < 300
        recover()
        assert stage.user.call(lambda call: calls.read(call, series, {"r": 3})).value() == (1 if is_deleted else 101)


@pytest.mark.parametrize("fault", [FROZEN, CUT_FROM_CLIENTS])
def test_a_request_without_a_key_is_hedged_to_another_machine(fault):
    stage = Stage(nodes=9, workers=3)
    home = stage.holders(KEY)[0]
    machine = {host.address for host in stage.hosts if host.label == home.label}
    stage.strike(fault, KEY)
    stage.user.call(overwrite)
    assert stage.user.core.is_silent(home.address)
    assert machine.isdisjoint(stage.user.core.choose(None, (home.address,), False) for _ in range(100))


@pytest.mark.parametrize("begin", [overwrite, lambda call: call.get(KEY)], ids=["put", "get"])
def test_a_client_without_a_ring_hedges_to_another_machine(begin):
    stage = Stage(nodes=6, workers=2)
    first, second = stage.hosts[:2]
    assert first.label == second.label
    stage.user = Program(stage.sim, "new user", timeout_ms=5000)
    for host in (first, second):
        stage.user.core.reach(host.address)
    stage.user._perform_effects()
    stage.wait(0.1)
    MACHINE_FAULTS[FROZEN](stage.sim, [first, second], None)
    assert stage.user.core.ring is None
    assert stage.took_ms(begin) < 300


def test_an_update_beside_a_frozen_home_takes_at_most_1200_ms_whenever_the_last_heartbeat_was():
    for delay_ms in range(0, 300, 60):
        stage = Stage()
        stage.wait(delay_ms / 1000)
        stage.strike(FROZEN, KEY)
        assert stage.took_ms(append) <= 1200
