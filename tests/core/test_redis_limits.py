"""Each limit of the Redis ports refuses with its name, within bounded memory and time, and frees what it has counted.

The limits are made small, and each input is many times larger.
"""

import time
import tracemalloc
from contextlib import contextmanager

import pytest

from dynafast.core.redis import subscribers, transactions
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask
from tests.oracle.resp import Error, command
from tests.redis.servers import InlineScripts

MIB = 2**20


@pytest.fixture
def member():
    return Cluster(1, replicas=1, r=1, w=1, script_runner=InlineScripts()).members[0]


def connect(member):
    return RedisPipe(member, all_atomic=True)


@contextmanager
def capped(mib, cpu_s=20):
    """Fail unless the block stays below this much memory and CPU time."""
    began = time.process_time()
    tracemalloc.start()
    try:
        yield
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < mib * MIB
    assert time.process_time() - began < cpu_s


def transaction(pipe, commands):
    """Return the reply to EXEC."""
    pipe.send_raw(b"".join(command(*words) for words in ([b"MULTI"], *commands, [b"EXEC"])))
    return pipe.wait(len(commands) + 2)[-1]


def unread(pipe):
    """Return a list that gets the errors that the node sends to *pipe*. Other output is not kept."""
    errors = []
    pipe.member.ends[pipe.connection] = lambda data: errors.extend([data[data.find(b"\n-") :][:150]] * (b"\n-" in data))
    return errors


# ---- commands and transactions


def test_a_command_with_too_many_words_is_not_kept(member):
    pipe = connect(member)
    words = b"$0\r\n\r\n" * 10_000
    with capped(1):
        pipe.send_raw(b"*1000000\r\n")
        for _ in range(100):
            pipe.send_raw(words)
    assert pipe.wait(1) == ["ERR a command may have 100000 words at most"]
    assert ask(pipe, "PING") == "PONG"


@pytest.mark.parametrize(
    "words",
    [
        [b"RPUSH", b"k", *[b""] * 1000],
        [b"RPUSH", b"k", *[b"ab"] * 1000],
        [b"DEL", *(b"%d" % number for number in range(1000))],
        [b"SET", b"k", bytes(100_000)],
    ],
    ids=["empty", "short", "keys", "large"],
)
def test_a_transaction_stops_growing_at_its_limit(member, monkeypatch, words):
    monkeypatch.setattr(transactions, "QUEUED_MAX", MIB)
    pipe = connect(member)
    ask(pipe, "MULTI")
    data = command(*words)
    with capped(2):
        for _ in range(100):
            pipe.send_raw(data)
    [refusal] = [reply for reply in pipe.wait(100) if reply != "QUEUED"]
    assert "a transaction may have at most 1048576 bytes" in refusal
    assert pipe.connection.session.node.queued_size == 0
    assert ask(pipe, "EXEC").startswith("EXECABORT")
    assert ask(pipe, "EXISTS k") == 0


def test_the_transactions_of_a_node_are_bounded_together_but_small_ones_pass(member, monkeypatch):
    monkeypatch.setattr(transactions, "NODE_QUEUED_MAX", MIB)
    large = [b"SET", b"k", bytes(300_000)]
    pipes = [connect(member) for _ in range(30)]
    with capped(3):
        replies = [(ask(pipe, "MULTI"), pipe.ask(*large))[1].split()[0] for pipe in pipes]
    assert replies == ["QUEUED"] * 3 + ["OVERLOADED"] * 27
    monkeypatch.setattr(transactions, "NODE_QUEUED_MAX", 0)
    assert transaction(connect(member), [[b"INCR", b"n"]]) == [1]
    assert ask(pipes[0], "EXEC") == ["OK"]
    assert ask(pipes[1], "DISCARD") == "OK"
    pipes[2].connection.drop()
    assert pipes[2].connection.session.node.queued_size == 0


def test_too_many_operations_on_one_key_are_refused_alike_at_every_node():
    for member in Cluster(4).members:
        pipe = connect(member)
        assert "at most 9999 commands on one key" in pipe.ask(b"SUNION", *[b"k"] * 10_001)
        assert "at most 9999 commands on one key" in transaction(pipe, [[b"EXISTS", *[b"k"] * 5001]] * 2)


