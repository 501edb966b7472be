"""The writes and round trips that requests for atomic keys take, on one node and on a slow network."""

from itertools import permutations

import pytest

from dynafast._ext.data.atomic import register_of
from dynafast.errors import StoreError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.machines.disk import stored_as
from tests.core.cold import finish, turn_cold
from tests.core.harness import MS, Cluster, Pipe
from tests.core.redis import RedisPipe, ask
from tests.core.stories import pause, run_ms


def add(client: Pipe, key: bytes, number: int) -> list:
    return client.ask(Op.CHANGE, key, "add", 1, number.to_bytes(16, "big"), {})


def get(client: Pipe, key: bytes) -> list:
    return client.ask(Op.CHANGE, key, "get", None, None, {})


def writes(cluster: Cluster) -> list[int]:
    return [member.node.cluster.replica.journal.last for member in cluster.members]


@pytest.mark.parametrize(("nodes", "replicas", "expected"), [(1, 3, 1), (1, 1, 1), (2, 3, 2), (3, 3, 2)])
def test_a_new_key_takes_one_write_where_one_vote_is_a_majority(nodes: int, replicas: int, expected: int) -> None:
    cluster = Cluster(nodes, replicas=replicas, r=1, w=replicas)
    client = cluster.client(0)
    add(client, b"saves the clock", 1)
    run_ms(cluster, 50)
    before = writes(cluster)[0]
    assert add(client, b"key", 2)[2][0] == 1
    assert writes(cluster)[0] - before == expected


def test_the_sweep_does_not_read_new_keys_for_their_promises() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    for number in range(1, 101):
        add(client, b"key-%d" % number, number)
    run_ms(cluster, 8_000)
    assert sum(member.node.cluster.replica.records_read for member in cluster.members) < 50


def test_a_single_voter_responds_only_after_its_sync() -> None:
    cluster = Cluster(1)
    [member], client = cluster.members, cluster.client(0)
    member.syncing = False
    client.send([Op.CHANGE, 99, b"key", "add", 1, bytes(15) + b"1", {}])
    run_ms(cluster, 200)
    assert client.answers() == []
    member.node.synced(member.store.sync())
    run_ms(cluster, 10)
    assert [answer[0] for answer in client.answers()] == [Op.OK]


def test_a_single_voter_reads_a_cold_record_first() -> None:
    cluster = Cluster(1, cache_bytes=0)
    [member] = cluster.members
    add(cluster.client(0), b"key", 1)
    cluster.crash(member)
    cluster.restart(member)
    cluster.settle()
    member.store.cold = None
    assert add(cluster.client(0), b"key", 2)[2][0] == 2


def waiting_for_the_disk() -> tuple[Cluster, Pipe]:
    """Return a single node at which a read, two increments and another read wait for a counter that is 1."""
    cluster = Cluster(1, cache_bytes=0)
    client = cluster.client(0)
    add(client, b"key", 1)
    run_ms(cluster, 50)
    turn_cold(cluster)
    for id in range(900, 904):
        fields = ("add", 1, id.to_bytes(16, "big")) if id in (901, 902) else ("get", None, None)
        client.send([Op.CHANGE, id, b"key", *fields, {"timeout": 1000}])
    assert client.answers() == []
    return cluster, client


def test_requests_of_a_single_voter_share_a_read_and_keep_their_order() -> None:
    cluster, client = waiting_for_the_disk()
    [member] = cluster.members
    finish(member)
    member.reading = True
    run_ms(cluster, 100)
    results = {response[1]: response[2][0] for response in client.answers()}
    assert (results[900], results[901], results[902], len(results)) == (b"1", 2, 3, 4)
    assert get(client, b"key")[2][0] == b"3"


def test_a_single_voter_whose_disk_hangs_refuses_in_time_and_does_nothing_later() -> None:
    cluster, client = waiting_for_the_disk()
    run_ms(cluster, 1000)
    assert [response[2] for response in client.answers()] == ["unavailable"] * 4
    cluster.members[0].reading = True
    run_ms(cluster, 100)
    assert get(client, b"key")[2][0] == b"1"


def test_a_single_voter_whose_read_fails_once_reads_again() -> None:
    cluster, client = waiting_for_the_disk()
    [member] = cluster.members
    finish(member, [StoreError("input/output error")])
    member.reading = True
    run_ms(cluster, 100)
    assert [response[0] for response in client.answers()] == [Op.OK] * 4
    assert get(client, b"key")[2][0] == b"3"


