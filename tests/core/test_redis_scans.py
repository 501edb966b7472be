"""Scans wait for their turn, and their cursors fit the integers of all clients."""

import pytest

from dynafast._ext.keys import position_of
from dynafast.core.redis import keyspace
from dynafast.core.requests import scan, scan_queue
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.stories import run_ms

KEYS = sorted(b"key %d" % number for number in range(300))
MS = 1_000_000


@pytest.fixture
def cluster():
    cluster = Cluster(3, partitions=4)
    for pipe in (RedisPipe(cluster.members[0]), RedisPipe(cluster.members[0], all_atomic=True)):
        assert pipe.ask(b"MSET", *(word for key in KEYS for word in (key, b"value"))) == "OK"
    return cluster


@pytest.fixture
def small_pages(monkeypatch):
    for name in ("READ_COUNT", "IDLE_COUNT", "EXAMINED_MAX", "IDLE_EXAMINED_MAX"):
        monkeypatch.setattr(scan, name, 4)


def walk(pipe, cursor=0):
    """Return the keys from a cursor on, and the cursors on the way."""
    found = []
    cursors = []
    while not cursors or cursor:
        word, keys = pipe.ask(b"SCAN", b"%d" % cursor)
        cursor = int(word)
        found += keys
        cursors.append(cursor)
    return sorted(found), cursors


def test_more_scans_than_a_node_runs_all_succeed(cluster):
    pipes = [RedisPipe(cluster.members[0]) for _ in range(3 * scan.SCANS_MAX)]
    native = cluster.client(0)
    for other in cluster.members:
        cluster.delays["n0", other.name] = 20 * MS
    for pipe in pipes:
        pipe.send(b"KEYS", b"key 29?")
    assert native.ask(Op.SCAN, {})[0] == Op.OK
    assert [len(pipe.wait(1)[0]) for pipe in pipes] == [10] * len(pipes)


def test_a_scan_is_refused_once_it_has_waited_too_long(monkeypatch):
    monkeypatch.setattr(scan, "SCANS_MAX", 0)
    monkeypatch.setattr(scan_queue, "WAITING_MAX", 1)
    cluster = Cluster(1, replicas=1, r=1, w=1)
    pipes = [RedisPipe(cluster.members[0]) for _ in range(2)]
    native = cluster.client(0)

    def refused_after_ms():
        began_ns = cluster.now_ns
        assert native.ask(Op.SCAN, {})[2] == "overloaded"
        return (cluster.now_ns - began_ns) // MS

    assert 1000 <= refused_after_ms() < 1500
    for pipe in pipes:
        pipe.send(b"SCAN", b"0")
    assert refused_after_ms() == 0
    run_ms(cluster, 9_500)
    assert [pipe.answers() for pipe in pipes] == [[], []]
    run_ms(cluster, 1_000)
    assert all(pipe.answers()[0].startswith("OVERLOADED too many scans") for pipe in pipes)


def test_a_scan_behind_a_large_reply_in_a_pipeline_succeeds(cluster):
    pipe = RedisPipe(cluster.members[0])
    pipe.send_raw(b"*2\r\n$4\r\nECHO\r\n$2000000\r\n" + bytes(2_000_000) + b"\r\nKEYS *\r\n")
    assert sorted(pipe.wait(2)[1]) == KEYS


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("all_atomic", [False, True])
@pytest.mark.parametrize("slots", [keyspace.SLOTS, 64, 8])
def test_cursors_are_small_and_each_key_comes_once(cluster, monkeypatch, slots, all_atomic):
    monkeypatch.setattr(keyspace, "SLOTS", slots)
    monkeypatch.setattr(keyspace, "SLOT_WIDTH", 2**64 // slots)
    found, cursors = walk(RedisPipe(cluster.members[1], all_atomic=all_atomic))
    assert found == KEYS
    assert len(cursors) > 4
    assert max(cursors) < min(slots, 2**31)


@pytest.mark.usefixtures("small_pages")
def test_keys_that_crowd_one_slot_come_in_several_pages(cluster, monkeypatch):
    monkeypatch.setattr(keyspace, "SLOTS", 2)
    monkeypatch.setattr(keyspace, "SLOT_WIDTH", 2**63)
    monkeypatch.setattr(keyspace, "SLOT_KEYS_MAX", 20)
    found, cursors = walk(RedisPipe(cluster.members[1]))
    assert set(found) == set(KEYS)
    assert len(cursors) > 4


@pytest.mark.usefixtures("small_pages")
def test_cursors_are_positions_only_while_an_older_node_is_up(cluster):
    pipe = RedisPipe(cluster.members[0])
    older = cluster.members[2]
    cluster.members[0].node.cluster.peers[older.node.cluster.own.id].is_current = False
    found, cursors = walk(pipe)
    assert found == KEYS
    cursor, keys = ask(pipe, "SCAN 0")
    assert sorted(keys) == [key for key in KEYS if position_of(key) < int(cursor)] != []

    cluster.kill(older)
    found, later = walk(pipe, cursors[3])
    assert found == [key for key in KEYS if position_of(key) >= cursors[3]]
    assert max(later) < 2**31
