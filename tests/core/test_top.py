"""Each cause of a slow day is planted in virtual time, and the report of ``dynafast top`` must name it."""

from functools import partial

import pytest

from dynafast._ext.keys import item_key, items_prefix
from dynafast._ext.request.activity import SLOW_LOG_SIZE
from dynafast.client.top import merge
from dynafast.core.feed.log import FeedLimits
from dynafast.core.node import Node
from dynafast.errors import StoreBusyError
from dynafast.protocol import ATOMIC_PREFIX, LOG_START, Op
from dynafast.protocol.access import NOBODY, Level
from tests.core.access import Issued, encrypted, made
from tests.core.harness import MS, Cluster
from tests.core.redis import RedisPipe
from tests.core.requests import refuse_commits
from tests.core.stories import holders, put, run_ms

REQUESTS = {
    "get": [Op.GET, 1, b"k", None],
    "put": [Op.PUT, 1, b"k", b"v", None, bytes(16), None],
    "atomic-get": [Op.CHANGE, 1, b"k", "get", None, None, {}],
    "atomic-change": [Op.CHANGE, 1, b"k", "add", 1, bytes(16), {}],
    "range": [Op.RANGE, 1, b"k", None],
}


def report(cluster):
    return merge({member.name: cluster.client(i).ask(Op.TOP, b"")[2] for i, member in enumerate(cluster.members)}, 999)


def at_home(cluster):
    """Connect to the node that coordinates `REQUESTS` itself. A relay would log a slow request too."""
    return cluster.client(cluster.members.index(holders(cluster, b"k")[0]))


def longest_wait(entry):
    assert sum(wait["ms"] for wait in entry["waits"]) == pytest.approx(entry["ms"])
    return entry["waits"][0]["cause"], *entry["waits"][0]["nodes"]


def only_entry(cluster):
    run_ms(cluster, 200)
    (entry,) = report(cluster)["slow"]
    return entry


def test_a_key_with_a_twentieth_of_the_traffic_is_the_hottest():
    cluster = Cluster(4)  # a quarter of the requests is relayed, and must not count twice
    pipes = [cluster.client(0), cluster.client(0), cluster.client(1)]
    for pipe, address in zip(pipes, ("192.0.2.1:1", "192.0.2.2:1", "192.0.2.2:2"), strict=True):
        pipe.connection.origin.address = address
    for number in range(12_000):
        pipes[number % 3].send([Op.GET, 1, b"k%d" % number if number % 20 else b"hot", None])
        pipes[number % 3].received = b""
        if number % 20 == 0:
            cluster.step()
    found = report(cluster)
    assert (found["keys"][0]["key"], found["keys"][0]["share"]) == ("hot", pytest.approx(0.05, abs=0.02))
    assert found["requests_per_s"] == pytest.approx(1200, rel=0.1)
    assert [row["host"] for row in found["clients"]] == ["192.0.2.2", "192.0.2.1"]
    assert found["slow"] == []
    run_ms(cluster, 10_100)
    assert report(cluster)["keys"] == []


def by_prefix(pipe, prefix=b"t/"):
    """Return each prefix with its requests, writes, bytes and records in the last ten seconds, the costliest first."""
    rows = merge({"node": pipe.ask(Op.TOP, prefix)[2]}, 999)["prefixes"]
    fields = ("requests_per_s", "writes_per_s", "bytes_per_s", "records_per_s")
    return {row["prefix"]: tuple(round(10 * row[field]) for field in fields) for row in rows}


