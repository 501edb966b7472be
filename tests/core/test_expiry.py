"""A value with a time to live is there until it ends, and nowhere after that, on every node alike."""

from typing import Any

import pytest

from dynafast.core.gc import by_key
from dynafast.errors import StoreError
from dynafast.protocol import Op
from dynafast.protocol.limits import TTL_MAX_MS
from tests.core.harness import MS, Cluster
from tests.core.redis import RedisPipe
from tests.core.requests import CODE, CONTEXT, LIVE, PUT_CONTEXT, VERSIONS, W1, W2, outsiders, pipe, stored, values
from tests.core.stories import alike, held, hints, okey, put, run_ms

END = 5  # of a version of FOUND


def found(cluster: Cluster, key: bytes = b"k") -> list[list[bytes]]:
    """What a read of all replicas finds, by way of each node."""
    return [values(pipe(member).ask(Op.GET, key, {"r": 3})) for member in cluster.members if member.up]


def test_a_value_is_found_until_its_end_and_nowhere_after_it() -> None:
    cluster = Cluster(5)
    client = cluster.client(0)
    version = client.ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 1000, "return": True})[7][0]
    assert 999 <= (version[END] - version[2]) >> 16 <= 1001
    run_ms(cluster, 800)
    assert found(cluster) == [[b"v"]] * 5
    run_ms(cluster, 250)
    assert found(cluster) == [[]] * 5


def test_a_put_at_a_node_that_does_not_serve_the_key_ends_as_well() -> None:
    cluster = Cluster(5)
    outsider = outsiders(cluster, b"k")[0]
    pipe(outsider).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 500})
    assert found(cluster) == [[b"v"]] * 5
    run_ms(cluster, 600)
    assert found(cluster) == [[]] * 5


def test_the_copies_of_a_repeated_put_end_at_the_same_time() -> None:
    """The end counts from when the put was first sent, however late a copy arrives."""
    cluster = Cluster(3)
    sent = cluster.members[0].node.coordinator.time
    pipe(cluster.members[0]).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 1000, "time": sent})
    run_ms(cluster, 700)
    pipe(cluster.members[1]).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 1000, "time": sent, "repeat": True})
    [version] = cluster.client(2).ask(Op.GET, b"k", {"r": 3})[VERSIONS]
    assert version[END] == sent + (1000 << 16)


def test_a_repeat_that_arrives_after_the_end_brings_nothing_back() -> None:
    cluster = Cluster(3)
    sent = cluster.members[0].node.coordinator.time
    run_ms(cluster, 600)
    pipe(cluster.members[1]).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 500, "time": sent, "repeat": True})
    assert found(cluster) == [[]] * 3


def test_an_ended_value_counts_for_nothing_and_its_siblings_stay() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    client.ask(Op.PUT, b"k", b"short", None, W1, {"ttl": 500})
    assert client.ask(Op.PUT, b"k", b"long", None, W2, {})[LIVE] == 2
    run_ms(cluster, 600)
    assert found(cluster) == [[b"long"]] * 3
    context = client.ask(Op.GET, b"k", {})[CONTEXT]
    assert client.ask(Op.PUT, b"k", b"new", context, b"3" * 16, {})[LIVE] == 1


def test_a_put_that_ended_before_its_answer_hides_no_sibling() -> None:
    """With the context of such an answer, the next put would replace a value that its client has never seen."""
    cluster = Cluster(3)
    client = cluster.client(0)
    client.ask(Op.PUT, b"k", b"precious", None, W1, None)
    options = {"ttl": 500, "time": cluster.members[0].node.coordinator.time}
    run_ms(cluster, 600)
    answer = client.ask(Op.PUT, b"k", b"short", None, W2, options)
    assert (answer[LIVE], answer[PUT_CONTEXT]) == (1, None)


def test_a_put_without_ttl_replaces_the_end_too() -> None:
    cluster = Cluster(3)
    put(cluster.client(0), b"k", b"short", ttl=500, overwrite=True)
    put(cluster.client(0), b"k", b"for ever", overwrite=True)
    run_ms(cluster, 600)
    assert found(cluster) == [[b"for ever"]] * 3


def test_a_delete_has_no_end() -> None:
    cluster = Cluster(1)
    context = cluster.client(0).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": 500})[PUT_CONTEXT]
    assert cluster.client(0).ask(Op.PUT, b"k", None, context, W2, {"ttl": 500})[LIVE] == 0
    record = stored(cluster.members[0], b"k")
    assert record is not None
    assert record.expiries == (0,)


def test_a_scan_lists_no_ended_value() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    put(client, b"short", b"v", ttl=500)
    put(client, b"long", b"v", ttl=50_000)
    run_ms(cluster, 600)
    assert client.ask(Op.SCAN, {})[2]["keys"] == [b"long"]
    [[key, [version], _]] = client.ask(Op.SCAN, {"values": True})[2]["keys"]
    assert (key, len(version)) == (b"long", END + 1)