@pytest.mark.slow
def test_a_cache_may_set_twenty_thousand_keys_in_one_transaction(member):
    """That is what Django's `set_many` sends."""
    keys = [b":1:page/%d" % number for number in range(20_000)]
    pairs = [word for key in keys for word in (key, bytes(100))]
    commands = [[b"MSET", *pairs], *([b"EXPIRE", key, b"300"] for key in keys)]
    assert transaction(connect(member), commands) == ["OK", *[1] * len(keys)]


def test_commands_in_flight_count_their_words():
    cluster = Cluster(3)
    pipe = connect(cluster.members[0])
    for other in cluster.members[1:]:
        cluster.hold(cluster.members[0], other)
    for number in range(100):
        pipe.send(b"RPUSH", b"%d" % number, *[b""] * 10_000)
    assert pipe.connection.in_flight < 30


# ---- replies


def fill(pipe, count, size):
    keys = [b"%d" % number for number in range(count)]
    for key in keys:
        pipe.ask(b"SETRANGE", key, b"%d" % (size - 1), b"x")
    return keys


@pytest.mark.slow
def test_mget_stops_reading_at_its_limit(member):
    pipe = connect(member)
    [key] = fill(pipe, 1, 4 * MIB)
    with capped(100, cpu_s=5):
        assert "at most 67108864 bytes" in pipe.ask(b"MGET", *[key] * 90_000)


def copies(key, count):
    return [[b"GETRANGE", key, b"1", b"-1"]] * count


def samples(key):
    return [[b"SRANDMEMBER", b"set" + key, b"-1024"]] * 7


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands_of", "refusal", "cap_mib"),
    [
        (lambda key: copies(key, 15), b"a reply may have", 300),
        (samples, b"a reply may have", 300),
        (lambda key: [*copies(key, 15), [b"PERSIST", key]], b"has run, but its reply was dropped", 550),
        (lambda key: [[b"EVAL", b"return", b"1", key], *copies(key, 200)], b"one key may read and write", 550),
    ],
    ids=["reads", "samples", "writes", "beside a script"],
)
def test_the_reply_to_a_transaction_is_bounded(member, commands_of, refusal, cap_mib):
    pipe = connect(member)
    keys = fill(pipe, 12, 4 * MIB)
    for key in keys:
        pipe.ask(b"SADD", b"set" + key, bytes(8000))
    commands = [words for key in keys for words in commands_of(key)]
    errors = unread(pipe)
    with capped(cap_mib):
        pipe.send_raw(b"".join(command(*words) for words in ([b"MULTI"], *commands, [b"EXEC"])))
        member.cluster.run_until(lambda: not pipe.connection.in_flight and not pipe.connection.in_multi)
    assert refusal in errors[0]
    assert len(connect(member).ask(b"GET", keys[0])) == 4 * MIB


@pytest.mark.slow
def test_empty_elements_unions_and_commands_without_keys_count_too(member):
    pipe = connect(member)
    for number in range(20):
        pipe.ask(b"RPUSH", b"%d" % number, *[b""] * 1024)
    pipe.ask(b"SADD", b"set", *(b"%d" % number for number in range(1024)))
    errors = unread(pipe)
    ranges = [[b"LRANGE", b"%d" % (number % 20), b"0", b"-1"] for number in range(9999)]
    for commands in ranges, [[b"SUNION", b"set"]] * 9999, [[b"COMMAND"]] * 9999:
        pipe.send_raw(b"".join(command(*words) for words in ([b"MULTI"], *commands, [b"EXEC"])))
        member.cluster.run_until(lambda: bool(errors))
        assert b"a reply may have at most" in errors.pop()


@pytest.mark.parametrize("line", [b"SORT k LIMIT 0 1", b"SSCAN k 0 MATCH *x*"])
def test_the_work_for_a_small_reply_is_bounded_too(member, line):
    pipe = connect(member)
    pipe.ask(b"SADD", b"k", *(b"%0100d" % number for number in range(1024)))
    assert "one key may read and write" in transaction(pipe, [line.split()] * 700)[0]


