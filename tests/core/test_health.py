"""A sick node relays writes or sends its Redis clients away, and STATUS says what the cluster can serve."""

from dataclasses import replace

import pytest

from dynafast._ext.wire.resp import WINDOW_MAX
from dynafast.core.health.failure_detector import HOPELESS_NS
from dynafast.core.health.monitor import Fault, HealthMonitor
from dynafast.core.health.outliers import WINDOW, Outliers
from dynafast.core.health.readiness import Readiness
from dynafast.core.redis import draining
from dynafast.errors import StoreBusyError, StoreError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.limits import VALUE_MAX
from dynafast.web.outages import outage_warnings
from tests.core.harness import MS, Cluster, ColdStore
from tests.core.redis import RedisPipe
from tests.core.requests import outsiders
from tests.core.stories import holders, pause, resume, run_ms
from tests.oracle import resp

both_ports = pytest.mark.parametrize("all_atomic", [True, False], ids=["redis", "resp"])


def with_ports(count, **options):
    cluster = Cluster(count, **options)
    for number, member in enumerate(cluster.members):
        member.node.runner.settings.update(redis=f"host:{6000 + number}", resp=f"host:{7000 + number}")
    run_ms(cluster, 1_500)
    return cluster


def master(member, *, all_atomic=True):
    """Return the number of the node that *member* names as the master, or None."""
    address = RedisPipe(member, all_atomic=all_atomic).ask(b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"mymaster")
    return int(address[1]) - (6000 if all_atomic else 7000) if isinstance(address, list) else None


def status(cluster, number=0):
    return cluster.client(number).ask(Op.STATUS, None)[2]


def cut(cluster, number, others):
    for other in others:
        cluster.hold(cluster.members[number], cluster.members[other])
        cluster.hold(cluster.members[other], cluster.members[number])


def heal(cluster):
    for near in cluster.members:
        for far in cluster.members:
            cluster.release(near, far)


def break_store(member, error=StoreError, **state):
    """Let the store refuse every write, and give it the attributes *state*."""

    def refuse(store, *_, **__):
        store.staged.clear()
        raise error("the disk refuses")

    member.store.__class__ = type("Broken", (ColdStore,), {"_accept": refuse, **state})


def put(client, key):
    return client.ask(Op.PUT, key, b"value", None, client.member.cluster.rng.randbytes(16), {})


def increment(client, key):
    return client.ask(Op.CHANGE, key, "add", 1, client.member.cluster.rng.randbytes(16), {})


# ---- a store that takes no writes


@both_ports
@pytest.mark.parametrize(
    "fault",
    [{"full": True}, {"refusal": "read-only"}, {"error": StoreBusyError, "pauses": True}],
    ids=["full", "read-only", "stalled"],
)
def test_a_node_that_cannot_write_relays_a_pipeline_in_order(fault, all_atomic):
    cluster = with_ports(3)
    sick = cluster.members[0]
    pipe = RedisPipe(sick, all_atomic=all_atomic)
    break_store(sick, **fault)
    run_ms(cluster, 6_000)
    for key in "abcd":
        lines = ["SET {} 1", "SET {} 2 EX 60", "GET {}", "PERSIST {}", "DEL {}", "GET {}", "MSET {} 3 z 4", "GET {}"]
        pipe.send_raw(b"".join(resp.command(*line.format(key).encode().split()) for line in lines))
        assert pipe.wait(len(lines)) == ["OK", "OK", b"2", 1, 1, None, "OK", b"3"]
    assert master(sick) == 0
    assert [node["name"] for node in cluster.client(0).ask(Op.RING, None)[2]["nodes"] if node.get("full")] == ["n0"]
    sick.store.__class__ = ColdStore
    cluster.run_until(lambda: not sick.node.cluster.me.full, limit_ms=6_000)


