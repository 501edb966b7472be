"""Redis clients get through clean stops and leaves, and see the subscriptions and scripts of all nodes."""

import pytest

from dynafast.core.redis import channels, script_cache, shutdown, subscribers, surveys
from dynafast.protocol import Op
from dynafast.protocol.access import Level
from tests.core.harness import MS, Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.stories import run_ms
from tests.oracle import resp
from tests.redis.servers import InlineScripts

INCREMENT = b"return redis.call('incr', KEYS[1])"
DIGEST = script_cache.digest_of(INCREMENT).decode()


@pytest.fixture
def cluster():
    return Cluster(3, script_runner=InlineScripts())


def connect(cluster, number, prefix=None, level=Level.ADMIN):
    pipe = RedisPipe(cluster.members[number], all_atomic=True)
    pipe.connection.prefix, pipe.connection.level = prefix, level
    return pipe


def subscriber(cluster, number, command="SUBSCRIBE news"):
    pipe = connect(cluster, number)
    ask(pipe, command)
    return pipe


def stop(cluster, number):
    member = cluster.members[number]
    member.node.stop()
    for _ in range(1_000):
        cluster.step(20 * MS)
        if not (member.node.awaits_redis_clients or member.node.busy):
            break
    cluster.kill(member)


def start(cluster, number):
    cluster.restart(cluster.members[number])
    cluster.settle()


# ---- pipelines


def test_a_stop_finishes_a_pipeline_with_scripts(cluster):
    pipe = connect(cluster, 0)
    pipe.send_raw((resp.command(b"INCR", b"key") + resp.command(b"EVAL", INCREMENT, b"1", b"key")) * 15)
    stop(cluster, 0)
    assert pipe.answers() == list(range(1, 31))


@pytest.mark.parametrize("leaves", [False, True])
def test_a_stop_or_a_leave_waits_for_an_open_transaction_and_takes_no_new_client(leaves):
    cluster = Cluster(4, partitions=4)
    node, pipe, listener = cluster.members[0].node, connect(cluster, 0), subscriber(cluster, 1)
    for command in ("MULTI", "INCR key", "PUBLISH news last"):
        ask(pipe, command)
    if leaves:
        assert cluster.client(0).ask(Op.LEAVE, "n0")[0] == Op.OK
    else:
        node.stop()
    cluster.run_until(lambda: node.accept_redis().closing)
    run_ms(cluster, 1_000)
    assert ask(pipe, "EXEC") == [1, 0]
    assert pipe.connection.lost
    cluster.run_until(lambda: node.ended if leaves else node.coordinator.draining)
    cluster.kill(cluster.members[0])
    run_ms(cluster, 1_000)
    assert (listener.answers(), listener.connection.closing) == ([[b"message", b"news", b"last"]], False)


