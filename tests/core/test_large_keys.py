"""Maintenance of a key with many items costs what has changed, and comes in short pieces of work. Shown by counts."""

from collections.abc import Callable
from dataclasses import dataclass

import pytest

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast._ext.keys import item_key, position_of
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import Admission, Piece
from dynafast.core.background.conversation import Conversation, Conversations
from dynafast.core.repair.sync import Passed, catch_up, push
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.errors import DynafastError
from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX, Op, partition_at
from dynafast.storage.interface import object_key
from tests.core.harness import EPOCH_MS, MS, Cluster, Link, Member
from tests.core.listing import scanned
from tests.core.stories import put, record, run_ms

pytestmark = pytest.mark.slow

ITEMS = 30_000
KEY = b"large"
POSITION = position_of(item_key(KEY, b""))
PARTITION = partition_at(POSITION, 16)
STEP_MAX = 2100  # records that one piece of background work reads


def stored(number: int) -> bytes:
    return object_key(POSITION, item_key(KEY, b"%07d" % number))


def replica(member: Member) -> Replica:
    return member.node.cluster.replica


@dataclass
class Cost:
    """What all nodes together have read and sent to each other, and the most that one piece of work has read."""

    read: int = 0
    sent: int = 0
    step: int = 0


@pytest.fixture(scope="module")
def large() -> Cluster:
    """Three nodes with one large key. Each test leaves the replicas equal."""
    cluster = Cluster(3)
    for member in cluster.members:
        for number in range(ITEMS):
            replica(member).merge(stored(number), record(1))
    converge(cluster)
    return cluster


def converge(cluster: Cluster) -> None:
    trees = [replica(member).trees for member in cluster.members]
    cluster.run_until(
        lambda: len({one.root(PARTITION) for one in trees}) == 1 and not any(one.cutting for one in trees),
        limit_ms=60_000,
    )


def measure(cluster: Cluster, action: Callable[[], object]) -> Cost:
    cost, charge, carry = Cost(), Admission._charge, Link._carry

    def read() -> int:
        return sum(replica(member).records_read for member in cluster.members)

    def charged(admission: Admission, lane: object, piece: Piece) -> None:
        before = read()
        charge(admission, lane, piece)
        cost.step = max(cost.step, read() - before)

    def carried(link: Link, source: Member, target: Member, connection: Connection, data: bytes) -> None:
        cost.sent += len(data)
        carry(link, source, target, connection, data)

    before = read()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Admission, "_charge", charged)
        patch.setattr(Link, "_carry", carried)
        action()
    cost.read = read() - before
    return cost


def test_anti_entropy_after_a_crash_reads_and_sends_what_is_near_the_differences(large: Cluster) -> None:
    first, second, _ = large.members
    run_ms(large, 125_000)  # until a checkpoint has the pieces
    large.kill(second)
    second.store.reopen()
    replica(first).merge(stored(12_345), record(2))
    replica(first).merge(stored(ITEMS), record(2))
    large.restart(second)
    cost = measure(large, lambda: converge(large))
    assert replica(second).read(stored(ITEMS)) is not None
    assert cost.read < ITEMS // 3, cost  # reading the leaf once for each pair would be 6 * ITEMS
    assert cost.sent < 100_000, cost
    assert cost.step < STEP_MAX, cost


@pytest.mark.parametrize("pushes", [False, True])
@pytest.mark.parametrize("scattered", [False, True])
def test_the_comparisons_of_a_transfer_cost_what_differs(large: Cluster, *, pushes: bool, scattered: bool) -> None:
    """With *scattered*, so many other leaves differ too that a partition without a large key would be listed."""
    own, other = large.members[:2]
    source, target = (own, other) if pushes else (other, own)
    actor = 10 + 2 * pushes + scattered
    changed = [stored(20_000), *(object_key(PARTITION << 60 | leaf << 52, b"k") for leaf in range(40 * scattered))]
    for key in changed:
        replica(source).merge(key, record(actor))
    task, peer = own.node.runner.component(TransferReceiver), own.node.cluster.peers[other.node.cluster.own.id]
    steps = push(task, peer, PARTITION) if pushes else catch_up(task, peer, PARTITION, Passed())
    cost = measure(large, lambda: converse(own, steps))
    assert replica(target).trees.root(PARTITION) == replica(source).trees.root(PARTITION)
    assert cost.read < ITEMS // 10, cost
    assert cost.sent < 40_000, cost
    assert cost.step < STEP_MAX, cost
    converge(large)