@both_ports
@pytest.mark.parametrize("idle_ms", [0, 2_000], ids=["at the commit", "at saving the clock"])
def test_the_write_that_discovers_the_fault_is_relayed_too(all_atomic, idle_ms):
    cluster = Cluster(3)
    pipe = RedisPipe(cluster.members[0], all_atomic=all_atomic)
    assert pipe.ask(b"SET", b"key", b"old") == "OK"
    break_store(cluster.members[0])
    run_ms(cluster, idle_ms)
    cluster.delays = {("n0", "n1"): 20 * MS, ("n0", "n2"): 20 * MS}
    pipe.send(b"SET", b"key", b"new")
    pipe.send(b"GET", b"key")
    assert pipe.wait(2) == ["OK", b"new"]


def test_a_write_that_a_later_command_has_overtaken_is_not_relayed():
    cluster = Cluster(3)
    home = holders(cluster, b"key")[0]
    pipe = RedisPipe(home)
    assert pipe.ask(b"SET", b"key", b"old") == "OK"
    break_store(home)
    pipe.send_raw(resp.command(b"SET", b"key", b"new") + resp.command(b"GET", b"key"))
    refusal, value = pipe.wait(2)
    assert "the disk refuses" in str(refusal)
    assert value == pipe.ask(b"GET", b"key") == b"old"


def test_a_short_write_stall_is_waited_out():
    cluster = with_ports(3)
    stalled = cluster.members[0]
    pipe = RedisPipe(stalled)
    assert pipe.ask(b"SET", b"key", b"old") == "OK"
    break_store(stalled, StoreBusyError, pauses=True)
    pipe.send(b"SET", b"key", b"new")
    run_ms(cluster, 3_000)
    assert not any(peer.full for member in cluster.members for peer in member.node.cluster.peers.values())
    stalled.store.__class__ = ColdStore
    assert pipe.wait(1) == ["OK"]


def test_a_native_put_does_not_wait_for_a_store_that_stays_stalled():
    cluster = Cluster(3)
    break_store(cluster.members[0], StoreBusyError, pauses=True)
    run_ms(cluster, 6_000)
    assert [put(cluster.client(0), key)[0] for key in (b"a", b"b")] == [Op.WRITTEN] * 2


@both_ports
@pytest.mark.parametrize("full", [2, 3])
def test_with_too_many_full_disks_writes_fail_at_once_and_reads_continue(full, all_atomic):
    cluster = with_ports(3)
    pipe = RedisPipe(cluster.members[0], all_atomic=all_atomic)
    assert pipe.ask(b"SET", b"key", b"old") == "OK"
    for member in cluster.members[:full]:
        break_store(member, full=True)
    run_ms(cluster, 3_000)
    assert pipe.ask(b"GET", b"key") == b"old"
    began_ns = cluster.now_ns
    refusal = str(pipe.ask(b"SET", b"key", b"new"))
    assert "UNAVAILABLE" in refusal or "STORE-ERROR" in refusal
    assert cluster.now_ns - began_ns < 100 * MS
    assert pipe.ask(b"GET", b"key") == b"old"
    assert [master(member) for member in cluster.members] == [0, 1, 2]


# ---- stepping down


@both_ports
def test_a_node_that_is_cut_off_steps_down_and_returns_slowly(all_atomic):
    cluster = with_ports(3)
    sick = cluster.members[0]
    pipe = RedisPipe(sick, all_atomic=all_atomic)
    cut(cluster, 0, [1, 2])
    cluster.run_until(lambda: pipe.connection.lost, limit_ms=5_000)
    assert [master(member, all_atomic=all_atomic) for member in cluster.members] == [None, 1, 2]
    assert status(cluster)["members"][0]["warnings"] == [Fault.CUT_OFF.value]
    back = RedisPipe(sick, all_atomic=all_atomic)
    assert b"role:slave" in back.ask(b"INFO", b"replication")
    assert "UNAVAILABLE" in str(back.ask(b"SET", b"key", b"value"))
    cluster.run_until(lambda: back.connection.lost, limit_ms=4_000)
    run_ms(cluster, 2_000)
    heal(cluster)
    run_ms(cluster, 5_000)
    assert master(sick, all_atomic=all_atomic) in {1, 2}
    run_ms(cluster, 7_000)
    assert master(sick, all_atomic=all_atomic) == 0


