"""A change of the members takes no fallback away. The simulator's module ``availability`` has more cases."""

from itertools import count

import pytest

from dynafast._ext.keys import item_key, position_of
from dynafast.protocol import Op, partition_at
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster
from tests.core.members import ask
from tests.core.requests import CODE, PUT_RECEIPT, W1, pipe, stored, values
from tests.core.stories import holders, run_ms

PARTITIONS = 32


def key_in(partition, stored_as=bytes):
    keys = (b"key-%d" % number for number in count())
    return next(key for key in keys if partition_at(position_of(stored_as(key)), PARTITIONS) == partition)


def after_removals(nodes, removed):
    """Return a cluster with two live hosts. One of its dead members is left, for which claims wait."""
    cluster = Cluster(nodes, partitions=PARTITIONS)
    for member in cluster.members[2:]:
        cluster.kill(member)
    run_ms(cluster, 100)
    for member in cluster.members[2:][:removed]:
        assert ask(cluster, 0, Op.REMOVE, member.name, True)[0] == Op.OK
    run_ms(cluster, 2_000)
    return cluster


@pytest.mark.parametrize(("nodes", "removed"), [(4, 1), (5, 2), (6, 3)])
def test_two_hosts_take_every_put_during_a_repair_and_status_says_so(nodes, removed):
    cluster = after_removals(nodes, removed)
    view, client = cluster.members[0].node.cluster.view, cluster.client(0)
    assert min(map(len, view.holders)) == 3 - removed
    keys = [key_in(partition) for partition in range(PARTITIONS)]
    readable = sum(client.ask(Op.GET, key, None)[0] == Op.FOUND for key in keys)
    assert readable == sum(any(peer.usable for peer in row) for row in view.holders)
    available = client.ask(Op.STATUS, None)[2]["available_partitions"]["ordinary"]
    assert available == {"read": readable, "write": PARTITIONS}
    for key in keys:
        assert client.ask(Op.PUT, key, b"value", None, W1, None)[PUT_RECEIPT][:2] == [2, 2]
        assert all(stored(member, key) is not None for member in cluster.members[:2])

    cluster.restart(cluster.members[-1])
    del cluster.members[2:-1]
    cluster.settle()
    cluster.run_until(lambda: not any(member.node.cluster.replica.hints.pending for member in cluster.members))
    assert all(values(client.ask(Op.GET, key, {"pr": 3, "r": 3})) == [b"value"] for key in keys)


def test_a_seat_without_an_owner_gets_a_fallback_only_if_the_request_allows_one():
    cluster = after_removals(5, 2)
    view, client = cluster.members[0].node.cluster.view, cluster.client(0)
    partition = next(number for number, row in enumerate(view.holders) if len(row) == 1 and row[0].usable)
    for options in ({"sloppy": False}, {"pw": 2}):
        assert client.ask(Op.PUT, key_in(partition), b"value", None, W1, options)[CODE] == "unavailable"
    collection = key_in(partition, lambda key: item_key(key, b""))
    assert client.ask(Op.RANGE, collection, None)[CODE] == "unavailable"
    assert client.ask(Op.SLOPPY_RANGE, collection, None)[0] == Op.OK


@pytest.mark.parametrize("is_healthy", [True, False])
def test_a_seat_that_changes_hands_gets_a_fallback_only_while_a_member_is_down(is_healthy):
    cluster = Cluster(5)
    first, second, giver = holders(cluster, b"k")
    partition = partition_at(position_of(b"k"), cluster.facts.partitions)
    dropped = [seat for seat in giver.node.cluster.own_seats() if seat.partition == partition]
    giver.node.cluster.change_own(Batch(), dropped=dropped)
    cluster.run_until(lambda: all(len(one.node.cluster.view.holders[partition]) == 2 for one in (first, second)))
    if not is_healthy:
        cluster.kill(giver)
    response = pipe(first).ask(Op.PUT, b"k", b"value", None, W1, {"w": 3})
    assert response[CODE] == "unavailable" if is_healthy else response[PUT_RECEIPT][:4] == [3, 3, 2, 1]
