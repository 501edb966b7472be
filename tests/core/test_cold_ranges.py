"""Ranges, scans and transfers on a slow disk: other requests do not wait for them, and they miss nothing."""

from unittest.mock import patch

import pytest

from dynafast.errors import CorruptRecordError
from dynafast.protocol import Op
from dynafast.storage.memory import MemoryStore
from tests.core.cold import finish, turn_cold
from tests.core.harness import Cluster
from tests.core.items import stored, write
from tests.core.listing import filled, pages_of, rows_of, scanned
from tests.core.requests import values
from tests.core.stories import put


def with_cart(nodes=1):
    cluster = Cluster(nodes)
    client = cluster.client(0)
    put(client, b"hot", b"1")
    write(client, b"cart", b"milk")
    return cluster, cluster.members[0], client


def carts(client):
    return [[row[0] for row in answer[2][0]] for answer in client.answers()]


@pytest.mark.parametrize("found", [None, CorruptRecordError("a block of other keys")])
def test_ranges_of_one_key_wait_for_one_read_and_other_requests_do_not(found):
    cluster, member, client = with_cart()
    turn_cold(cluster)
    for id in (900, 901):
        client.send([Op.RANGE, id, b"cart", None])
    assert values(client.ask(Op.GET, b"hot", {})) == [b"1"]
    assert carts(client) == []
    keys = member.node.take_reads()
    assert keys == [stored(b"cart", b"")[:8]]
    member.node.read(keys, [found])
    cluster.pump(member)
    assert carts(client) == [[b"milk"]] * 2
    assert not member.node.cluster.replica.corrupt_keys


def test_a_replica_waits_for_its_disk_too():
    cluster, _, client = with_cart(3)
    slow = cluster.members[1]
    slow.store.cold, slow.reading = None, False
    client.send([Op.RANGE, 900, b"cart", {"r": 3}])
    for _ in range(5):
        cluster.step()
    assert carts(client) == []
    finish(slow)
    for _ in range(5):
        cluster.step()
    assert carts(client) == [[b"milk"]]


def test_a_range_on_a_disk_that_hangs_fails_at_its_deadline():
    cluster, member, client = with_cart()
    turn_cold(cluster)
    assert client.ask(Op.RANGE, b"cart", {"timeout": 50})[2] == "overloaded"
    finish(member)
    assert client.answers() == []


def test_paused_ranges_continue_in_order():
    cluster, member, client = with_cart()
    member.store.ranges_paused = True
    client.send([Op.RANGE, 900, b"cart", None])
    client.send([Op.RANGE, 901, b"empty", None])
    for paused, wanted in ((True, []), (False, [[b"milk"], []])):
        member.store.ranges_paused = paused
        member.node.run_slice()
        cluster.pump(member)
        assert carts(client) == wanted


@pytest.mark.parametrize("with_values", [False, True])
def test_a_scan_in_short_pieces_lists_every_key(with_values):
    cluster = Cluster(1)
    member, client = cluster.members[0], cluster.client(0)
    for number in range(200):
        put(client, b"%d" % number, b"value")
    whole, admission = scanned(client, values=with_values), member.node.runner.admission
    member.store.scan_limit = 4
    with patch.object(admission, "later", wraps=admission.later) as later:
        assert scanned(client, values=with_values) == whole
    assert later.call_count >= 200 // 8


def test_a_join_and_a_backup_in_short_pieces_have_every_key(monkeypatch):
    monkeypatch.setattr(MemoryStore, "scan_limit", 1)
    stage, client, keys = filled(3, 100)
    stage.grow()
    stage.sim.check_derived()
    assert [row[0] for row in rows_of(pages_of(client, "packed_page"))] == sorted(keys, key=stage.stored)