def test_after_an_outage_of_the_whole_network_there_is_a_master_at_once():
    cluster = with_ports(3)
    cut(cluster, 0, [1, 2])
    cut(cluster, 1, [2])
    run_ms(cluster, 4_500)
    assert [master(member) for member in cluster.members] == [None] * 3
    heal(cluster)
    run_ms(cluster, 1_000)
    assert [master(member) for member in cluster.members] == [0, 1, 2]


def test_a_node_that_reaches_only_one_of_its_peers_names_that_one():
    cluster = with_ports(4)
    cut(cluster, 0, [1, 2])
    run_ms(cluster, 5_000)
    assert [master(member) for member in cluster.members] == [3, 1, 2, 3]
    node = cluster.members[0].node
    assert Readiness(node.cluster, node.runner).problem() == Fault.PARTLY_CUT_OFF.value


def test_a_node_whose_time_is_in_the_future_steps_down():
    cluster = with_ports(3)
    sick = cluster.members[0]
    pipe = RedisPipe(sick)
    sick.node.cluster.clock.ahead = True
    cluster.run_until(lambda: pipe.connection.lost, limit_ms=4_000)
    assert master(sick) in {1, 2}
    assert Readiness(sick.node.cluster, sick.node.runner).problem() == Fault.CLOCK_AHEAD.value


@pytest.mark.parametrize(("count", "dead"), [(2, 1), (3, 1), (4, 2)])
def test_no_node_steps_down_for_the_faults_of_others(count, dead):
    cluster = with_ports(count)
    pipe = RedisPipe(cluster.members[0])
    for member in cluster.members[-dead:]:
        cluster.kill(member)
    run_ms(cluster, 5_000)
    assert (master(cluster.members[0]), pipe.connection.lost) == (0, False)


def test_a_port_that_needs_no_other_node_keeps_its_clients():
    cluster = with_ports(3, r=1, w=1)
    pipe = RedisPipe(cluster.members[0])
    cut(cluster, 0, [1, 2])
    run_ms(cluster, 5_000)
    assert (master(cluster.members[0]), master(cluster.members[0], all_atomic=False)) == (None, 0)
    assert pipe.ask(b"SET", b"key", b"value") == "OK"


def test_a_short_loss_of_the_network_moves_no_client():
    cluster = with_ports(3)
    pipe = RedisPipe(cluster.members[0])
    cut(cluster, 0, [1, 2])
    run_ms(cluster, 550)
    heal(cluster)
    run_ms(cluster, 3_000)
    assert (master(cluster.members[0]), pipe.connection.lost) == (0, False)


@both_ports
@pytest.mark.parametrize(("count", "place"), [(3, 0), (3, 1), (5, -1)], ids=["home", "replica", "no replica"])
def test_a_redis_client_leaves_a_node_that_is_cut_off_within_1200_ms_each_time(count, place, all_atomic):
    cluster = with_ports(count)
    stored = ATOMIC_PREFIX * all_atomic + b"key"
    sick = [*holders(cluster, stored), *outsiders(cluster, stored)][place]
    number = cluster.members.index(sick)
    for rest_ms in (1_000, 1_100, 1_200):  # at different times between two heartbeats
        run_ms(cluster, rest_ms)
        assert master(sick, all_atomic=all_atomic) == number
        pipe = RedisPipe(sick, all_atomic=all_atomic)
        cut(cluster, number, set(range(count)) - {number})
        pipe.send(b"SET", b"key", b"given up")
        cluster.run_until(lambda pipe=pipe: pipe.connection.lost, limit_ms=1_150)
        assert master(sick, all_atomic=all_atomic) is None
        assert isinstance(pipe.answers()[0], resp.Error)
        heal(cluster)