def test_a_command_that_does_not_end_delays_a_stop_only_up_to_the_limit(cluster):
    node, pipe = cluster.members[0].node, connect(cluster, 0)
    cluster.delays = {("n0", "n1"): 200 * MS, ("n0", "n2"): 200 * MS}
    pipe.member.admitting = False
    pipe.send(b"DEL", *(b"%d" % number for number in range(2_000)))
    node.stop()
    cluster.run_until(lambda: node.coordinator.draining, limit_ms=shutdown.LIMIT_NS // MS + 100)
    assert (pipe.answers(), pipe.connection.lost) == ([], True)


# ---- subscribers


def test_a_restart_of_another_node_costs_no_message_but_its_later_crash_disconnects(cluster):
    listener = subscriber(cluster, 1)
    cluster.delays = {("n0", "n1"): 50 * MS}
    ask(connect(cluster, 0), "PUBLISH news before")
    stop(cluster, 0)
    ask(connect(cluster, 2), "PUBLISH news during")
    start(cluster, 0)
    run_ms(cluster, 500)
    assert [message for *_, message in listener.answers()] == [b"before", b"during"]
    assert not listener.connection.closing
    cluster.kill(cluster.members[0])
    cluster.run_until(lambda: listener.connection.closing, limit_ms=500)


def test_a_stop_does_not_hide_a_lost_message(cluster, monkeypatch):
    listener = subscriber(cluster, 1)
    monkeypatch.setattr(channels, "IN_FLIGHT_MAX", 0)
    ask(connect(cluster, 0), "PUBLISH news lost")
    stop(cluster, 0)
    assert (listener.answers(), listener.connection.closing) == ([], True)


@pytest.mark.parametrize(("stall_ms", "is_closed"), [(2_000, False), (7_000, True)])
def test_only_a_long_stall_of_another_node_disconnects(cluster, stall_ms, is_closed):
    listener = subscriber(cluster, 1)
    cluster.hold(*cluster.members[:2])
    run_ms(cluster, stall_ms)
    ask(connect(cluster, 0), "PUBLISH news late")
    cluster.release(*cluster.members[:2])
    run_ms(cluster, 500)
    assert (listener.connection.closing, bool(listener.answers())) == (is_closed, not is_closed)


def test_pubsub_covers_the_nodes_that_respond_within_the_prefix_of_the_token(cluster):
    for number, name in [(0, "shop:a"), (1, "shop:a"), (1, "shop:a"), (2, "hidden")]:
        subscriber(cluster, number, f"SUBSCRIBE {name}")
        subscriber(cluster, number, f"PSUBSCRIBE {name}*")
    admin, shop = connect(cluster, 0), connect(cluster, 0, b"shop:", Level.READ)
    assert ask(admin, "PUBSUB NUMSUB shop:a hidden none") == [b"shop:a", 3, b"hidden", 1, b"none", 0]
    assert (ask(admin, "PUBSUB CHANNELS"), ask(admin, "PUBSUB NUMPAT")) == ([b"hidden", b"shop:a"], 2)
    assert ask(admin, "PUBSUB CHANNELS h*") == [b"hidden"]
    assert (ask(shop, "PUBSUB CHANNELS *"), ask(shop, "PUBSUB NUMPAT")) == ([b"shop:a"], 1)
    assert ask(shop, "PUBSUB NUMSUB shop:a") == [b"shop:a", 3]
    assert ask(shop, "PUBSUB NUMSUB shop:a hidden").startswith("NOPERM")
    cluster.hold(cluster.members[0], cluster.members[2])
    assert ask(admin, "PUBSUB CHANNELS") == [b"shop:a"]


def test_pubsub_refuses_what_it_cannot_report_whole(cluster, monkeypatch):
    subscriber(cluster, 1)
    subscriber(cluster, 1, "SUBSCRIBE more")
    pipe = connect(cluster, 0)
    monkeypatch.setattr(subscribers, "LISTED_MAX", 4)
    monkeypatch.setattr(surveys, "IN_FLIGHT_MAX", 2)
    assert "at most" in ask(pipe, "PUBSUB CHANNELS")
    assert ask(pipe, "PUBSUB CHANNELS n*") == [b"news"]
    cluster.hold(*cluster.members[:2])
    connect(cluster, 0).send(b"PUBSUB", b"NUMPAT")
    assert ask(pipe, "PUBSUB NUMPAT").startswith("OVERLOADED")


# ---- scripts


def test_a_loaded_script_survives_a_rolling_restart_in_which_nobody_runs_it(cluster):
    connect(cluster, 0).ask(b"SCRIPT", b"LOAD", INCREMENT)
    for number in range(3):
        cluster.kill(cluster.members[number])
        start(cluster, number)
    assert [ask(connect(cluster, number), f"EVALSHA {DIGEST} 1 key") for number in range(3)] == [1, 2, 3]


def test_a_script_from_eval_runs_on_any_node_until_a_flush(cluster):
    first, second, third = (connect(cluster, number) for number in range(3))
    first.ask(b"EVAL", INCREMENT, b"1", b"key")
    assert ask(second, f"SCRIPT EXISTS {DIGEST.upper()} {'0' * 40} short") == [1, 0, 0]
    second.send_raw(f"MULTI\r\nEVALSHA {DIGEST} 1 key\r\nEXEC\r\n".encode())
    assert second.wait(3)[-1] == [2]
    assert ask(third, "SCRIPT FLUSH") == "OK"
    assert ask(first, f"EVALSHA {DIGEST} 1 key").startswith("NOSCRIPT")


def test_no_command_waits_for_a_suspected_peer_which_still_gets_the_changes(cluster, monkeypatch):
    monkeypatch.setattr(surveys, "UNAWAITED_MAX", 2)
    near, _, frozen = cluster.members
    pipe, old = connect(cluster, 0), connect(cluster, 0).ask(b"SCRIPT", b"LOAD", b"return 0")
    cluster.hold(near, frozen)
    cluster.hold(frozen, near)
    cluster.run_until(lambda: near.node.cluster.peers[frozen.node.cluster.own.id].suspected)
    begun_ns = near.node.runner.now_ns
    assert ask(pipe, f"EVALSHA {DIGEST} 1 key").startswith("NOSCRIPT")
    assert (ask(pipe, f"SCRIPT EXISTS {DIGEST}"), ask(pipe, "PUBSUB NUMPAT")) == ([0], 0)
    assert ask(pipe, "SCRIPT FLUSH") == "OK"
    loaded, surplus = (pipe.ask(b"SCRIPT", b"LOAD", source) for source in (INCREMENT, b"return 1"))
    assert near.node.runner.now_ns - begun_ns < surveys.RESPONSE_MS * MS // 10
    cluster.release(near, frozen)
    cache = frozen.node.runner.component(script_cache.ScriptCache)
    assert [cache.source(digest) for digest in (old, loaded, surplus)] == [None, INCREMENT, None]


def test_a_shared_script_runs_with_the_rights_of_its_caller(cluster):
    connect(cluster, 0).ask(b"SCRIPT", b"LOAD", INCREMENT)
    shop, reader = connect(cluster, 1, b"shop:", Level.WRITE), connect(cluster, 2, level=Level.READ)
    assert ask(shop, f"EVALSHA {DIGEST} 1 shop:a") == 1
    assert ask(shop, f"EVALSHA {DIGEST} 1 other").startswith("NOPERM")
    assert ask(reader, f"EVALSHA {DIGEST} 1 shop:a").startswith("NOPERM")
    assert isinstance(ask(reader, f"EVALSHA_RO {DIGEST} 1 shop:a"), resp.Error)
    assert ask(reader, "MGET shop:a other") == [b"1", None]


def test_a_limited_token_neither_evicts_nor_flushes_the_scripts_of_others(cluster, monkeypatch):
    monkeypatch.setattr(script_cache, "SCRIPTS_MAX", 6)
    connect(cluster, 0).ask(b"SCRIPT", b"LOAD", INCREMENT)
    shop, reader = connect(cluster, 1, b"shop:", Level.WRITE), connect(cluster, 2, level=Level.READ)
    for number in range(8):
        reader.ask(b"SCRIPT", b"LOAD", b"return -%d" % number)
    first, *_, last = (shop.ask(b"SCRIPT", b"LOAD", b"return %d" % number).decode() for number in range(8))
    assert ask(reader, f"SCRIPT EXISTS {DIGEST} {first} {last}") == [1, 0, 1]
    assert ask(shop, "SCRIPT FLUSH") == "OK"
    assert ask(reader, f"SCRIPT EXISTS {DIGEST} {last}") == [1, 0]