def test_a_value_that_ended_while_a_node_was_away_does_not_come_back_with_the_node() -> None:
    """Neither from its disk nor from the hints that wait for it."""
    cluster = Cluster(5)
    keys = [b"k%d" % number for number in range(20)]
    for key in keys[:10]:
        put(cluster.client(0), key, b"v", ttl=30_000)
    away = cluster.members[-1]
    cluster.kill(away)
    for key in keys[10:]:
        put(cluster.client(0), key, b"v", ttl=30_000)
    run_ms(cluster, 30_000)
    cluster.restart(away)
    cluster.settle()
    assert [found(cluster, key) for key in keys] == [[[]] * 5] * 20
    cluster.run_until(lambda: hints(cluster) == 0 and alike(cluster))
    assert [found(cluster, key) for key in keys] == [[[]] * 5] * 20


def test_a_redis_client_finds_no_ended_value() -> None:
    cluster = Cluster(3)
    for key, ttl in ((b"short", 500), (b"long", 50_000)):
        put(cluster.client(0), key, b"v", ttl=ttl)
    run_ms(cluster, 600)
    for member in cluster.members:
        redis = RedisPipe(member)
        assert (redis.ask(b"GET", b"short"), redis.ask(b"GET", b"long")) == (None, b"v")


def test_an_ended_or_deleted_newest_version_hides_older_ones_where_the_last_writer_wins() -> None:
    cluster = Cluster(5)
    client = cluster.client(0)
    client.ask(Op.PUT, b"k", b"older", None, W1, None)
    client.ask(Op.PUT, b"k", b"newest", None, W2, {"ttl": 500})
    outsider = outsiders(cluster, b"k")[0]
    for member in (cluster.members[0], outsider):
        assert values(pipe(member).ask(Op.GET, b"k", {"newest": True})) == [b"newest"]
        assert RedisPipe(member).ask(b"GET", b"k") == b"newest"
    run_ms(cluster, 600)
    assert found(cluster) == [[b"older"]] * 5
    for member in (cluster.members[0], outsider):
        assert values(pipe(member).ask(Op.GET, b"k", {"newest": True})) == []
        assert RedisPipe(member).ask(b"GET", b"k") is None


def test_expired_values_are_dropped_by_each_node_alone_and_others_stay() -> None:
    """Also those that end long after their partition was swept the last time, and while a member is away."""
    cluster = Cluster(3)
    cluster.kill(cluster.members[-1])
    put(cluster.client(0), b"long", b"v", ttl=500_000)
    for number, ttl in enumerate((500, 10_000, 20_000)):
        put(cluster.client(0), b"k%d" % number, b"v", ttl=ttl)

    def is_marker(key: bytes) -> bool:
        return all(stored(member, key).expiry() == 0 for member in cluster.members[:2])

    for number in range(3):
        assert not is_marker(b"k2")
        cluster.run_until(lambda key=b"k%d" % number: is_marker(key), limit_ms=30_000)  # type: ignore[misc]
    assert not is_marker(b"long")


@pytest.mark.parametrize("options", [{}, {"ttl": 2000}])
def test_an_expired_record_stays_until_all_members_agree(monkeypatch: pytest.MonkeyPatch, options) -> None:
    """A replica that is away may still have the value that it has replaced, and may even have extended that."""
    monkeypatch.setattr(by_key, "REST_NS", 300 * MS)
    cluster = Cluster(3)
    away = cluster.members[2]
    context = put(cluster.client(0), b"k", b"first", w=3, **options)[PUT_CONTEXT]
    cluster.kill(away)
    cluster.client(0).ask(Op.PUT, b"k", b"short", context, W2, {"ttl": 500})
    run_ms(cluster, 30_000)
    assert held(cluster.members[0], b"k") is not None
    cluster.restart(away)
    cluster.settle()
    assert found(cluster) == [[]] * 3
    cluster.run_until(lambda: all(held(member, b"k") is None for member in cluster.members), limit_ms=60_000)


def test_a_put_that_arrives_after_its_end_replaces_nothing() -> None:
    """What replaced an earlier copy of it may be deleted and forgotten by then."""
    cluster = Cluster(3)
    sent = cluster.members[0].node.coordinator.time
    run_ms(cluster, 6000)
    put(cluster.client(0), b"k", b"precious", overwrite=True)
    for repeat in (False, True):
        options = {"ttl": 500, "time": sent, "overwrite": True, "repeat": repeat}
        assert pipe(cluster.members[1]).ask(Op.PUT, b"k", b"late", None, W1, options)[CODE] == "late"
    assert found(cluster) == [[b"precious"]] * 3


@pytest.mark.parametrize("ttl", [0, -1, 1.5, "1", True, None, TTL_MAX_MS + 1, 2**64 - 1])
def test_a_bad_ttl_is_refused_and_nothing_is_written(ttl: Any) -> None:
    cluster = Cluster(3)
    assert cluster.client(0).ask(Op.PUT, b"k", b"v", None, W1, {"ttl": ttl})[CODE] == "bad-request"
    assert all(member.store.get(okey(b"k")) is None for member in cluster.members)


def test_a_full_store_deletes_expired_values(monkeypatch) -> None:
    cluster = Cluster(1)
    [member] = cluster.members
    put(cluster.client(0), b"key", b"value", ttl=1000)
    write = member.store.write

    def only_to_free_space(batch):
        if not batch.frees_space:
            raise StoreError("the disk is full")
        return write(batch)

    monkeypatch.setattr(member.store, "write", only_to_free_space)
    cluster.run_until(lambda: member.node.cluster.replica.expired == 1, limit_ms=30_000)
