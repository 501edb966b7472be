"""A flush outlasts its client, and deletes nothing that is written after a reply to it."""

import pytest

from dynafast.core.redis import flushes
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.stories import run_ms

KEYS = [b"key %d" % number for number in range(40)]
MS = 1_000_000


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr("dynafast.core.redis.steps.PARTS_MAX", 2)
    return Cluster(3)


def connect(cluster, number, database):
    pipe = RedisPipe(cluster.members[number])
    assert ask(pipe, f"SELECT {database}") == "OK"
    return pipe


def fill(pipe):
    assert pipe.ask(b"MSET", *(word for key in KEYS for word in (key, b"value"))) == "OK"


def count(pipe):
    return len(ask(pipe, "KEYS *"))


def slow_down(cluster, number):
    for other in cluster.members:
        cluster.delays[f"n{number}", other.name] = 100 * MS


def give_up(cluster, pipe, line="FLUSHDB ASYNC", after_ms=500):
    pipe.send(*line.encode().split())
    run_ms(cluster, after_ms)
    assert pipe.answers() == []
    close(cluster, pipe)


def close(cluster, pipe):
    cluster.enter(pipe.member)
    pipe.connection.drop()
    cluster.pump(pipe.member)


def unfinished(member):
    return [fields["error"] for event, fields in member.events if event == "flush.unfinished"]


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("after_ms", [0, 500])
def test_a_flush_finishes_without_its_client(cluster, database, after_ms):
    other = connect(cluster, 1, database)
    spared = connect(cluster, 1, 1 - database)
    fill(spared)
    for _ in range(2):
        fill(other)
        slow_down(cluster, 0)
        give_up(cluster, connect(cluster, 0, database), after_ms=after_ms)
        assert count(other) > 0
        run_ms(cluster, 10_000)
        assert count(other) == 0
    assert count(spared) == len(KEYS)


@pytest.mark.parametrize("database", [0, 1])
def test_async_replies_once_the_keys_are_gone(cluster, database):
    pipe = connect(cluster, 0, database)
    fill(pipe)
    pipe.send_raw(b"FLUSHDB ASYNC\r\nKEYS *\r\nSET later value\r\n")
    assert pipe.wait(3) == ["OK", [], "OK"]
    run_ms(cluster, 3000)
    assert ask(pipe, "KEYS *") == [b"later"]


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("retry_at", [0, 1])
@pytest.mark.parametrize("closes_late", [False, True])
def test_keys_written_after_the_reply_to_a_retry_stay(cluster, database, retry_at, closes_late):
    first = connect(cluster, 0, database)
    retry = connect(cluster, retry_at, database)
    fill(retry)
    slow_down(cluster, 0)
    first.send(b"FLUSHDB")
    run_ms(cluster, 500)
    if not closes_late:
        close(cluster, first)
    retry.send(b"FLUSHDB")
    close(cluster, first)
    assert retry.wait(1) == ["OK"]
    assert count(retry) == 0
    fill(retry)
    run_ms(cluster, 10_000)
    assert count(retry) == len(KEYS)


@pytest.mark.parametrize("database", [0, 1])
def test_a_later_flush_takes_over_only_its_own_database(cluster, database):
    later = connect(cluster, 1, database)
    other = connect(cluster, 1, 1 - database)
    fill(later)
    fill(other)
    slow_down(cluster, 0)
    give_up(cluster, connect(cluster, 0, 0), "FLUSHALL")
    assert ask(later, "FLUSHDB") == "OK"
    fill(later)
    run_ms(cluster, 10_000)
    assert (count(later), count(other)) == (len(KEYS), 0)


@pytest.mark.parametrize(("first_prefix", "later_prefix"), [(None, b"key 1"), (b"key", b"other")])
def test_a_flush_with_a_narrower_token_takes_nothing_over(cluster, first_prefix, later_prefix):
    first, later, observer = (connect(cluster, number, 1) for number in range(3))
    first.connection.prefix = first_prefix
    later.connection.prefix = later_prefix
    fill(observer)
    slow_down(cluster, 0)
    give_up(cluster, first)
    assert ask(later, "FLUSHDB") == "OK"
    run_ms(cluster, 10_000)
    assert count(observer) == 0


def test_two_flushes_do_not_leave_their_work_to_each_other(cluster):
    pipes = [connect(cluster, number, 1) for number in range(3)]
    fill(pipes[2])
    for number in range(2):
        slow_down(cluster, number)
    for pipe in pipes[:2]:
        give_up(cluster, pipe, after_ms=0)
    run_ms(cluster, 10_000)
    assert count(pipes[2]) == 0


def test_a_flush_whose_client_waits_is_not_ended_by_a_later_one(cluster):
    first = connect(cluster, 0, 1)
    fill(first)
    slow_down(cluster, 0)
    first.send(b"FLUSHDB")
    run_ms(cluster, 500)
    give_up(cluster, connect(cluster, 0, 1), after_ms=0)
    assert first.wait(1) == ["OK"]
    assert count(connect(cluster, 1, 1)) == 0


@pytest.mark.parametrize("outage_s", [10, 70])
def test_a_flush_without_a_client_outlasts_an_outage_or_is_logged(cluster, outage_s):
    pipe = connect(cluster, 0, 1)
    fill(pipe)
    slow_down(cluster, 0)
    give_up(cluster, connect(cluster, 0, 1))
    for member in cluster.members[1:]:
        cluster.kill(member)
    assert ask(RedisPipe(cluster.members[0]), "FLUSHDB").startswith("UNAVAILABLE")
    run_ms(cluster, outage_s * 1000)
    cluster.delays.clear()
    for member in cluster.members[1:]:
        cluster.restart(member)
    run_ms(cluster, 10_000)
    has_given_up = outage_s > 60
    has_keys = count(connect(cluster, 0, 1)) > 0
    assert (has_keys, len(unfinished(cluster.members[0]))) == (has_given_up, has_given_up)


def test_a_node_that_stops_logs_the_flush_that_it_leaves(cluster):
    pipe = connect(cluster, 0, 1)
    fill(pipe)
    slow_down(cluster, 0)
    give_up(cluster, pipe)
    cluster.members[0].node.stop()
    run_ms(cluster, 1000)
    assert unfinished(cluster.members[0]) == ["UNAVAILABLE this node is stopping: some keys were not deleted"]


def test_a_flush_beyond_the_limit_is_refused(cluster, monkeypatch):
    monkeypatch.setattr(flushes, "FLUSHES_MAX", 1)
    pipe = connect(cluster, 0, 0)
    slow_down(cluster, 0)
    give_up(cluster, connect(cluster, 0, 1), after_ms=0)
    assert ask(pipe, "FLUSHDB").startswith("OVERLOADED too many flushes")
    run_ms(cluster, 3000)
    assert ask(pipe, "FLUSHDB") == "OK"