@pytest.mark.parametrize("way", ["put", "atomic", "resp", "redis"])
def test_the_tenant_with_large_values_is_blamed_and_not_the_one_with_many_requests(way):
    cluster = Cluster(4)  # some requests are relayed, and must not count twice
    pipe, large = cluster.client(0), bytes(1 << 18)
    redis = RedisPipe(cluster.members[0], all_atomic=way == "redis")
    for number in range(6):
        key = b"t/13/%d" % number
        if way == "put":
            put(pipe, key, large)
            pipe.ask(Op.GET, key, None)
        elif way == "atomic":
            pipe.ask(Op.CHANGE, key, "set", large, bytes([number + 1]) * 16, {})
            pipe.ask(Op.CHANGE, key, "get", None, None, {})
        else:
            redis.ask(b"SET", key, large)
            assert redis.ask(b"GET", key) == large
        for _ in range(10):
            pipe.ask(Op.GET, b"t/2/small", None)
        run_ms(cluster, 1000)
    found = by_prefix(pipe)
    assert found == {"t/13/": (12, 6, pytest.approx(12 * len(large), rel=0.01), 0), "t/2/": (60, 0, 0, 0)}
    assert (list(found), list(by_prefix(pipe, b""))) == (["t/13/", "t/2/"], ["t/"])
    assert report(cluster)["keys"][0]["key"].startswith("t/13/")
    assert [by_prefix(cluster.client(other)) for other in (1, 2, 3)] == [{}] * 3


BULK = {
    "scan": [Op.SCAN, {"prefix": b"t/13/"}],
    "scan of items": [Op.SCAN, {"prefix": items_prefix(b"t/13/"), "items": True}],
    "scan of atomic keys": [Op.SCAN, {"prefix": ATOMIC_PREFIX + b"t/13/"}],
    "page": [Op.PAGE, b"t/13/", None, None, True, None],
    "usage": [Op.USAGE, b"t/13/", 0, None],
    "range": [Op.RANGE, b"t/13/cart", {"limit": 1000}],
    "states": [Op.STATES, [b"t/13/%d" % number for number in range(100)]],
    "feed": [Op.FEED, b"t/13/", LOG_START, 0],
    "apply": [Op.APPLY, [None, 1, 1, None], [[b"t/13/%d" % number, [[b"v", 0]], 0, 0, 0] for number in range(100)]],
}


@pytest.mark.parametrize("kind", [*BULK, "redis scan"])
def test_a_request_for_many_keys_counts_with_its_records(kind, monkeypatch):
    monkeypatch.setattr("tests.core.harness.Node", partial(Node, feed=FeedLimits(3_600_000, 1 << 20)))
    cluster = Cluster(1, replicas=1, r=1, w=1, partitions=1)
    pipe = cluster.client(0)
    for number in range(100):
        put(pipe, b"t/13/%d" % number, b"v")
        put(pipe, item_key(b"t/13/cart", b"%d" % number), b"v")
    run_ms(cluster, 10_100)
    for _ in range(20):
        pipe.ask(Op.GET, b"t/2/small", None)
    if kind == "redis scan":
        RedisPipe(cluster.members[0]).ask(b"SCAN", b"0", b"MATCH", b"t/13/*", b"COUNT", b"1000")
    else:
        op, *fields = BULK[kind]
        if op is Op.APPLY:
            fields[0] = [None, 1, 1, cluster.members[0].node.cluster.clock.now()]
        assert pipe.ask(op, *fields)[0] == Op.OK
    found = by_prefix(pipe)
    assert list(found) == ["t/13/", "t/2/"]
    assert found["t/13/"][3] >= 100
    assert {row["key"] for row in report(cluster)["keys"]} <= {"t/2/small", "t/13/cart"}


def test_a_node_of_the_last_release_still_counts_and_is_named():
    old = {"window_ms": 1000, "requests": 5, "keys": [["ordinary", b"k", 5, 1]], "clients": [], "slow": []}
    found = merge({"n1": old}, 10)
    assert (found["outdated"], found["prefixes"], found["keys"][0]["share"]) == (["n1"], [], 1)


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("op", ["put", "atomic-change"])
def test_a_slow_fsync_is_named(op, nodes):
    cluster = Cluster(nodes)
    for member in cluster.members:
        member.syncing = False
    at_home(cluster).send(REQUESTS[op])
    run_ms(cluster, 80)
    for member in cluster.members:
        member.syncing = True
    entry = only_entry(cluster)
    assert (entry["op"], entry["key"], longest_wait(entry)) == (op, "k", ("fsync",))