def test_a_redis_client_that_connects_to_an_isolated_node_leaves_it_too():
    cluster = with_ports(3)
    cut(cluster, 0, [1, 2])
    run_ms(cluster, 1_100)
    for _ in range(5):
        pipe = RedisPipe(cluster.members[0])
        cluster.run_until(lambda pipe=pipe: pipe.connection.lost, limit_ms=1_150)


def test_a_change_that_an_isolated_node_has_given_up_is_not_applied_later():
    cluster = with_ports(5)
    sick, other = outsiders(cluster, ATOMIC_PREFIX + b"key")
    number = cluster.members.index(sick)
    cut(cluster, number, set(range(5)) - {number})
    assert "UNCERTAIN" in str(RedisPipe(sick, all_atomic=True).ask(b"SET", b"key", b"given up"))
    heal(cluster)
    run_ms(cluster, 500)
    assert RedisPipe(other, all_atomic=True).ask(b"GET", b"key") is None


@pytest.mark.parametrize(("cut_ms", "is_closed"), [(1_800, False), (3_500, True)])
def test_subscribers_stay_until_an_isolation_has_lasted(cut_ms, is_closed):
    cluster = with_ports(3)
    subscriber = RedisPipe(cluster.members[0])
    subscriber.ask(b"SUBSCRIBE", b"news")
    cut(cluster, 0, [1, 2])
    run_ms(cluster, cut_ms)
    heal(cluster)
    run_ms(cluster, 1_000)
    assert subscriber.connection.lost == is_closed
    assert (master(cluster.members[0]) == 0) != is_closed


@pytest.mark.parametrize("fault", ["slow network", "own pause", "stuck fsyncs"])
def test_a_node_that_is_merely_slow_does_not_step_down_at_once(fault):
    cluster = with_ports(3)
    member, *others = cluster.members
    if fault == "slow network":
        cluster.delays = {(near.name, far.name): 400 * MS for near in cluster.members for far in cluster.members}
    elif fault == "own pause":
        pause(cluster, member)
        run_ms(cluster, 1_500)
        resume(cluster, member)
    else:
        for other in others:
            other.syncing = False
            other.node.runner.after_sync(lambda: None)
    run_ms(cluster, 2_500)
    events = {name for node in cluster.members for name, _ in node.events}
    assert "peer.suspected" in events
    assert "node.stepped-down" not in events


def test_one_broken_link_moves_no_client():
    cluster = with_ports(3)
    cut(cluster, 0, [1])
    run_ms(cluster, 6_000)
    assert [master(member) for member in cluster.members] == [0, 1, 2]


def test_status_advises_a_replacement_only_if_no_peer_may_reach_the_node():
    cluster = with_ports(3)
    third = cluster.members[2]
    cut(cluster, 0, [1])
    run_ms(cluster, 8_000)
    for end in (0, 1):
        [warning] = outage_warnings(status(cluster, end)["members"], [])
        assert f"But {third.name} reaches more hosts" in warning
        assert warning.endswith(f"dynafast status --at {third.node.cluster.own.address}")
    pause(cluster, cluster.members[1])
    run_ms(cluster, 5_000)
    [warning] = outage_warnings(status(cluster)["members"], [])
    assert "--replace" in warning


def test_sentinel_and_role_name_the_host_of_the_redis_port_but_not_the_loopback_of_another_machine():
    cluster = with_ports(3)
    sick, local, public = sorted(cluster.members, key=lambda member: member.node.cluster.own.id)
    for member, host in [(sick, ""), (local, "127.0.0.1"), (public, "192.0.2.3")]:
        member.node.runner.component(HealthMonitor).redis_hosts = {"redis": host}

    def named(member):
        pipe = RedisPipe(member, all_atomic=True)
        pipe.connection.origin.local_address = "192.0.2.1:6379"
        return pipe.ask(b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"mymaster")[0], pipe.ask(b"ROLE")

    assert named(sick) == (b"192.0.2.1", [b"master", 0, []])
    assert named(local)[0] == b"127.0.0.1"
    sick.node.runner.component(HealthMonitor)._diagnose = lambda **_: Fault.SLOW
    run_ms(cluster, 1_500)
    assert named(sick) == (b"192.0.2.3", [b"slave", b"192.0.2.3", 6000 + master(public), b"connected", 0])


