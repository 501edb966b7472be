"""Scans list every key once, whichever nodes serve it, and refuse what they cannot read."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest.mock import Mock, patch

import pytest

from dynafast._ext.data.record import Record
from dynafast._ext.keys import items_prefix
from dynafast.core.background.conversation import Ask
from dynafast.core.health.silence import Silence
from dynafast.core.requests.comparison import RootComparison
from dynafast.core.requests.detours import Detours
from dynafast.protocol import ATOMIC_PREFIX, Op, cursor_at
from dynafast.sim.registry import injected
from dynafast.storage.interface import Family, object_key
from tests.core.harness import Cluster, Member
from tests.core.listing import CURSOR, KEYS, scanned
from tests.core.stories import damage, put, run_ms

PUT_CONTEXT = 4


@pytest.mark.parametrize("nodes", [1, 2, 5])
def test_every_key_is_listed_once_in_the_order_of_the_ring(nodes: int) -> None:
    cluster = Cluster(nodes)
    keys = [b"key-%d" % number for number in range(700)]
    for number, key in enumerate(keys):
        put(cluster.client(number % nodes), key, b"value")
    found = scanned(cluster.client(0))
    assert sorted(found) == sorted(keys)
    assert found == scanned(cluster.client(nodes - 1))


def test_only_keys_with_the_prefix_that_have_a_value_are_listed() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    for key in (b"cart:1", b"cart:2", b"card", b"user:1"):
        put(client, key, b"value")
    context = client.ask(Op.GET, b"cart:2", None)[3]
    client.ask(Op.PUT, b"cart:2", None, context, b"d" * 16, None)
    assert scanned(client, prefix=b"cart:") == [b"cart:1"]
    assert scanned(client, prefix=b"none") == []


@pytest.mark.parametrize("values", [False, True])
def test_large_values_are_read_in_steps_so_that_others_get_their_turn(*, values: bool) -> None:
    cluster = Cluster(1)
    client = cluster.client(0)
    for number in range(5):
        put(client, b"large-%d" % number, bytes(1_500_000))
    admission = cluster.members[0].node.runner.admission
    with patch.object(admission, "later", wraps=admission.later) as later:
        assert len(scanned(client, values=values)) == 5
    assert later.call_count >= 5


def test_the_context_of_a_scan_is_that_of_a_get() -> None:
    """Also with the names of writes that were replaced before."""
    client = Cluster(3).client(0)
    put(client, b"key", b"one")
    put(client, b"key", b"two", overwrite=True)
    [[_, _, context]] = scanned(client, values=True)
    assert context == client.ask(Op.GET, b"key", {"r": 3})[3]


def test_values_come_with_the_context_that_replaces_them() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    put(client, b"key", b"one")
    client.ask(Op.PUT, b"key", b"two", None, b"2" * 16, None)
    [[key, versions, context]] = scanned(cluster.client(1), values=True)
    assert (key, sorted(version[4] for version in versions)) == (b"key", [b"one", b"two"])
    client.ask(Op.PUT, b"key", b"three", context, b"3" * 16, None)
    assert [version[4] for version in client.ask(Op.GET, b"key", None)[2]] == [b"three"]


@injected(["skip-repair"])
def test_a_key_that_one_replica_alone_lacks_or_has_is_merged_as_a_get_merges_it() -> None:
    """What a write quorum has acknowledged is found, and what it has deleted is not, whoever is asked."""
    cluster = Cluster(3)
    first, second, third = cluster.members
    context = put(cluster.client(0), b"old", b"value", w=3)[PUT_CONTEXT]
    for other in (first, second):
        cluster.hold(other, third)
    put(cluster.client(0), b"new", b"value", w=2)
    cluster.client(0).ask(Op.PUT, b"old", None, context, b"d" * 16, {"w": 2})
    for other in (first, second):
        cluster.held.pop((other.name, third.name))  # lost
        cluster.hold(third, other)
        cluster.release(third, other)
    assert scanned(cluster.client(0)) == scanned(cluster.client(1)) == [b"new"]


@injected(["skip-repair"])
def test_replicas_that_have_the_same_read_nothing_for_a_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that differs in a single key of a partition lists what it has."""
    cluster = Cluster(3)
    keys = [b"key-%d" % number for number in range(100)]
    for key in keys:
        put(cluster.client(0), key, b"value", w=3)
    asked: list[bytes] = []
    for member in cluster.members[1:]:
        monkeypatch.setattr(member.store, "scan", partial(_noted, member.store.scan, asked))
    assert sorted(scanned(cluster.client(0))) == sorted(keys)
    assert asked == []
    cluster.members[0].node.cluster.replica.merge(
        object_key(0, b"other"), Record([(1, 1, 1)], [(1, 1, 1, bytes(16), b"v")])
    )
    assert sorted(scanned(cluster.client(0))) == sorted([*keys, b"other"])
    assert asked