@pytest.mark.slow
def test_the_replies_to_a_change_fit_into_a_message_between_nodes():
    pipes = [connect(member) for member in Cluster(4).members]
    pipes[0].ask(b"RPUSH", b"k", *[b""] * 1024)
    for pipe in pipes:
        assert "one key may read and write" in transaction(pipe, [[b"LRANGE", b"k", b"0", b"-1"]] * 977)[0]


@pytest.mark.slow
def test_keys_stops_at_the_limit_of_a_reply(member):
    pipe = connect(member)
    for first in range(0, 18_000, 2000):
        pipe.ask(b"MSET", *(word for at in range(first, first + 2000) for word in (b"%4000d" % at, b"")))
    with capped(100):
        assert "SCAN lists keys in pages" in pipe.ask(b"KEYS", b"*")
    assert len(pipe.ask(b"KEYS", b"*1")) == 1800


def test_a_crowded_node_refuses_large_reads_but_keeps_what_a_write_has_removed(member):
    pipe, others = connect(member), [connect(member) for _ in range(4)]
    pipe.ask(b"RPUSH", b"list", *[b"x" * 20] * 1000)
    for other in others:
        assert other.connection.reserve(64 * MIB, has_written=False)
    assert ask(pipe, "LRANGE list 0 -1").startswith("OVERLOADED")
    assert ask(pipe, "LRANGE list 0 1") == [b"x" * 20] * 2
    assert transaction(pipe, [b"LRANGE list 0 -1".split(), b"DEL list".split()]) == [[b"x" * 20] * 1000, 1]
    for other in others:
        other.connection.drop()
    assert pipe.connection.reserve(64 * MIB, has_written=False), "the commands have left nothing counted"


def test_a_crowded_node_disconnects_subscribers_rather_than_copy_a_large_message(member):
    publisher, subscriber = connect(member), connect(member)
    ask(subscriber, "SUBSCRIBE news")
    for _ in range(4):
        assert connect(member).connection.reserve(128 * MIB, has_written=True)
    publisher.ask(b"PUBLISH", b"news", b"small")
    assert subscriber.wait(1) == [[b"message", b"news", b"small"]]
    publisher.ask(b"PUBLISH", b"news", bytes(100_000))
    assert (subscriber.connection.closing, subscriber.answers()) == (True, [])


# ---- subscriptions


def subscribe(pipe, verb, first, count):
    pipe.send(verb, *(b"%d.*" % number for number in range(first, first + count)))
    return pipe.answers()


@pytest.mark.parametrize(
    ("verb", "limits", "refusals"),
    [
        (b"SUBSCRIBE", {"SIZE_MAX": 52_000, "NODE_SIZE_MAX": 104_000}, ["52000 bytes for a connection"] * 2),
        (b"PSUBSCRIBE", {"PATTERNS_MAX": 100, "NODE_PATTERNS_MAX": 200}, ["100 patterns", "200 different patterns"]),
    ],
)
def test_subscriptions_are_bounded_for_a_connection_and_for_a_node(member, monkeypatch, verb, limits, refusals):
    for name, limit in limits.items():
        monkeypatch.setattr(subscribers, name, limit)
    first, second, third = (connect(member) for _ in range(3))
    with capped(4):
        [refused] = subscribe(first, verb, 0, 10_000)
    assert refusals[0] in refused
    assert first.connection.subscriptions == 0
    assert len(subscribe(first, verb, 0, 100)) == len(subscribe(second, verb, 100, 100)) == 100
    assert subscribe(first, verb, 0, 100)[-1][-1] == 100, "the same names cost nothing"
    [refused] = subscribe(third, verb, 200, 10)
    assert refusals[1] in refused
    first.connection.drop()
    assert len(subscribe(third, verb, 200, 100)) == 100


def test_a_pattern_that_many_share_counts_once(member, monkeypatch):
    monkeypatch.setattr(subscribers, "NODE_PATTERNS_MAX", 1)
    pipes = [connect(member) for _ in range(3)]
    assert not any(isinstance(ask(pipe, "PSUBSCRIBE news.*"), Error) for pipe in pipes)
    assert ask(connect(member), "PUBLISH news.today x") == 3


def test_a_connection_may_wait_for_the_results_of_many_tasks(member):
    """Celery subscribes to a channel for each."""
    assert subscribe(connect(member), b"SUBSCRIBE", 0, 10_000)[-1][-1] == 10_000