@pytest.fixture
def leaving():
    """A Sentinel client's connection to a node that steps down within half a second. A write takes 20 ms there."""
    cluster = with_ports(3)
    cluster.delays = {("n0", "n1"): 20 * MS, ("n0", "n2"): 20 * MS}
    member = cluster.members[0]
    assert master(member) == 0
    member.node.runner.component(HealthMonitor)._diagnose = lambda **_: Fault.SLOW
    return RedisPipe(member, all_atomic=True)


def last_replies(pipe, limit_ms):
    pipe.member.cluster.run_until(lambda: pipe.connection.lost, limit_ms=limit_ms)
    return pipe.answers()


def test_a_node_that_steps_down_finishes_the_pipeline(leaving):
    leaving.send_raw(resp.command(b"INCR", b"key") * 60)
    assert last_replies(leaving, 2_500) == list(range(1, 61))


def test_a_node_that_steps_down_waits_for_the_rest_of_a_transaction_and_of_a_command(leaving):
    for piece in b"MULTI\r\n", b"INCR key\r\nEXEC\r\nPI":
        leaving.send_raw(piece)
        run_ms(leaving.member.cluster, 800)
    leaving.send_raw(b"NG\r\nPING\r\n")
    assert last_replies(leaving, 100) == ["OK", "QUEUED", [1], "PONG", "PONG"]


def test_an_endless_pipeline_is_cut_with_a_reply_for_each_command_that_was_applied(leaving):
    leaving.send_raw(resp.command(b"INCR", b"key") * 5_000)
    replies = last_replies(leaving, 4_500)
    applied = int(RedisPipe(leaving.member.cluster.members[1], all_atomic=True).ask(b"GET", b"key"))
    assert replies == list(range(1, applied + 1))