@pytest.mark.parametrize("op", REQUESTS)
def test_a_slow_replica_is_named(op):
    cluster = Cluster(3)
    cluster.delays["n2", "n0"] = 60 * MS
    cluster.kill(cluster.members[1])
    del cluster.members[1]
    cluster.client(0).send(REQUESTS[op])
    entry = only_entry(cluster)
    assert (entry["op"], entry["key"], longest_wait(entry)) == (op, "k", ("replica", "n2"))
    assert report(cluster)["causes"][0]["node"] == "n2"


@pytest.mark.parametrize(("timeout", "error"), [(1000, None), (40, "timeout")])
def test_the_fast_replica_is_not_blamed(timeout, error):
    cluster = Cluster(3)
    home, slow, _ = holders(cluster, b"k")
    cluster.delays[slow.name, home.name] = 60 * MS
    at_home(cluster).send([*REQUESTS["put"][:-1], {"w": 3, "timeout": timeout}])
    entry = only_entry(cluster)
    assert (entry["error"], longest_wait(entry)) == (error, ("replica", slow.name))


def test_a_hedged_get_blames_the_replica_that_stayed_silent():
    cluster = Cluster(3)
    for peer in cluster.members[0].node.cluster.peers.values():
        peer.latency_ns = (5 if peer.name == "n1" else 6) * MS
    cluster.delays["n1", "n0"] = 90 * MS
    for _ in range(2):  # one of them may belong to the sample that asks all replicas
        cluster.client(0).ask(Op.GET, b"k", None)
    assert report(cluster)["causes"] == [{"cause": "replica", "node": "n1", "share": 1}]


def test_a_relay_names_the_coordinator_whose_entry_has_the_cause():
    cluster = Cluster(4)
    first, _, last = replicas = holders(cluster, b"k")
    (outside,) = set(cluster.members) - set(replicas)
    cluster.delays[last.name, first.name] = 60 * MS
    put(cluster.client(cluster.members.index(outside)), b"k", b"v", w=3)
    found = {entry["node"]: longest_wait(entry) for entry in report(cluster)["slow"]}
    assert found == {outside.name: ("coordinator", first.name), first.name: ("replica", last.name)}


@pytest.mark.parametrize("op", ["get", "put", "atomic-get", "atomic-change"])
def test_a_slow_disk_is_named(op):
    cluster = Cluster(3)
    member, _, spare = holders(cluster, b"k")
    client = at_home(cluster)
    cluster.kill(spare)  # or a read could do without the slow disk
    cluster.members.remove(spare)
    member.store.cold, member.reading = None, False
    client.send(REQUESTS[op])
    run_ms(cluster, 30)
    member.reading = True
    assert longest_wait(only_entry(cluster)) == ("disk",)


def test_a_contended_key_is_named():
    cluster = Cluster(3)
    pipe = cluster.client(0)
    for number in range(1, 900):
        pipe.send([Op.CHANGE, number, b"stock", "add", 1, number.to_bytes(16, "big"), {}])
    run_ms(cluster, 200)
    slowest = max(report(cluster)["slow"], key=lambda entry: entry["ms"])
    assert (slowest["key"], slowest["kind"], longest_wait(slowest)) == ("stock", "atomic", ("contention",))


def test_a_write_stall_is_named_as_backpressure(monkeypatch):
    cluster = Cluster(1)
    pipe = cluster.client(0)
    with monkeypatch.context() as patch:
        refuse_commits(patch, cluster.members[0], StoreBusyError("stall"))
        pipe.send(REQUESTS["put"])
        run_ms(cluster, 50)
    assert longest_wait(only_entry(cluster)) == ("backpressure",)