def test_a_single_voter_whose_disk_refuses_knows_that_nothing_was_done(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(1)
    [member], client = cluster.members, cluster.client(0)
    add(client, b"saves the clock", 1)
    accept = member.store._accept

    def refuse(*given: object, **named: object) -> int:
        if member.store.staged:
            member.store.staged.clear()
            member.store.journal.refused()
            raise StoreError("the disk is full")
        return accept(*given, **named)

    with monkeypatch.context() as patch:
        patch.setattr(member.store, "_accept", refuse)
        assert add(client, b"key", 2)[2] == "unavailable"
    assert get(client, b"key")[2][0] is None


@pytest.mark.parametrize("is_known", [True, False], ids=["latency known", "latency has just risen"])
@pytest.mark.parametrize("trip_ms", [60, 200, 400])
def test_a_read_takes_one_round_trip_and_no_write_on_a_slow_network(trip_ms: int, *, is_known: bool) -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    add(client, b"key", 1)
    run_ms(cluster, 100)
    for one, other in permutations(cluster.members, 2):
        cluster.delays[one.name, other.name] = trip_ms // 2 * MS
    for number in range(2, 12) if is_known else ():
        add(client, b"other", number)
    run_ms(cluster, 1_000)
    cluster.run_until(lambda: not any(member.node.cluster.replica.gc.index.items() for member in cluster.members))
    before, begun_ns = writes(cluster), cluster.now_ns
    assert get(client, b"key")[2][0] == b"1"
    assert cluster.now_ns - begun_ns < 1.5 * trip_ms * MS
    run_ms(cluster, 1_000)
    assert writes(cluster) == before


@pytest.mark.parametrize("silent", [1, 2])
def test_a_read_does_not_wait_for_a_silent_replica(silent: int) -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    add(client, b"key", 1)
    run_ms(cluster, 100)
    pause(cluster, cluster.members[silent])
    begun_ns = cluster.now_ns
    assert get(client, b"key")[2][0] == b"1"
    assert cluster.now_ns - begun_ns < 50 * MS


# ---- changes without effect


def written(cluster: Cluster) -> list[int]:
    """Return how many records each node has written for requests."""
    return [member.node.coordinator.writes for member in cluster.members]


@pytest.mark.parametrize("nodes", [1, 2, 3])
@pytest.mark.parametrize(
    ("command", "reply"),
    [
        ("DEL missing", 0),
        ("SET lock mine NX", None),
        ("EXPIRE missing 5", 0),
        ("SADD set a", 0),
        ("LPOP missing", None),
    ],
)
def test_a_redis_command_without_effect_writes_nothing(nodes: int, command: str, reply: object) -> None:
    cluster = Cluster(nodes)
    first, last = (RedisPipe(cluster.members[at], all_atomic=True) for at in (0, -1))
    ask(first, "SET lock theirs")
    ask(first, "SADD set a")
    run_ms(cluster, 50)
    before = written(cluster)
    assert [ask(first, command), ask(last, command)] == [reply, reply]
    assert written(cluster) == before


@pytest.mark.parametrize(("nodes", "listed"), [(1, 1), (3, 4)])
def test_a_state_lists_redis_commands_only_where_they_can_be_retried(nodes: int, listed: int) -> None:
    cluster = Cluster(nodes)
    client, pipe = cluster.client(0), RedisPipe(cluster.members[0], all_atomic=True)
    add(client, b"key", 1)
    assert [ask(pipe, "INCR key") for _ in range(3)] == [2, 3, 4]
    record = cluster.members[0].node.cluster.replica.read(stored_as(ATOMIC_PREFIX + b"key"))
    assert len(register_of(record).changes) == listed
    assert add(client, b"key", 1)[2][0] == 1


@pytest.mark.parametrize("size", [16, 120])
def test_a_change_without_effect_writes_nothing_in_a_large_collection(size: int) -> None:
    cluster = Cluster(3)
    first, last = (RedisPipe(cluster.members[at], all_atomic=True) for at in (0, -1))
    members = [f"{number:0{size}}" for number in range(1023)]
    for start in range(0, len(members), 341):
        assert ask(first, f"SADD set {' '.join(members[start : start + 341])}") == 341
    run_ms(cluster, 50)
    before = written(cluster)
    assert [ask(first, f"SADD set {members[500]}"), ask(last, "SREM set missing")] == [0, 0]
    assert written(cluster) == before
    assert [ask(last, "SADD set new"), ask(first, "SCARD set")] == [1, 1024]


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_conflict_writes_nothing_unless_it_is_a_retry(nodes: int) -> None:
    cluster = Cluster(nodes)
    client = cluster.client(0)
    *_, time = add(client, b"key", 1)[2]
    run_ms(cluster, 50)
    before = written(cluster)
    options = {"version": 0, "time": time}
    assert client.ask(Op.CHANGE, b"key", "set", b"new", b"a first attempt.", options)[2] == "conflict"
    assert written(cluster) == before
    assert (
        client.ask(Op.CHANGE, b"key", "set", b"new", b"this is a retry.", {**options, "repeat": True})[2] == "conflict"
    )
    assert all(after > count for after, count in zip(written(cluster), before, strict=True))


def test_a_delete_of_a_cold_key_writes_only_if_there_is_a_value() -> None:
    cluster = Cluster(3, cache_bytes=0)
    pipe = RedisPipe(cluster.members[0], all_atomic=True)
    ask(pipe, "SET key value")
    run_ms(cluster, 50)
    for member in cluster.members:
        member.store.cold = None
    before = written(cluster)
    assert ask(pipe, "DEL missing") == 0
    assert written(cluster) == before
    assert [ask(pipe, "DEL key"), ask(pipe, "GET key")] == [1, None]


# ---- changes in one trip


def timed(cluster: Cluster, pipe: RedisPipe, command: str) -> tuple[object, int]:
    """Return the reply to a command, and the milliseconds that it has taken."""
    begun_ns = cluster.now_ns
    reply = ask(pipe, command)
    return reply, (cluster.now_ns - begun_ns) // MS


def distant_cluster() -> tuple[Cluster, list[RedisPipe]]:
    """Return three nodes with round trips of 100 ms, whose key ``n`` is 3, and a connection to each."""
    cluster = Cluster(3)
    for one, other in permutations(cluster.members, 2):
        cluster.delays[one.name, other.name] = 50 * MS
    pipes = [RedisPipe(member, all_atomic=True) for member in cluster.members]
    for pipe in pipes:
        ask(pipe, "INCR n")
        run_ms(cluster, 1_000)
    return cluster, pipes


def test_a_change_takes_one_trip_whichever_node_has_led_before() -> None:
    cluster, pipes = distant_cluster()
    for number, pipe in enumerate(pipes * 2, 4):
        before = sum(written(cluster))
        reply, took_ms = timed(cluster, pipe, "INCR n")
        assert (reply, took_ms < 150) == (number, True)
        run_ms(cluster, 1_000)
        assert sum(written(cluster)) - before == 4


def test_an_idle_leader_syncs_only_its_promise() -> None:
    cluster, (pipe, *_) = distant_cluster()
    assert ask(pipe, "INCR n") == 4
    leader = cluster.members[0].node
    assert not leader.sync_wanted
    assert leader.cluster.replica.unsynced
    assert ask(pipe, "GET n") == b"4"


def test_a_read_for_update_writes_nothing_if_the_change_can_take_one_trip() -> None:
    cluster, _ = distant_cluster()
    before = written(cluster)
    assert cluster.client(0).ask(Op.GET_FOR_UPDATE, b"n", {})[2][0] == b"3"
    assert written(cluster) == before


@pytest.mark.parametrize("stalls", ["a seat", "its own disk"])
def test_a_change_does_not_wait_for_what_a_majority_can_do_without(stalls: str) -> None:
    cluster = Cluster(3)
    pipe = RedisPipe(cluster.members[0], all_atomic=True)
    ask(pipe, "INCR first")
    if stalls == "a seat":
        pause(cluster, cluster.members[1])
    else:
        cluster.members[0].syncing = False
    replies, took_ms = zip(*(timed(cluster, pipe, f"INCR key-{number}") for number in range(5)), strict=True)
    assert replies == (1,) * 5
    assert took_ms[0] <= 70
    assert max(took_ms[1:]) <= 20


# ---- commands on many keys


@pytest.mark.parametrize("nodes", [1, 3])
def test_the_keys_of_one_command_share_their_syncs(nodes: int) -> None:
    pipe = RedisPipe(Cluster(nodes).members[0], all_atomic=True)
    cluster = pipe.member.cluster
    keys = [f"key{number}" for number in range(400)]
    _, one_key_ms = timed(cluster, pipe, "MSET first 1")
    for command, expected in [(f"MSET {' 1 '.join(keys)} 1", "OK"), (f"DEL {' '.join(keys)}", len(keys))]:
        reply, took_ms = timed(cluster, pipe, command)
        assert (reply, took_ms <= 2 * one_key_ms) == (expected, True)