def test_a_command_that_does_not_end_keeps_no_connection_open(leaving):
    leaving.member.admitting = False
    leaving.send(b"DEL", *(b"%d" % number for number in range(2_000)))
    assert last_replies(leaving, draining.LIMIT_NS // MS + 1_000) == []


def test_a_closing_connection_finishes_a_command_on_more_keys_than_its_window():
    pipe = RedisPipe(Cluster(1).members[0])
    pipe.send(b"MSET", *(b"%d" % number for number in range(4 * WINDOW_MAX)))
    pipe.connection.finish()
    assert last_replies(pipe, 1_000) == ["OK"]


# ---- busy nodes


@pytest.mark.parametrize(
    ("busy_ms", "is_slow"),
    [([300, 0, 0, 0], False), ([0, 300, 0, 0], False), ([0, 0, 300, 0], True), ([20] * 4, True)],
    ids=["busy then", "reported with the next", "busy at other times", "hardly busy"],
)
def test_a_delay_counts_unless_the_peer_was_busy_meanwhile(busy_ms, is_slow):
    entry, outliers, total_ms = Cluster(1).members[0].node.cluster.own, Outliers(), 5_000
    for took_ms, more_ms in zip([300, 1, 1, 1] * 8, busy_ms * 8, strict=True):
        total_ms += more_ms
        outliers.record(b"a" * 8, MS)
        outliers.record(b"b" * 8, took_ms * MS, total_ms * MS)
    outliers.judge([replace(entry, id=name.encode() * 8, host=name) for name in "ab"], 0)
    assert bool(outliers.slow) == is_slow


# ---- slow nodes


def slow_names(cluster, number):
    names = [row["name"] for row in status(cluster, number)["members"] if row["slow"]]
    assert names == [row["name"] for row in cluster.client(number).ask(Op.RING, None)[2]["nodes"] if "slow" in row]
    return names


def test_every_node_names_a_slow_one_and_its_sentinel_clients_leave():
    cluster = with_ports(3)
    sick = cluster.members[0]
    assert master(sick) == 0
    with_sentinel, without = RedisPipe(sick, all_atomic=True), RedisPipe(sick)
    cluster.delays = {("n0", "n1"): 300 * MS, ("n0", "n2"): 300 * MS}
    run_ms(cluster, 5_000)
    assert [slow_names(cluster, number) for number in range(3)] == [["n0"]] * 3
    assert status(cluster, 1)["members"][0]["warnings"] == [Fault.SLOW.value]
    assert master(sick) in {1, 2}
    assert (with_sentinel.connection.lost, without.connection.lost) == (True, False)
    run_ms(cluster, 3_000)
    direct = RedisPipe(sick, all_atomic=True)
    cluster.delays = {}
    run_ms(cluster, 10_000)
    assert not direct.connection.lost
    assert slow_names(cluster, 1) == ["n0"]
    cluster.run_until(lambda: not sick.node.runner.component(HealthMonitor).stepped_down, limit_ms=25_000)
    assert slow_names(cluster, 1) == []


@pytest.mark.parametrize(("silences", "slow"), [(1, []), (2, ["n0"])], ids=["one outage", "two in a row"])
def test_a_node_that_is_too_slow_to_keep_its_connections_is_named(silences, slow):
    cluster = with_ports(3)
    for _ in range(silences):
        cut(cluster, 0, [1, 2])
        run_ms(cluster, HOPELESS_NS // MS + 1_500)
        heal(cluster)
        run_ms(cluster, 1_200)
    assert slow_names(cluster, 1) == slow


def test_all_nodes_change_their_verdict_on_a_slow_one_together():
    cluster = with_ports(3)
    sick = cluster.members[0].node.cluster.own.id
    for _ in range(2):
        run_ms(cluster, 1_130)
        cut(cluster, 0, [1, 2])
        run_ms(cluster, 1_500)
        heal(cluster)

    def verdicts():
        return {member.node.cluster.peers[sick].slow for member in cluster.members}

    for is_slow in (True, False):
        cluster.run_until(lambda is_slow=is_slow: is_slow in verdicts(), limit_ms=30_000)
        run_ms(cluster, 20)
        assert verdicts() == {is_slow}


@pytest.mark.parametrize("links", [["01"], ["01", "12", "20"]], ids=["one link", "all links"])
def test_slow_links_alone_make_no_node_slow(links):
    cluster = with_ports(3)
    cluster.delays = {(f"n{near}", f"n{far}"): 300 * MS for near, far in links}
    run_ms(cluster, 6_000)
    assert [slow_names(cluster, number) for number in range(3)] == [[]] * 3


@pytest.mark.parametrize(
    ("times_ms", "slow"),
    [
        ({"a1": [1], "a2": [200]}, ["a2"]),
        ({"a1": [1], "b1": [200]}, []),
        ({"a1": [1], "b1": [200], "b2": [500]}, ["b2"]),
        ({"a1": [1], "b1": [200, 200, 200, 200, 600]}, ["b1"]),
        ({"a1": [1], "b1": [200, 500], "b2": [200, 600]}, []),
        ({"a1": [1], "a2": [1] * 30 + [5000]}, []),
        ({"a1": [1], "a2": [1] * 29 + [900] * 3}, []),
        ({"a1": [1], "a2": [1] * 30 + [1500] * 2}, ["a2"]),
        ({"a1": [1] * 31 + [1500], "a2": [1] * 30 + [1500] * 2}, []),
    ],
    ids=[
        "slow",
        "distant",
        "distant and slow",
        "lossy",
        "congested zone",
        "one pause",
        "three short pauses",
        "two long delays",
        "long delays everywhere",
    ],
)
def test_peers_are_compared_within_their_zone(times_ms, slow):
    entry, outliers = Cluster(1).members[0].node.cluster.own, Outliers()
    for name, times in times_ms.items():
        for took_ms in (times * WINDOW)[:WINDOW]:
            outliers.record(name.encode() * 4, took_ms * MS)
    outliers.judge([replace(entry, id=name.encode() * 4, host=name, zone=name[0]) for name in times_ms], 0)
    assert [id[:2].decode() for id in outliers.slow] == slow


# ---- what can be served


@pytest.mark.parametrize(
    ("count", "dead", "full"), [(1, 0, 0), (2, 1, 0), (3, 1, 1), (3, 2, 0), (4, 2, 0), (5, 3, 0), (5, 1, 2)]
)
def test_status_counts_the_partitions_whose_requests_succeed_and_the_others_fail_at_once(count, dead, full):
    cluster = Cluster(count)
    run_ms(cluster, 3_000)
    client, node = cluster.client(0), cluster.members[0].node
    keys = {client.ask(Op.RING, b"%d" % number)[2]["partition"]: b"%d" % number for number in range(200)}
    atomic = {node.coordinator.position(ATOMIC_PREFIX + b"%d" % number) >> 60: b"%d" % number for number in range(200)}
    assert len(keys) == len(atomic) == cluster.facts.partitions
    assert {increment(client, key)[0] for key in atomic.values()} == {Op.OK}  # the leaders keep their promises
    for member in cluster.members[1 : 1 + dead]:
        cluster.kill(member)
    for member in cluster.members[1 + dead :][:full]:
        break_store(member, full=True)
    run_ms(cluster, 1_500)
    began_ns = cluster.now_ns

    def served(responses):
        errors = [response for response in responses if response[0] == Op.ERROR]
        assert {error[2] for error in errors} <= {"unavailable", "store-error"}
        return len(responses) - len(errors)

    assert status(cluster)["available_partitions"] == {
        "ordinary": {
            "read": served([client.ask(Op.GET, key, {}) for key in keys.values()]),
            "write": served([put(client, key) for key in keys.values()]),
        },
        "atomic": {
            "write": served([increment(client, key) for key in atomic.values()]),
            "read": served([client.ask(Op.CHANGE, key, "get", None, None, {}) for key in atomic.values()]),
        },
    }
    assert cluster.now_ns - began_ns < 1_000 * MS


def test_replicas_and_relays_say_how_many_replicas_are_up():
    cluster = Cluster(4)
    run_ms(cluster, 3_000)
    for member in cluster.members[2:]:
        cluster.kill(member)
    responses = [increment(cluster.client(node), b"%d" % key) for node in (0, 1) for key in range(20)]
    assert {response[3] for response in responses if response[0] == Op.ERROR} == {
        "a majority of the replicas cannot be reached: 1 of 3 is up"
    }


def test_an_atomic_value_that_is_too_large_is_refused_as_an_ordinary_one_is():
    client = Cluster(1).client(0)
    refusal = client.ask(Op.CHANGE, b"k", "set", bytes(VALUE_MAX + 1), bytes(16), {})
    assert refusal[2:4] == ["too-large", f"the value must have at most {VALUE_MAX} bytes"]
    assert "the write id must" in client.ask(Op.CHANGE, b"k", "set", b"v", b"short", {})[3]
    assert "the argument must" in client.ask(Op.CHANGE, b"k", "add", b"v", bytes(16), {})[3]


def test_redis_reads_of_atomic_keys_count_as_reads():
    cluster = Cluster(1)
    pipe = RedisPipe(cluster.members[0], all_atomic=True)
    assert [pipe.ask(*line.split()) for line in (b"SET k v", b"GET k", b"TTL k")] == ["OK", b"v", -1]
    counts = {kind: sum(row["buckets"]) for kind, row in status(cluster)["requests"]["answered"].items()}
    assert (counts["atomic-change"], counts["atomic-get"]) == (1, 2)
