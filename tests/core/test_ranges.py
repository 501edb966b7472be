"""Items and RANGE on the wire."""

from collections.abc import Iterator
from itertools import product
from typing import Any

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.keys import item_key, position_of
from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX, Op, is_uint
from dynafast.protocol.access import Level
from dynafast.protocol.limits import ITEM_KEY_MAX, RANGE_MAX
from dynafast.storage.interface import Family, object_key
from tests.core.access import Issued, code, encrypted, made
from tests.core.harness import Cluster, Pipe, framed
from tests.core.items import IDS, stored, write
from tests.core.stories import holders, run_ms
from tests.core.wire_examples import as_peer, spoiled

NAMES = [b"", b"\0", b"a", b"a\0", b"ab", b"a\xff", b"b", b"\xff", b"\xff\xff"]
both_kinds = pytest.mark.parametrize("atomic", [False, True])


@pytest.fixture(scope="module")
def shared() -> Cluster:
    return Cluster(4)


def pages(pipe: Pipe, key: bytes, **options: Any) -> Iterator[list[Any]]:
    while True:
        answer = pipe.ask(Op.RANGE, key, options)
        assert answer[0] == Op.OK, answer
        yield list(answer[2][0])
        options["cursor"] = answer[2][1]
        if options["cursor"] is None:
            return


def names(pipe: Pipe, key: bytes, **options: Any) -> list[bytes]:
    return [row[0] for page in pages(pipe, key, **options) for row in page]