def test_a_page_compares_its_roots_in_one_message() -> None:
    cluster = Cluster(2, replicas=2, partitions=128)
    second = cluster.members[1].node
    keys = [b"key-%d" % number for number in range(100)]
    for key in keys:
        put(cluster.client(0), key, b"value", w=2)
    with patch.object(second, "handle_request", wraps=second.handle_request) as handled:
        assert sorted(scanned(cluster.client(0))) == sorted(keys)
    ops = Counter(call.args[1] for call in handled.call_args_list)
    assert [ops[Op.SAME_ROOTS], ops[Op.LIST]] == [2, 0]


@pytest.mark.parametrize("partition", range(4))
def test_a_write_that_this_node_has_missed_is_listed_wherever_it_lies(partition: int) -> None:
    """A first page ends early, so it has compared partitions that it has not read. The next one must ask again."""
    cluster = Cluster(2, replicas=2, partitions=4)
    client = cluster.client(0)
    for number in range(3):
        for member in cluster.members:
            _write_locally(member, number, b"large", bytes(600_000))
    assert client.ask(Op.SCAN, {"values": True})[2][CURSOR] is not None
    _write_locally(cluster.members[1], (partition << 62) + 9, b"missed", b"value")
    assert b"missed" in scanned(client)


def _write_locally(member: Member, position: int, key: bytes, value: bytes) -> None:
    member.node.cluster.replica.merge(object_key(position, key), Record([(1, 1, 1)], [(1, 1, 1, bytes(16), value)]))


@pytest.mark.parametrize("has_changed", [False, True])
def test_a_verdict_is_void_once_the_seats_of_this_node_have_changed(*, has_changed: bool) -> None:
    cluster = Cluster(2, replicas=2, partitions=2)
    state = cluster.members[0].node.cluster
    peer = state.peers[cluster.members[1].node.cluster.own.id]
    own = [1, 1]
    detours = Detours(cluster.members[0].node.runner.component(Silence))
    comparison = RootComparison(Mock(wraps=state, facts=state.facts, view=Mock(own=own)), 2, detours)
    asking = comparison.seats_if_same(peer, 0)
    next(asking)
    with pytest.raises(StopIteration):
        asking.send([2, 2])
    own[1] = 2 if has_changed else 1
    assert isinstance(next(comparison.seats_if_same(peer, 1), None), Ask) == has_changed


def test_empty_partitions_are_read_in_steps_too() -> None:
    cluster = Cluster(1, partitions=1024)
    admission = cluster.members[0].node.runner.admission
    with patch.object(admission, "later", wraps=admission.later) as later:
        assert cluster.client(0).ask(Op.SCAN, None)[2][CURSOR] is None
    assert sum(bool(call.kwargs.get("awaited")) for call in later.call_args_list) >= 3


def _noted(
    scan: Callable[..., Any], asked: list[bytes], family: Family, start: bytes, end: bytes, *, limit: int
) -> Any:
    asked.append(start)
    return scan(family, start, end, limit=limit)


def test_a_page_comes_in_time_while_other_work_leaves_a_scan_little_room(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3, partitions=64)
    keys = [b"key-%d" % number for number in range(100)]
    for key in keys:
        put(cluster.client(0), key, b"value", w=3)
    node = cluster.members[0].node
    ready_ns = 0
    waiting: list[Callable[[], None]] = []

    def tick(now_ns: int) -> None:
        nonlocal ready_ns
        if waiting and now_ns >= ready_ns:
            ready_ns = now_ns + 300_000_000
            waiting.pop(0)()

    def hold_back(schedule: Callable[..., None], piece: Callable[[], None], *, awaited: bool = False) -> None:
        (waiting.append if awaited else schedule)(piece)

    for name in ("run", "later"):
        monkeypatch.setattr(node.runner.admission, name, partial(hold_back, getattr(node.runner.admission, name)))
    node.runner._ticks[tick] = tick
    begun = cluster.now_ns
    cluster.members[0].store.scan_limit = 16
    first = cluster.client(0).ask(Op.SCAN, None)
    assert first[0] == Op.OK, first
    assert first[2][CURSOR] is not None
    assert cluster.now_ns - begun < 1_000_000_000
    assert sorted(scanned(cluster.client(0))) == sorted(keys)


def test_a_scan_goes_on_while_nodes_die_and_join() -> None:
    cluster = Cluster(5)
    keys = [b"key-%d" % number for number in range(600)]
    for key in keys:
        put(cluster.client(0), key, b"value", w=3)
    found, cursor, pages = [], None, 0
    while pages == 0 or cursor is not None:
        client = cluster.client(pages % 2)
        answer = client.ask(Op.SCAN, {} if cursor is None else {CURSOR: cursor})
        assert answer[0] == Op.OK, answer
        found += answer[2][KEYS]
        cursor = answer[2][CURSOR]
        pages += 1
        if pages == 1:
            cluster.kill(cluster.members[4])
            cluster.add("new")
            run_ms(cluster, 2_000)
    assert sorted(found) == sorted(keys)