def converse(member: Member, steps: Conversation) -> None:
    errors: list[DynafastError | None] = []
    Conversations(member.node.runner, 1).start(steps, errors.append)
    member.cluster.run_until(lambda: bool(errors))
    assert errors == [None]


def test_a_scan_seeks_past_the_items_that_it_does_not_list(large: Cluster) -> None:
    client = large.client(0)
    put(client, b"plain", b"value", w=3)
    put(client, item_key(b"small", b"one"), b"value", w=3)
    for options, expected in [
        ({"prefix": b"p"}, [b"plain"]),
        ({"prefix": b"p", "atomic": True}, [b"plain"]),
        ({"prefix": b"s", "items": True}, [item_key(b"small", b"one")]),
        ({"prefix": ATOMIC_PREFIX + ITEM_PREFIX}, []),
        ({"prefix": item_key(KEY, b"002000")}, [stored(number)[8:] for number in range(20_000, 20_010)]),
    ]:
        found: list[bytes] = []
        cost = measure(large, lambda: found.extend(scanned(client, **options)))  # noqa: B023 - it is called at once
        assert found == expected
        assert cost.read < 1500, (options, cost)


def test_expiry_and_garbage_collection_read_the_items_that_go(large: Cluster) -> None:
    now = (EPOCH_MS + large.now_ns // MS) << 16
    soon = now + (1000 << 16)
    expiring = Record([(3, 1, now)], [(3, 1, now, b"1" * 16, b"v", [], soon)])
    deleted = Record([(1, 2, 2)], [(1, 2, 2, b"2" * 16, None)])
    keys = {stored(number) + b"+": expiring for number in range(0, ITEMS, 300)}
    keys |= {stored(number): deleted for number in range(1, ITEMS, 300)}
    for member in large.members:
        for key, version in keys.items():
            replica(member).merge(key, version)

    def is_gone() -> bool:
        run_ms(large, 1000)
        return not any(member.store.get(key) for member in large.members for key in keys)

    cost = measure(large, lambda: large.run_until(is_gone, limit_ms=60_000))
    assert cost.read < 3 * 10 * len(keys), cost
    converge(large)


def test_a_new_node_streams_a_large_key_in_short_steps_and_cuts_it_into_the_same_pieces() -> None:
    cluster = Cluster(1)
    count = ITEMS // 3
    for number in range(count):
        replica(cluster.members[0]).merge(stored(number), record(1))
    converge(cluster)
    cluster.add("new")
    cost = measure(cluster, lambda: (cluster.settle(), converge(cluster)))
    [leaf] = replica(cluster.members[1]).trees.large_leaves(PARTITION)
    old, new = (replica(member).trees.pieces(PARTITION, leaf, b"", None) for member in cluster.members)
    assert old == new
    assert cost.read < 3 * count, cost
    assert cost.step < STEP_MAX, cost


def test_a_scan_lists_items_only_on_request() -> None:
    client = Cluster(3).client(0)
    put(client, b"cart", b"value")
    assert len(scanned(client, atomic=True, values=True)) == 1
    items = [item_key(b"cart", b"%04d" % number) for number in range(600)]
    for key in (*items, item_key(b"other", b"cart")):
        put(client, key, b"value")
    assert client.ask(Op.CHANGE, items[0], "set", b"value", b"w" * 16, {})[0] == Op.OK
    assert scanned(client) == scanned(client, atomic=True) == scanned(client, prefix=b"c", items=False) == [b"cart"]
    assert scanned(client, prefix=b"\xff") == scanned(client, prefix=b"\xff", items=True) == []
    assert scanned(client, prefix=ATOMIC_PREFIX) == []
    assert scanned(client, prefix=ITEM_PREFIX + b"c") == items
    assert scanned(client, prefix=ATOMIC_PREFIX + ITEM_PREFIX + b"c") == [ATOMIC_PREFIX + items[0]]
    exported = scanned(client, prefix=b"c", atomic=True, values=True, items=True)
    assert sorted(key for key, _, _ in exported) == sorted([b"cart", *items, ATOMIC_PREFIX + items[0]])
    assert len(scanned(client, atomic=True, values=True, items=False)) == 1
    assert len(scanned(client, atomic=True, values=True)) == 1