@both_kinds
def test_bounds_prefix_direction_and_limit_at_every_node(shared: Cluster, *, atomic: bool) -> None:
    pipes = [shared.client(number) for number in range(4)]
    for name in NAMES:
        assert code(write(pipes[0], b"k", name, b"v" + name, atomic=atomic)) == "done"
    for neighbour in (b"", b"k\0", b"k\0\1", b"kk"):
        write(pipes[0], neighbour, b"other", atomic=atomic)
    cases = product((None, b"a", b"a\0"), (None, b"a\0", b"\xff"), (b"", b"a", b"\xff"), (False, True), (None, 2))
    for number, (start, stop, prefix, reverse, limit) in enumerate(cases):
        wanted = [n for n in NAMES if (start or b"") <= n and (stop is None or n < stop) and n.startswith(prefix)]
        options = {"start": start, "stop": stop, "prefix": prefix, "reverse": reverse, "limit": limit}
        assert names(pipes[number // 3 % 4], b"k", atomic=atomic, **options) == sorted(wanted, reverse=reverse)
    assert [len(page) for page in pages(pipes[0], b"k", atomic=atomic, limit=3)] == [3, 3, 3]


def test_a_row_is_what_a_read_of_the_item_returns(shared: Cluster) -> None:
    pipe, key = shared.client(0), item_key(b"rows", b"a")
    for value in (b"one", b"sibling"):
        write(pipe, b"rows", b"a", value, ttl=100_000)
    write(pipe, b"rows", b"a", b"atomic", atomic=True, ttl=100_000)
    [[row]] = pages(pipe, b"rows")
    assert [*row] == [b"a", *pipe.ask(Op.GET, key, None)[2:4]]
    [[atomic_row]] = pages(pipe, b"rows", atomic=True)
    assert [*atomic_row] == [b"a", *pipe.ask(Op.CHANGE, key, "get", None, None, {})[2][:3]]
    pipe.ask(Op.PUT, key, None, row[2], next(IDS), None)
    assert (names(pipe, b"rows"), names(pipe, b"rows", atomic=True)) == ([], [b"a"])


@both_kinds
def test_expired_items_are_left_out(shared: Cluster, *, atomic: bool) -> None:
    pipe = shared.client(0)
    write(pipe, b"ttl", b"brief", atomic=atomic, ttl=100)
    write(pipe, b"ttl", b"lasting", atomic=atomic)
    for _ in range(40):
        shared.step()
    assert names(pipe, b"ttl", atomic=atomic, limit=1) == [b"lasting"]


@both_kinds
def test_a_page_ends_with_the_item_that_reaches_its_size(shared: Cluster, *, atomic: bool) -> None:
    for name in NAMES[:7]:
        write(shared.client(0), b"large", name, bytes(400_000), atomic=atomic)
    for number in range(4):
        assert [len(page) for page in pages(shared.client(number), b"large", atomic=atomic)] == [3, 3, 1]
    assert [len(page) for page in pages(shared.client(0), b"large", atomic=atomic, bytes=1)] == [1] * 7


def test_a_client_that_does_not_read_its_pages_holds_bounded_memory() -> None:
    cluster = Cluster(1, replicas=1, r=1, w=1)
    member, pipe = cluster.members[0], cluster.client(0)
    write(pipe, b"k", b"a", bytes(1_000_000))
    pipe.connection.left(16_000_000)  # the socket has not taken earlier responses
    pipe.send([Op.RANGE, 100, b"k", None])
    assert pipe.answers() == []
    pipe.connection.left(0)
    pipe.connection.resume()
    cluster.pump(member)
    assert [answer[:2] for answer in pipe.answers()] == [[Op.OK, 100]]


def test_tombstones_are_skipped_in_bounded_steps() -> None:
    pipe = Cluster(1, replicas=1, r=1, w=1, group=False).client(0)
    for number in range(1100):
        context = write(pipe, b"queue", b"%04d" % number)[4]
        if number < 1090:
            pipe.ask(Op.PUT, item_key(b"queue", b"%04d" % number), None, context, next(IDS), None)
    assert [len(page) for page in pages(pipe, b"queue", limit=6)] == [0, 6, 4]


@both_kinds
def test_a_replica_that_has_missed_writes_shows_them(*, atomic: bool) -> None:
    cluster = Cluster(3)
    stale, pipe = cluster.members[0], cluster.client(1)
    for other in cluster.members[1:]:
        cluster.hold(other, stale)
    for name in NAMES:
        write(pipe, b"k", name, atomic=atomic)
    for other in cluster.members[1:]:
        cluster.held[other.name, stale.name].clear()
        cluster.release(other, stale)
    assert stale.store.get(stored(b"k", b"a")) is None
    assert names(cluster.client(0), b"k", atomic=atomic, limit=4) == NAMES
    assert all((stale.store.get(stored(b"k", name)) is None) == atomic for name in NAMES), "read repair"


@pytest.mark.parametrize("number", [1, 2])
def test_a_majority_that_differs_is_enough_once_the_third_replica_is_suspected(number: int) -> None:
    cluster = Cluster(3)
    stale, silent, other = (cluster.members[n] for n in (0, number, 3 - number))
    cluster.hold(other, stale)
    write(cluster.client(3 - number), b"k", b"a", atomic=True)
    cluster.held[other.name, stale.name].clear()
    cluster.release(other, stale)
    cluster.hold(silent, stale)
    pipe = cluster.client(0)
    pipe.send([Op.RANGE, 900, b"k", {"atomic": True}])
    assert not pipe.answers()
    stale.node.coordinator.suspect(stale.node.cluster.peers[silent.node.cluster.own.id])
    cluster.run_until(lambda: bool(pipe.received))
    [answer] = pipe.answers()
    assert (answer[0], [row[0] for row in answer[2][0]]) == (Op.OK, [b"a"])


def test_a_corrupt_record_is_no_answer_and_too_few_replicas_are_an_error() -> None:
    cluster = Cluster(3)
    first, pipe = cluster.members[0], cluster.client(0)
    write(pipe, b"k", b"a", w=3)
    first.store._stored[Family.OBJECTS][stored(b"k", b"a")] += b"x"
    assert code(pipe.ask(Op.RANGE, b"k", {"r": 3})) == "unavailable"
    assert names(pipe, b"k") == [b"a"]
    for member in cluster.members[1:]:
        cluster.kill(member)
    for options in ({}, {"atomic": True}, {"r": 1, "majority": True}):
        assert code(pipe.ask(Op.RANGE, b"other", options)) == "unavailable"
    assert names(pipe, b"other", r=1) == []


@pytest.mark.parametrize(
    ("key", "options", "error", "words"),
    [
        ("text", None, "bad-request", "key must be a byte string"),
        (bytes(2100), None, "too-large", "at most 4088"),
        (b"k", [], "bad-request", "map or null"),
        (b"k", {"start": b"b", "stop": b"a"}, "bad-request", "start must not be above stop"),
        (b"k", {"start": "a"}, "bad-request", "start must be a byte string"),
        (b"k", {"prefix": bytes(5000)}, "too-large", "prefix must have at most"),
        (b"k", {"limit": 0}, "bad-request", "1..1000"),
        (b"k", {"limit": True}, "bad-request", "1..1000"),
        (b"k", {"bytes": 1 << 23}, "bad-request", "1..4194304"),
        (b"k", {"reverse": 1}, "bad-request", "boolean"),
        (b"k", {"cursor": b""}, "bad-request", "invalid cursor: pass one from"),
        (b"k", {"r": 4}, "bad-request", "more than the 3 replicas"),
        (b"k", {"r": 1, "atomic": True}, "bad-request", "do not apply"),
        (b"k", {"sloppy": True}, "bad-request", "no option 'sloppy'"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_bad_range_is_refused(shared: Cluster, key: object, options: object, error: str, words: str) -> None:
    for number in range(4):
        answer = shared.client(number).ask(Op.RANGE, key, options)
        assert (answer[2], words in answer[3]) == (error, True), answer


@pytest.mark.parametrize("op", [Op.RANGE, Op.SLOPPY_RANGE], ids=lambda op: op.name)
def test_a_spoiled_range_is_served_or_refused(op: Op) -> None:
    pipe = Cluster(3).client(0)
    write(pipe, b"k", b"ab")
    options = {"start": b"a", "stop": b"z", "prefix": b"a", "cursor": None, "limit": 5, "bytes": 9, "reverse": False}
    options |= {"atomic": False, "majority": False, "r": 1, "pr": None, "timeout": 1000, "time": 1}
    outcomes = {code(pipe.ask(op, *fields)) for _, fields in spoiled([b"k", options])}
    assert outcomes == {"done", "bad-request", "too-large"}


def test_a_slice_is_refused_unless_each_field_fits() -> None:
    pipe = as_peer(Cluster(2))
    right = [item_key(b"k", b""), b"a", b"z", False, 10, 1000, 1]
    assert pipe.ask(Op.SLICE, *right)[2][2:] == [True, []]
    assert pipe.ask(Op.SLICE, *right[:-1], 0)[2][2:] == [True, True]
    assert code(pipe.ask(Op.SLICE, item_key(b"k", b"name"), *right[1:])) == "bad-request"
    for change, fields in spoiled(right):
        match fields:
            case [key, bytes(), bytes() | None, bool(), limit, size, digest]:
                is_limited = all(is_uint(one) for one in (limit, size)) and 0 < limit <= 1000 and 0 < size <= RANGE_MAX
                fits = key == right[0] and is_limited and (digest is None or is_uint(digest))
            case _:
                fits = False
        assert code(pipe.ask(Op.SLICE, *fields)) == ("done" if fits else "bad-request"), change


def test_a_range_in_another_encoding_is_served(shared: Cluster) -> None:
    pipe = shared.client(0)
    write(pipe, b"encoded", b"a")
    # The array, the key and the map have no length.
    pipe.send_raw(framed(b"\x9f\x18\x2d\x07\x5f\x47encoded\xff\xbf\x65limit\x18\x01\xff\xff"))
    shared.run_until(lambda: bool(pipe.received))
    [(op, id, (rows, *_))] = pipe.answers()
    assert (op, id, [row[0] for row in rows]) == (Op.OK, 7, [b"a"])


@pytest.mark.parametrize("result", [None, [1, 0, True], [1, 0, 1, True], [1, 0, False, []], [1, 0, True, [[b"a"]]]])
def test_a_malformed_slice_closes_the_link_and_another_replica_responds(result: object) -> None:
    cluster = Cluster(3)
    pipe, asker = cluster.client(0), cluster.members[0]
    write(pipe, b"k", b"a", w=3)
    for other in cluster.members[1:]:
        cluster.hold(asker, other)
    pipe.send([Op.RANGE, 900, b"k", None])
    link = asker.node.cluster.peers[cluster.members[1].node.cluster.own.id].link
    rid = asker.node.coordinator.begun - 1
    run_ms(cluster, 200)
    cluster.enter(asker)
    link.feed(framed(dumps([Op.OK.value, rid, result])))
    assert link.closing
    cluster.release(asker, cluster.members[2])
    cluster.run_until(lambda: bool(pipe.received))
    assert [row[0] for row in pipe.answers()[0][2][0]] == [b"a"]


def test_a_cursor_belongs_to_its_key_kind_and_direction(shared: Cluster) -> None:
    pipe = shared.client(0)
    for name in (b"a", b"b"):
        write(pipe, b"cursor", name)
    cursor = pipe.ask(Op.RANGE, b"cursor", {"limit": 1})[2][1]
    others: list[tuple[bytes, dict[str, object]]] = [
        (b"other", {}),
        (b"cursor", {"atomic": True}),
        (b"cursor", {"reverse": True}),
        (b"cursor", {"cursor": cursor + b"x"}),
    ]
    assert {code(pipe.ask(Op.RANGE, key, {"cursor": cursor, **more})) for key, more in others} == {"bad-request"}


@both_kinds
def test_bad_items_are_refused(shared: Cluster, *, atomic: bool) -> None:
    pipe, longest = shared.client(0), b"n" * (ITEM_KEY_MAX - len(item_key(b"long", b"")))
    assert code(write(pipe, b"long", longest + b"n", atomic=atomic)) == "too-large"
    for name in (longest, b"o"):
        assert code(write(pipe, b"long", name, atomic=atomic)) == "done"
    assert names(pipe, b"long", atomic=atomic, limit=1) == [longest, b"o"]
    assert "reserved" in pipe.ask(Op.PUT, ITEM_PREFIX + b"no name", b"v", None, next(IDS), None)[3]
    assert "Redis" in pipe.ask(Op.CHANGE, item_key(b"k", b"a"), "run", [[b"SADD", b"m"]], next(IDS), {})[3]


def test_a_token_covers_the_key_or_under_the_empty_key_the_name() -> None:
    keys = Issued()
    keys.tokens = {"all": made(Level.WRITE), "some": made(Level.WRITE, prefix=b"a\0")}
    cluster = Cluster(1, replicas=1, r=1, w=1, keys=keys)
    every, some = encrypted(cluster), encrypted(cluster)
    every.hello(token="all")
    some.hello(token="some")
    for key, name in product((b"", b"a", b"a\0", b"a\0b", b"b"), (b"", b"a", b"a\0b")):
        outcome = "done" if (key or name).startswith(b"a\0") else "forbidden"
        assert [code(write(some, key, name, atomic=atomic)) for atomic in (False, True)] == [outcome] * 2
        assert code(some.ask(Op.RANGE, key, None)) == (outcome if key else "done")
        write(every, key, name)
    assert names(some, b"") == names(some, b"", prefix=b"a", reverse=True) == [b"a\0b"]
    assert code(some.ask(Op.RANGE, b"", {"prefix": b"b"})) == "forbidden"
    assert code(some.ask(Op.CHANGE, ATOMIC_PREFIX + item_key(b"a\0", b""), "get", None, None, {})) == "forbidden"


def test_an_atomic_tombstone_from_a_clock_that_is_ahead_does_not_fill_a_page() -> None:
    cluster = Cluster(3)
    pipe = cluster.client(0)
    assert code(write(pipe, b"k", b"b", atomic=True)) == "done"
    key = ATOMIC_PREFIX + item_key(b"k", b"a")
    ahead = cluster.members[0].node.coordinator.time + from_ms(1000)
    for member in cluster.members:
        member.node.cluster.replica.merge(
            object_key(position_of(key), key), accepted_record(Register(version=ahead), 257)
        )
    assert [row[0] for row in next(pages(pipe, b"k", atomic=True, limit=1))] == [b"b"]


@both_kinds
def test_short_rows_tell_what_whole_ones_do(*, atomic: bool) -> None:
    cluster = Cluster(4)
    for name in NAMES:
        write(cluster.client(0), b"k", name, atomic=atomic)
    relay = next(member for member in cluster.members if member not in holders(cluster, item_key(b"k", b"")))
    pipe = cluster.client(cluster.members.index(relay))
    options = {"atomic": atomic, "limit": 4, "start": b"a"}
    whole, cursor = pipe.ask(Op.RANGE, b"k", options)[2][:2]
    short = {"count": 4, "contexts": [[row[0], 1, None if atomic else row[2]] for row in whole]}
    for form, rows in short.items():
        assert pipe.ask(Op.RANGE, b"k", options | {"rows": form})[2][:2] == [rows, cursor]
    assert code(pipe.ask(Op.RANGE, b"k", options | {"rows": "values"})) == "bad-request"
