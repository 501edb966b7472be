"""A node does not wait for a frozen peer, except with an update."""

from itertools import count

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.keys import item_key
from dynafast.core.health.failure_detector import FailureDetector
from dynafast.core.health.silence import is_silent
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.registry import injected
from tests.core.harness import MS, Cluster, Member
from tests.core.listing import scanned
from tests.core.redis import RedisPipe, ask
from tests.core.requests import outsiders, pipe, values
from tests.core.stories import count_calls, holders, okey, pause, put, record, resume, run_ms
from tests.oracle import resp

KEY = b"cart"
ID = b"i" * 16


def settled(nodes: int) -> Cluster:
    cluster = Cluster(nodes)
    cluster.settle_homes()
    return cluster


def silent_at(member: Member) -> set[str]:
    return {peer.name for peer in member.node.cluster.view.peers if is_silent(peer)}


def ever_silent_at(member: Member, duration_ms: int) -> set[str]:
    found = set()
    for _ in range(duration_ms // 5):
        run_ms(member.cluster, 5)
        found |= silent_at(member)
    return found


def took_ms(cluster: Cluster, call, expected) -> float:
    started_ns = cluster.now_ns
    assert call() == expected
    return (cluster.now_ns - started_ns) / MS


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_redis_write_passes_a_frozen_home_and_takes_effect_once(nodes):
    cluster = settled(nodes)
    home, *_, last = holders(cluster, KEY)
    member = [last, *outsiders(cluster, KEY)][-1]
    client = RedisPipe(member)
    pause(cluster, home)
    assert took_ms(cluster, lambda: client.ask(b"SET", KEY, b"milk"), "OK") <= 150
    assert took_ms(cluster, lambda: client.ask(b"SET", KEY, b"tea"), "OK") <= 150
    assert not any(peer.suspected for peer in member.node.cluster.view.peers)
    resume(cluster, home)
    run_ms(cluster, 500)
    assert values(pipe(home).ask(Op.GET, KEY, {"r": 3})) == [b"tea"]


def test_a_replica_keeps_a_retry_and_sends_the_client_of_a_relayed_write_away():
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    client, options = pipe(second), {"overwrite": True, "time": home.node.coordinator.time}
    pause(cluster, home)
    assert took_ms(cluster, lambda: client.ask(Op.PUT, KEY, b"v", None, ID, options)[2], "uncertain") <= 150
    assert took_ms(cluster, lambda: client.ask(Op.PUT, KEY, b"w", None, bytes(16), options)[0], Op.WRITTEN) <= 50


@pytest.mark.parametrize("overwrite", [False, True])
@pytest.mark.parametrize("has_arrived", [False, True])
def test_the_last_replica_takes_a_retry_only_if_it_has_the_first_attempt(has_arrived, overwrite):
    cluster = settled(4)
    home, second, last = holders(cluster, KEY)
    options = {"time": home.node.coordinator.time, "overwrite": overwrite}
    if has_arrived:
        assert pipe(home).ask(Op.PUT, KEY, b"v", None, ID, options | {"w": 3})[0] == Op.WRITTEN
    for member in (home, second):
        pause(cluster, member)
    run_ms(cluster, 1_500)
    response = pipe(last).ask(Op.PUT, KEY, b"v", None, ID, options | {"repeat": True})
    assert response[0] == (Op.WRITTEN if has_arrived else Op.ERROR)
    assert values(pipe(last).ask(Op.GET, KEY, {})) == [b"v"] * has_arrived


def test_a_retry_is_not_relayed_to_the_home():
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    client, options = pipe(second), {"overwrite": True, "time": home.node.coordinator.time, "repeat": True}
    pause(cluster, home)
    assert took_ms(cluster, lambda: client.ask(Op.PUT, KEY, b"v", None, ID, options)[0], Op.WRITTEN) <= 50


def test_a_relayed_change_is_retried_at_the_next_replica_and_takes_effect_once():
    cluster = settled(5)
    first = holders(cluster, ATOMIC_PREFIX + KEY)[0]
    client = pipe(outsiders(cluster, ATOMIC_PREFIX + KEY)[0])
    options = {"time": first.node.coordinator.time - from_ms(1)}
    pause(cluster, first)
    assert took_ms(cluster, lambda: client.ask(Op.CHANGE, KEY, "add", 1, ID, options)[2][0], 1) <= 150
    resume(cluster, first)
    run_ms(cluster, 500)
    assert client.ask(Op.CHANGE, KEY, "get", None, None, {})[2][0] == b"1"


@pytest.mark.parametrize("frozen_ms", [1_800, 3_000])
def test_a_relayed_change_without_a_timestamp_is_retried_too(frozen_ms):
    cluster = settled(5)
    first = holders(cluster, ATOMIC_PREFIX + KEY)[0]
    client = pipe(outsiders(cluster, ATOMIC_PREFIX + KEY)[0])
    pause(cluster, first)
    assert took_ms(cluster, lambda: client.ask(Op.CHANGE, KEY, "add", 1, ID, {})[2][0], 1) <= 150
    run_ms(cluster, frozen_ms)
    resume(cluster, first)
    run_ms(cluster, 500)
    assert client.ask(Op.CHANGE, KEY, "get", None, None, {})[2][0] == b"1"


def test_an_update_waits_for_a_silent_home():
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    client = pipe(second)
    pause(cluster, home)
    client.send([Op.PUT, 1, KEY, b"v", None, ID, {"only": True}])
    run_ms(cluster, 400)
    assert (silent_at(second), client.answers()) == ({home.name}, [])
    resume(cluster, home)
    run_ms(cluster, 50)
    assert client.answers()[0][0] == Op.WRITTEN


def test_a_home_that_wakes_up_lets_its_successor_finish_an_update():
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    early, late = pipe(second), pipe(home)
    pause(cluster, home)
    run_ms(cluster, 1_500)
    for member in (home, third):
        cluster.hold(second, member)
    early.send([Op.PUT, 1, KEY, b"early", None, ID, {"only": True}])
    home.up = True
    for one, other in ((home, third), (third, home), (home, second)):
        cluster.release(one, other)
    late.send([Op.PUT, 1, KEY, b"late", None, bytes(16), {"only": True}])
    run_ms(cluster, 100)
    assert late.answers() == [], "the other home has not let go"
    for member in (home, third):
        cluster.release(second, member)
    run_ms(cluster, 1_000)
    assert (early.answers()[0][0], late.answers()[0][2]) == (Op.WRITTEN, "conflict")


@pytest.mark.parametrize("fault", ["short pause", "slow fsync", "own link", "distance"])
def test_no_peer_is_silent_for_what_only_looks_like_it(fault):
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    if fault == "short pause":
        pause(cluster, home)
    elif fault == "slow fsync":
        home.syncing = third.syncing = False
    elif fault == "own link":
        pause(cluster, home)
        pause(cluster, third)
    else:
        for other in (home, third):
            cluster.delays[second.name, other.name] = cluster.delays[other.name, second.name] = 100 * MS
    RedisPipe(second).send(b"SET", KEY, b"v")
    assert ever_silent_at(second, 50 if fault == "short pause" else 450) == set()


@pytest.mark.parametrize("frozen", [False, True])
def test_a_far_peer_that_has_served_no_request_yet_is_silent_only_if_it_is_frozen(frozen):
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    cluster.delays[second.name, home.name] = cluster.delays[home.name, second.name] = 50 * MS
    run_ms(cluster, 5_000)
    if frozen:
        pause(cluster, home)
    RedisPipe(second).send(b"SET", KEY, b"v")
    assert ever_silent_at(second, 550) == ({home.name} if frozen else set())


def peer_at(member: Member, other: Member):
    return member.node.cluster.peers[other.node.cluster.own.id]


def key_of(home: Member, prefix: bytes = b"") -> str:
    return next(f"k{i}" for i in count() if holders(home.cluster, prefix + b"k%d" % i)[0] is home)


def set_fault(member: Member, fault: str, *, is_on: bool) -> None:
    if fault == "slow disk":
        member.syncing = not is_on
    else:
        (pause if is_on else resume)(member.cluster, member)
        member.up = member.up or fault == "cut off"


@pytest.mark.parametrize("fault", ["frozen", "cut off", "slow disk"])
@pytest.mark.parametrize("nodes", [3, 5])
def test_the_redis_ports_of_healthy_nodes_do_not_wait_for_a_fault_that_repeats(nodes, fault):
    cluster = settled(nodes)
    faulty, *healthy = cluster.members
    calls = []
    for all_atomic, prefix in ((False, b""), (True, ATOMIC_PREFIX)):
        lines = ["GET {}", "SET {} 1", "EXPIRE {} 1000", "SCAN 0", *["INCR {}"] * all_atomic]
        lines = [line.format(key_of(faulty, prefix)).encode().split() for line in lines]
        calls += [(RedisPipe(member, all_atomic=all_atomic), line) for member in healthy for line in lines]
    for client, line in calls:
        client.ask(*line)
    for _ in range(2):
        set_fault(faulty, fault, is_on=True)
        for _ in range(4):
            for client, line in calls:
                client.send(*line)
            run_ms(cluster, 250)
            replies = [(line, client.answers()) for client, line in calls]
            assert [(line, found) for line, found in replies if not found or isinstance(found[0], resp.Error)] == []
        set_fault(faulty, fault, is_on=False)
        run_ms(cluster, 600)


@pytest.mark.parametrize("stalled", ["the peer", "this node", "the link"])
def test_a_stall_is_no_distance(stalled):
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    client = pipe(home)
    for _ in range(2):
        pause(cluster, second if stalled == "the peer" else home)
        for number in range(30):
            client.send([Op.PUT, number + 1, KEY, b"v", None, cluster.rng.randbytes(16), {"overwrite": True}])
        home.up = stalled != "this node"
        run_ms(cluster, 500 if stalled == "the link" else 2_000)
        resume(cluster, second if stalled == "the peer" else home)
        run_ms(cluster, 50)
        for peer in (peer_at(home, second), peer_at(home, third)):
            assert peer.latency_ns <= 30 * MS
            assert home.node.runner.component(FailureDetector).round_trip_ns(peer) <= 5 * MS
        run_ms(cluster, 1_000)


@pytest.mark.parametrize("far", ["one", "all"])
@pytest.mark.parametrize("trip_ms", [200, 500])
def test_distance_is_learnt_and_is_no_silence(trip_ms, far):
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    put(pipe(second), KEY, b"v", w=3)
    for other in (home, third) if far == "all" else (home,):
        cluster.delays[second.name, other.name] = cluster.delays[other.name, second.name] = trip_ms * MS // 2
    run_ms(cluster, 3_000)
    assert peer_at(second, home).latency_ns >= trip_ms * MS
    calls = count_calls(cluster)
    RedisPipe(second).send(b"SET", KEY, b"v")
    assert ever_silent_at(second, 1_200) == set()
    assert calls[Op.PING] <= 6 * 1_200 // 100


def test_a_home_that_freezes_after_its_last_response_is_skipped_too():
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    client = RedisPipe(second)
    home.syncing = third.syncing = False
    client.send(b"SET", KEY, b"v")
    run_ms(cluster, 45)
    assert peer_at(second, home).heard_ns > cluster.now_ns - 45 * MS, "it has responded to a PING"
    pause(cluster, home)
    third.syncing = True
    assert took_ms(cluster, lambda: client.wait(1), ["OK"]) <= 200


def test_a_freeze_after_a_slow_disk_is_found_as_soon():
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    peer_at(second, home).latency_ns = 400 * MS
    pause(cluster, home)
    assert took_ms(cluster, lambda: ask(RedisPipe(second), "SET cart v"), "OK") <= 200


def test_a_get_leaves_a_silent_replica_however_slow_that_usually_is():
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    peer_at(home, second).latency_ns = 400 * MS
    peer_at(home, third).latency_ns = 500 * MS
    pause(cluster, second)
    assert took_ms(cluster, lambda: ask(RedisPipe(home), "GET cart"), None) <= 200
    peer_at(home, third).latency_ns = 1_000 * MS
    assert took_ms(cluster, lambda: ask(RedisPipe(home), "GET cart"), None) <= 20


def test_the_wait_for_a_frozen_home_is_not_the_latency_of_the_next_replica():
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    pause(cluster, home)
    assert ask(RedisPipe(second), "SET cart v") == "OK"
    assert 0 < peer_at(second, third).latency_ns <= 20 * MS


@pytest.mark.parametrize("options", [{}, {"values": True}, {"prefix": ATOMIC_PREFIX}])
@pytest.mark.parametrize("nodes", [3, 5])
def test_a_scan_goes_around_a_node_that_freezes_twice(nodes, options):
    cluster = settled(nodes)
    client = cluster.client(0)
    for number in range(20):
        put(client, b"%d" % number, b"v", w=3)
        client.ask(Op.CHANGE, b"%d" % number, "add", 1, cluster.rng.randbytes(16), {})
    expected = scanned(client, **options)
    assert len(expected) == 20
    for _ in range(2):
        pause(cluster, cluster.members[1])
        assert took_ms(cluster, lambda: scanned(client, **options), expected) <= 250
        run_ms(cluster, 1_500)
        resume(cluster, cluster.members[1])
        run_ms(cluster, 500)


def test_the_pages_of_a_scan_wait_for_a_frozen_node_once_although_each_goes_to_another_node():
    cluster = settled(5)
    frozen, *healthy = cluster.members
    clients = [pipe(member) for member in healthy]
    pause(cluster, frozen)
    assert took_ms(cluster, lambda: [scanned(client) for client in clients], [[]] * 4) <= 160
    assert [silent_at(member) for member in healthy] == [{frozen.name}] * 4


def test_a_node_does_not_adopt_the_silence_of_another_link():
    cluster = settled(3)
    home, second, third = holders(cluster, KEY)
    calls = count_calls(cluster)
    cluster.hold(second, home)
    RedisPipe(second).send(b"SET", KEY, b"v")
    assert ever_silent_at(third, 300) == set()
    assert (silent_at(second), calls[Op.SILENT]) == ({home.name}, 1)


def test_the_search_for_an_item_leaves_a_silent_replica():
    cluster = settled(3)
    key = item_key(KEY, b"milk")
    home, second, _ = holders(cluster, key)
    client = pipe(second)
    pause(cluster, home)
    run_ms(cluster, 1_500)
    resume(cluster, home)
    run_ms(cluster, 20)
    pause(cluster, home)
    assert second.node.coordinator.certain_until_ns == 0
    assert peer_at(second, home).usable
    assert 50 <= took_ms(cluster, lambda: values(client.ask(Op.GET, key, {})), []) <= 120
    assert took_ms(cluster, lambda: values(client.ask(Op.GET, key, {})), []) <= 20


def test_a_scan_waits_for_a_silent_replica_that_its_quorum_needs():
    cluster = settled(3)
    client = cluster.client(0)
    put(client, KEY, b"v", w=3)
    pause(cluster, cluster.members[1])
    client.send([Op.SCAN, 9, {"r": 3}])
    assert ever_silent_at(cluster.members[0], 400) == {"n1"}
    resume(cluster, cluster.members[1])
    run_ms(cluster, 100)
    assert client.answers()[0][2]["keys"] == [KEY]


@injected(["skip-repair"])
def test_a_scan_starts_a_piece_again_if_a_replica_freezes_between_its_list_and_its_records():
    cluster = settled(3)
    first, second, scanner = holders(cluster, KEY)
    for member in (first, second):
        member.node.cluster.replica.merge(okey(KEY), record(1))
    call = scanner.node.runner.call

    def freeze_at_the_read(peer, request, *rest, **options):
        if request.op is Op.READ and first.up:
            pause(cluster, first)
        call(peer, request, *rest, **options)

    scanner.node.runner.call = freeze_at_the_read
    assert took_ms(cluster, lambda: [row[0] for row in scanned(pipe(scanner), values=True)], [KEY]) <= 250
    assert not first.up


@injected(["skip-repair"])
@pytest.mark.parametrize(("stale", "lists"), [(1, 0), (2, 0), (0, 4)])
def test_a_scan_prefers_the_replicas_that_agree(stale, lists):
    cluster = Cluster(3, partitions=1)
    keys = [b"%d" % number for number in range(600)]
    for member in cluster.members:
        for key in keys[member is cluster.members[stale] :]:
            member.node.cluster.replica.merge(okey(key), record(1))
    calls = count_calls(cluster)
    assert sorted(scanned(cluster.client(0))) == sorted(keys)
    assert calls[Op.LIST] == lists


@pytest.mark.parametrize("pause_ms", [250, 500])
def test_a_short_pause_of_a_home_with_an_update_in_flight_leaves_no_sibling(pause_ms):
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    early, late = pipe(home), pipe(second)
    pause(cluster, home)
    early.send([Op.PUT, 1, KEY, b"early", None, ID, {"only": True}])
    late.send([Op.PUT, 1, KEY, b"late", None, bytes(16), {"only": True}])
    run_ms(cluster, pause_ms)
    resume(cluster, home)
    run_ms(cluster, 500)
    assert values(pipe(home).ask(Op.GET, KEY, {"r": 3})) == [b"early"]
    assert late.answers()[0][2] == "conflict"


@pytest.mark.parametrize("cut_ms", [250, 500])
def test_a_short_cut_of_a_home_that_has_stored_an_update_leaves_no_sibling(cut_ms):
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    early, late = pipe(home), pipe(second)
    set_fault(home, "cut off", is_on=True)
    early.send([Op.PUT, 1, KEY, b"early", None, ID, {"only": True}])
    run_ms(cluster, 100)
    assert home.node.cluster.replica.read(okey(KEY)) is not None, "it has stored that before it could know of the cut"
    late.send([Op.PUT, 1, KEY, b"late", None, bytes(16), {"only": True}])
    run_ms(cluster, cut_ms - 100)
    set_fault(home, "cut off", is_on=False)
    run_ms(cluster, 500)
    assert values(pipe(home).ask(Op.GET, KEY, {"r": 3})) == [b"early"]
    assert late.answers()[0][2] == "conflict"