def test_a_damaged_record_leaves_the_partition_to_the_other_replicas() -> None:
    cluster = Cluster(3)
    put(cluster.client(0), b"key", b"value", w=3)
    damage(cluster.members[0], b"key")
    assert scanned(cluster.client(0)) == [b"key"]


def test_too_few_replicas_are_an_error_and_no_shorter_list() -> None:
    cluster = Cluster(3)
    put(cluster.client(0), b"key", b"value", w=3)
    for member in cluster.members[1:]:
        cluster.kill(member)
    answer = cluster.client(0).ask(Op.SCAN, None)
    assert (answer[0], answer[2]) == (Op.ERROR, "unavailable")
    assert scanned(cluster.client(0), r=1) == [b"key"]


@pytest.mark.parametrize(
    ("r", "options", "replicas"),
    [
        (1, {}, 1),
        (1, {"prefix": ATOMIC_PREFIX}, 2),
        (1, {"prefix": ATOMIC_PREFIX + items_prefix(b"")}, 2),
        (1, {"atomic": True, "values": True, "items": True}, 2),
        (2, {"atomic": True, "r": 1}, 2),
        (3, {"prefix": ATOMIC_PREFIX}, 2),
        (3, {"atomic": True}, 3),
        (1, {"prefix": ATOMIC_PREFIX, "r": 3}, 3),
    ],
)
def test_atomic_keys_are_listed_from_a_majority_whatever_r_is(r, options, replicas):
    cluster = Cluster(3, r=r, w=4 - r)
    for alive in (3, 2, 1):
        response = cluster.client(0).ask(Op.SCAN, options)
        if alive >= replicas:
            assert response[2]["replicas"] == replicas
        else:
            assert (response[2], response[4]["needed"]) == ("unavailable", replicas)
        cluster.kill(cluster.members[alive - 1])


@pytest.mark.parametrize(
    "options",
    [
        7,
        {"prefix": "text"},
        {"prefix": b"x" * 5000},
        {"values": 1},
        {"r": 0},
        {"r": 4},
        {"limit": 10},
        {"cursor": b"short"},
        {"cursor": b"another cluster's"},
    ],
)
def test_bad_options_are_refused(options: object) -> None:
    answer = Cluster(3).client(0).ask(Op.SCAN, options)
    assert (answer[0], answer[2]) == (Op.ERROR, "bad-request")


def test_a_cursor_of_another_cluster_is_refused() -> None:
    ours, theirs = Cluster(1), Cluster(1, seed=2)
    for number in range(3):
        put(theirs.client(0), b"key-%d" % number, bytes(600_000))
    cursor = theirs.client(0).ask(Op.SCAN, {"values": True})[2][CURSOR]
    assert cursor is not None
    answer = ours.client(0).ask(Op.SCAN, {CURSOR: cursor})
    assert answer[2:4] == [
        "bad-request",
        "the cursor is corrupt, or belongs to another cluster: scan from the beginning",
    ]


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("options", [{}, {"prefix": ATOMIC_PREFIX}, {"values": True, "items": True}])
def test_few_keys_take_one_page_and_few_reads_of_the_store(nodes, options):
    cluster = Cluster(nodes, partitions=256)
    member = cluster.members[0]
    with patch.object(member.store, "scan_matching", wraps=member.store.scan_matching) as reads:
        assert cluster.client(0).ask(Op.SCAN, options)[2][CURSOR] is None
    assert 4 <= reads.call_count <= 16


def test_the_records_of_other_keys_are_not_decoded():
    cluster = Cluster(1)
    for key in (b"cart:1", b"user:1"):
        put(cluster.client(0), key, b"value")
    damage(cluster.members[0], b"user:1")
    assert scanned(cluster.client(0), prefix=b"cart:") == [b"cart:1"]
    with pytest.raises(AssertionError, match="unavailable"):
        scanned(cluster.client(0), prefix=b"user:")


@injected(["skip-repair"])
@pytest.mark.parametrize("prefix", [b"", ATOMIC_PREFIX])
def test_a_piece_of_many_partitions_ends_before_one_that_differs(prefix):
    cluster = Cluster(2, replicas=2, partitions=128)
    missed = {partition: prefix + b"missed-%d" % partition for partition in (1, 7, 8, 63, 64, 65, 127)}
    for partition, key in missed.items():
        _write_locally(cluster.members[1], (partition << 57) + 9, key, b"value")
    assert scanned(cluster.client(0), prefix=prefix, r=2) == list(missed.values())


def test_a_scan_asks_again_if_its_seats_change_between_two_pieces():
    cluster = Cluster(1, partitions=2)
    member = cluster.members[0]
    for number in range(3):
        _write_locally(member, number, b"large", bytes(300_000))
    view = member.node.cluster.view
    read = member.store.scan_matching

    def lose_a_seat(*arguments, limit):
        view.set_row(1, [], [], [])
        return read(*arguments, limit=limit)

    with patch.object(member.store, "scan_matching", lose_a_seat):
        page = cluster.client(0).ask(Op.SCAN, None)[2]
    assert page[CURSOR] == cursor_at(cluster.facts.cluster, 1, b"")
