"""A node that relays does not wait for a frozen peer, except with an update."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.core.harness import MS, Cluster, Member
from tests.core.redis import RedisPipe
from tests.core.requests import outsiders, pipe, values
from tests.core.stories import holders, pause, resume, run_ms

KEY = b"cart"
ID = b"i" * 16


def settled(nodes: int) -> Cluster:
    cluster = Cluster(nodes)
    cluster.settle_homes()
    return cluster


def silent_at(member: Member) -> set[str]:
    return {peer.name for peer in member.node.cluster.view.peers if peer.silent_ns}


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
    run_ms(cluster, 50 if fault == "short pause" else 450)
    assert silent_at(second) == set()


@pytest.mark.parametrize("frozen", [False, True])
def test_a_far_peer_that_has_served_no_request_yet_is_silent_only_if_it_is_frozen(frozen):
    cluster = settled(3)
    home, second, _ = holders(cluster, KEY)
    cluster.delays[second.name, home.name] = cluster.delays[home.name, second.name] = 50 * MS
    run_ms(cluster, 5_000)
    if frozen:
        pause(cluster, home)
    RedisPipe(second).send(b"SET", KEY, b"v")
    run_ms(cluster, 550)
    assert silent_at(second) == ({home.name} if frozen else set())