def test_the_log_and_the_sample_have_a_fixed_size():
    cluster = Cluster(1)
    pipe, requests = cluster.client(0), cluster.members[0].node.coordinator
    for number in range(5000):
        pipe.send([Op.PUT, 1, b"k%d" % number, b"v", None, bytes(16), None])
        if number % 25 == 24:
            cluster.now_ns += 1000 * MS
            cluster.step()
    assert len(requests.slow_log.entries) == SLOW_LOG_SIZE
    assert requests.slow_log.entries[-1].key.startswith(b"k49")
    assert len(requests.sampler.count(lambda *_: True, lambda *_: b"", 0)[1]) == 4096


def test_a_token_sees_only_names_within_its_prefix():
    keys = Issued(admin=made(Level.ADMIN, id="0"), shop=made(Level.WRITE, prefix=b"shop:"))
    cluster = Cluster(1, partitions=1, keys=keys)
    admin, shop = encrypted(cluster), encrypted(cluster)
    admin.hello(token="admin")
    shop.hello(token="shop")
    names = [b"secret", item_key(b"secret", b"shop:"), item_key(b"", b"secret"), item_key(b"", b"shop:2"), b"shop:1"]
    for name in names:
        admin.send([Op.PUT, 99, name, b"v", None, bytes(16), None])
        cluster.now_ns += 1000 * MS
        cluster.step()
    seen = shop.ask(Op.TOP, b"")[2]
    assert {row[1] for row in seen["keys"]} == {entry["key"] for entry in seen["slow"]} == {b"shop:1", b"shop:2"}
    assert (seen["requests"], seen["prefixes"]) == (2, [[b"shop:", 2, 2]])
    assert "secret" not in repr((admin.ask(Op.STATUS, None), cluster.members[0].events))

    redis = {token: RedisPipe(cluster.members[0]) for token in keys.tokens}
    for token, pipe in redis.items():
        pipe.connection.caller = NOBODY
        pipe.ask(b"AUTH", token.encode())
    assert [entry[3][1] for entry in redis["shop"].ask(b"SLOWLOG", b"GET")] == [b"shop:1", b"shop:2"]
    assert [pipe.ask(b"CLIENT", b"LIST").count(b"\n") for pipe in redis.values()] == [2, 1]
    redis["shop"].ask(b"SLOWLOG", b"RESET")
    assert [pipe.ask(b"SLOWLOG", b"LEN") for pipe in redis.values()] == [3, 0]

    for number in range(700):
        put(admin, b"secret%d" % number, b"v")
        put(admin, item_key(b"", b"secret%d" % number), b"v")
    pages = [shop.ask(Op.USAGE, b"", 0, None)[2]]
    while pages[-1]["cursor"]:
        pages.append(shop.ask(Op.USAGE, b"", 0, pages[-1]["cursor"])[2])
    assert len(pages) > 1
    assert "secret" not in repr(pages)
    assert sorted(row[1] for page in pages for row in page["rows"]) == [b"shop:1", b"shop:2"]


@pytest.mark.parametrize("fields", [("", 0, None), (b"", 16, None), (b"", -1, None), (b"", 0, 1), (b"", 1, bytes(9))])
def test_a_malformed_usage_request_is_refused(fields):
    assert Cluster(1).client(0).ask(Op.USAGE, *fields)[2] == "bad-request"


def test_the_slowest_requests_of_the_last_minute_come_first():
    entry = {"op": "get", "key": b"k", "kind": "ordinary", "client": None, "error": None, "waits": []}
    slow = [entry | {"age_ms": age, "took_us": ms * 1000} for age, ms in [(90_000, 900), (9000, 500), (5, 11), (1, 10)]]
    response = {"requests": 0, "window_ms": 1, "keys": [], "clients": [], "slow": slow}
    assert [row["ms"] for row in merge({"n1": response}, 2)["slow"]] == [500, 11]
