"""Limits on prefixes, in virtual time: their rates, what they cover, what always passes, and stored bytes."""

from collections import Counter
from itertools import count, product

import pytest

from dynafast._ext.keys import item_key
from dynafast.core.limits.enforcement import Enforcement
from dynafast.protocol import Op
from dynafast.protocol.access import NOBODY, Level
from dynafast.protocol.limits import SETTINGS_MAX_COUNT
from dynafast.protocol.lock_ids import new_id
from dynafast.protocol.prefix_limits import LIMITS_SECTION, Limit, Metering
from tests.core.access import Issued, made
from tests.core.harness import Cluster, Pipe
from tests.core.redis import RedisPipe, ask
from tests.core.stories import holders, pause, resume, run_ms

IDS = count(1)
TABLE = b"orders/0123456789ab/items/7"


def change_limits(cluster, limits, number=0):
    changes = [[pattern, limit and limit.encode()] for pattern, limit in limits.items()]
    return cluster.client(number).ask(Op.SETTINGS, LIMITS_SECTION, changes)


def limited(pattern, *, nodes=3, **limit):
    cluster = Cluster(nodes)
    assert change_limits(cluster, {pattern: Limit(**limit)})[2]["lacking"] == {}
    return cluster


def write_id():
    return next(IDS).to_bytes(16)


def put(key, value=b"v", **options):
    return [Op.PUT, key, value, None, write_id(), {"overwrite": True, **options}]


def change(key, action, argument=None, **options):
    return [Op.CHANGE, key, action, argument, None if action == "get" else write_id(), options]


def outcome(pipe, request):
    response = pipe.ask(*request)
    return response[2] if response[0] == Op.ERROR else "ok"


def now(cluster):
    return cluster.members[0].node.coordinator.time


def offer(cluster, pipes, steps, send, step_ms=100):
    """Call ``send(step)`` in each step, and return how often each outcome has occurred."""
    outcomes = Counter()
    for step in range(steps):
        send(step)
        run_ms(cluster, step_ms)
        for pipe in pipes:
            for response in pipe.answers():
                if isinstance(pipe, RedisPipe):
                    outcomes["throttled" if "THROTTLED" in str(response) else "ok"] += 1
                else:
                    outcomes[response[2] if response[0] == Op.ERROR else "ok"] += 1
    return outcomes


def post(pipe, request):
    pipe.send([request[0], next(IDS), *request[1:]])


SENDERS = {
    "puts": lambda pipe, key: post(pipe, put(key)),
    "gets": lambda pipe, key: post(pipe, [Op.GET, key, None]),
    "atomic": lambda pipe, key: post(pipe, change(key, "add", 1)),
    "redis": lambda pipe, key: pipe.send(b"SET", key, b"v"),
    "redis lists": lambda pipe, key: pipe.send(b"HSET", key, b"field", b"v"),
}


@pytest.mark.parametrize(
    ("kind", "is_one_key"), [*product(["puts"], [True, False]), *product(list(SENDERS)[1:], [False])]
)
def test_ten_times_the_rate_gets_the_rate(kind, is_one_key):
    """Of five nodes, two relay each key, which must not count again."""
    cluster = limited(b"t/*/", nodes=5, reads=20, writes=20)
    if kind.startswith("redis"):
        pipes = [RedisPipe(member, all_atomic=kind != "redis") for member in cluster.members]
    else:
        pipes = [cluster.client(number) for number in range(5)]
    home = pipes[cluster.members.index(holders(cluster, b"t/1/0")[0])]

    def send(step):
        for number in range(20):
            SENDERS[kind](
                home if is_one_key else pipes[number % 5], b"t/1/%d" % (not is_one_key and 20 * step + number)
            )

    outcomes = offer(cluster, pipes, 100, send)
    assert outcomes.keys() == {"ok", "throttled"}
    assert 160 <= outcomes["ok"] <= 240


def test_bytes_count_when_written_and_when_read():
    cluster = limited(b"t/", bytes_per_second=100_000)
    pipe = cluster.client(0)
    written = offer(cluster, [pipe], 100, lambda step: [post(pipe, put(b"t/k", bytes(10_000))) for _ in range(10)])
    run_ms(cluster, 2_000)
    read = offer(cluster, [pipe], 500, lambda step: [post(pipe, [Op.GET, b"t/k", None]) for _ in range(2)], 20)
    assert 80 <= written["ok"] <= 120
    assert 80 <= read["ok"] <= 120


@pytest.mark.parametrize("habit", ["steady", "moving", "bursts", "moving bursts"])
def test_a_tenant_below_its_rate_is_never_refused_beside_a_noisy_one(habit):
    cluster = limited(b"t/*/", writes=21)
    pipes = [cluster.client(number) for number in range(3)]
    noisy = cluster.client(0)

    def send(step):
        pipe = pipes[step // 10 % 3 if "moving" in habit else step % 3]
        for _ in range(2 if "bursts" not in habit else 20 * (step % 10 == 0)):
            post(pipe, put(b"t/quiet/%d" % next(IDS)))
        for _ in range(8):
            post(noisy, put(b"t/noisy/k"))

    assert offer(cluster, pipes, 60, send) == {"ok": 120}
    assert any(response[2] == "throttled" for response in noisy.answers())


def test_a_node_that_has_paused_refuses_nobody_for_what_it_has_missed():
    cluster = limited(b"t/", nodes=4, writes=21)
    pipes = [cluster.client(number) for number in range(4)]

    def send(number):
        return lambda step: [post(pipes[number], put(b"t/%d" % next(IDS), w=1)) for _ in range(2)]

    pause(cluster, cluster.members[3])
    assert "throttled" not in offer(cluster, pipes[:1], 40, send(0))
    resume(cluster, cluster.members[3])
    assert "throttled" not in offer(cluster, pipes[3:], 10, send(3))


def test_a_refusal_names_the_prefix_the_limit_and_when_to_return():
    cluster = limited(b"t/*/", writes=1)
    pipe = cluster.client(0)
    assert outcome(pipe, put(b"t/1/a")) == outcome(pipe, put(b"t/1/b")) == "ok"
    _, _, code, message, details = pipe.ask(*put(b"t/1/c"))
    assert (code, message) == ("throttled", "t/1/ is limited to 1 writes a second: nothing was done")
    assert (details["prefix"], details["limit"], details["amount"]) == ("t/1/", "writes", 1)
    assert pipe.ask(Op.GET, b"t/1/c", {"r": 3})[2:4] == [[], None]
    run_ms(cluster, details["retry_after_ms"])
    assert outcome(pipe, put(b"t/1/c")) == "ok"


def test_for_each_measure_the_most_specific_limit_applies():
    cluster = Cluster(3)
    limits = {b"t/": Limit(writes=1), b"t/*/": Limit(writes=1000), b"t/1/": Limit(reads=1), b"t/2/": Limit(writes=1)}
    change_limits(cluster, limits | {b"r/": Limit(read_only=True), b"r/1/": Limit(writes=1000)})
    pipe = cluster.client(0)
    passed = {
        key: [outcome(pipe, put(key)) for _ in range(4)].count("ok") for key in (b"t/1/k", b"t/2/k", b"t/k", b"t")
    }
    assert passed == {b"t/1/k": 4, b"t/2/k": 2, b"t/k": 2, b"t": 4}
    assert outcome(pipe, put(b"r/1/k")) == "limited"


def test_a_limit_covers_every_kind_of_key():
    cluster = limited(b"t/", read_only=True)
    pipe = cluster.client(0)
    for prefix, expected in ((b"t/", "limited"), (b"u/", "ok")):
        keys = [prefix + b"k", item_key(prefix + b"k", b"item"), item_key(b"", prefix + b"item")]
        assert {outcome(pipe, request) for key in keys for request in (put(key), change(key, "set", b"v"))} == {
            expected
        }
        state = [prefix + b"applied", [[b"v", 0]], 0, 0, 0]
        assert outcome(pipe, [Op.APPLY, [None, 1 << 62, 2, now(cluster)], [state]]) == expected
    redis = RedisPipe(cluster.members[1])
    for database in (0, 5):
        ask(redis, f"SELECT {database}")
        assert "LIMITED t/ is read-only" in str(ask(redis, "SET t/k v"))
        assert ask(redis, "SET u/k v") == "OK"


@pytest.mark.parametrize(("pattern", "expected"), [(b"orders", "limited"), (b"ord", "limited"), (b"orders/", "ok")])
def test_a_table_is_selected_by_its_name(pattern, expected):
    pipe = limited(pattern, read_only=True).client(0)
    assert outcome(pipe, change(item_key(TABLE, b"row"), "set", b"v")) == expected


def test_deletes_expiries_and_the_renewal_of_a_lock_pass():
    cluster = Cluster(3)
    pipe = cluster.client(0)
    holder = new_id(bytes)
    version = pipe.ask(*change(b"t/lock", "set", holder, ttl=60_000))[2][0]
    outcome(pipe, put(b"t/k"))
    change_limits(cluster, {b"t/": Limit(read_only=True, writes=1, reads=1, bytes_per_second=1)})
    context = pipe.ask(Op.GET, b"t/k", None)[3]
    assert outcome(pipe, change(b"t/lock", "set", b"value", ttl=60_000, version=version)) == "limited"
    assert outcome(pipe, change(b"t/other", "set", holder, ttl=60_000, version=0)) == "limited"
    passing = [
        [Op.PUT, b"t/k", b"", context, write_id(), {"only": True, "touch": True, "ttl": 60_000}],
        put(b"t/k", None),
        change(b"t/lock", "set", holder, ttl=60_000, version=version),
        change(b"t/lock", "expire", ttl=60_000),
        *[change(b"t/lock", "get", repeat=True)] * 3,
        change(b"t/lock", "delete"),
        [Op.PUT, b"t/marker", b"v", None, Metering.EXEMPT.write_id(bytes), None],
    ]
    assert [outcome(pipe, request) for request in passing] == ["ok"] * len(passing)


@pytest.mark.parametrize("limit", [Limit(writes=1), Limit(read_only=True)])
@pytest.mark.parametrize("begin", [lambda: put(b"t/k"), lambda: change(b"t/k", "add", 1)])
def test_the_retry_of_an_applied_write_is_not_refused(limit, begin):
    cluster = Cluster(3)
    pipe = cluster.client(0)
    request = begin()
    request[-1]["time"] = now(cluster)
    assert outcome(pipe, request) == "ok"
    change_limits(cluster, {b"t/": limit})
    assert [outcome(pipe, put(b"t/other")) for _ in range(3)][-1] in ("throttled", "limited")
    request[-1]["repeat"] = True
    assert outcome(pipe, request) == "ok"


def test_a_retry_does_not_get_a_new_write_past_read_only():
    cluster = limited(b"t/", read_only=True)
    run_ms(cluster, 3_000)
    assert outcome(cluster.client(0), put(b"t/k", repeat=True, time=now(cluster))) == "limited"


def test_a_put_that_is_sent_again_for_its_timestamp_counts_once():
    cluster = limited(b"t/", writes=1)
    pipe = cluster.client(cluster.members.index(holders(cluster, b"t/k")[0]))
    run_ms(cluster, 100)
    earlier = now(cluster) - (50 << 16)
    assert outcome(pipe, put(b"t/k")) == "ok"
    request = put(b"t/k", time=earlier)
    _, _, code, _, details = pipe.ask(*request)
    assert (code, outcome(pipe, put(b"t/other"))) == ("late", "throttled")
    request[-1] |= details
    assert outcome(pipe, request) == "ok"


def test_a_redis_command_with_several_keys_passes_whole_or_not_at_all():
    cluster = Cluster(3)
    redis = RedisPipe(cluster.members[0], all_atomic=True)
    ask(redis, "MSET t/old v t/older v")
    change_limits(cluster, {b"t/": Limit(read_only=True), b"u/": Limit(writes=1)})
    assert "LIMITED" in str(ask(redis, "MSET a v t/k v b v"))
    assert [ask(redis, line) for line in ("MULTI", "SET a v", "RPUSH t/k v")] == ["OK", "QUEUED", "QUEUED"]
    assert "LIMITED" in str(ask(redis, "EXEC"))
    assert ask(redis, "EXISTS a b t/k") == 0
    assert ask(redis, "MSET u/1 v u/2 v u/3 v u/4 v") == "OK"
    assert "THROTTLED" in str(ask(redis, "SET u/5 v"))
    assert [ask(redis, line) for line in ("EXPIRE t/old 60", "DEL t/old u/1", "FLUSHDB")] == [1, 2, "OK"]
    assert ask(redis, "EXISTS t/older u/2") == 0


@pytest.mark.parametrize(
    "request_", [[Op.SCAN, {"prefix": b"t/"}], [Op.PAGE, b"t/", None, None, True, None], [Op.RANGE, b"t/items", None]]
)
def test_scans_and_ranges_count_their_records(request_):
    cluster = Cluster(3)
    pipe = cluster.client(0)
    for number in range(60):
        post(pipe, put(item_key(b"t/items", b"%d" % number) if request_[0] == Op.RANGE else b"other/%d" % number))
    run_ms(cluster, 100)
    change_limits(cluster, {b"t/": Limit(reads=100)})
    outcomes = [outcome(pipe, request_) for _ in range(5)]
    assert outcomes[0] == "ok"
    assert outcomes[-1] == "throttled"
    assert outcome(pipe, [Op.SCAN, None]) == "ok"
    if request_[0] != Op.RANGE:
        assert outcome(pipe, [Op.GET, b"t/k", None]) == "ok"


def test_a_limit_survives_a_restart_of_all_reaches_a_node_that_was_down_and_expires():
    cluster = Cluster(3)
    cluster.kill(cluster.members[2])
    limit = Limit(read_only=True, expires_ms=(now(cluster) >> 16) + 30_000)
    assert list(change_limits(cluster, {b"t/": limit})[2]["lacking"]) == ["n2"]
    for member in cluster.members[:2]:
        cluster.crash(member)
    for member in cluster.members:
        cluster.restart(member)
    cluster.settle()
    run_ms(cluster, 2_000)
    assert {outcome(cluster.client(number), put(b"t/k")) for number in range(3)} == {"limited"}
    run_ms(cluster, 30_000)
    assert {outcome(cluster.client(number), put(b"t/k")) for number in range(3)} == {"ok"}
    assert all(member.node.coordinator.gate is None for member in cluster.members)
    assert cluster.client(0).ask(Op.LIMITS, False)[2]["expired"] == [b"t/"]


@pytest.mark.parametrize(
    ("pattern", "limit", "cause"),
    [
        (b"", Limit(reads=1), "1 to 256 bytes"),
        (b"t" * 257, Limit(reads=1), "1 to 256 bytes"),
        (b"t/*", Limit(reads=1), "one *"),
        (b"*/*/", Limit(reads=1), "one *"),
        (b"t\0", Limit(reads=1), "zero byte"),
        (b"t/", Limit(expires_ms=1), "at least one"),
        (b"t/", Limit(writes=10**9 + 1), "writes must be"),
    ],
)
def test_a_bad_limit_is_refused_and_changes_nothing(pattern, limit, cause):
    cluster = Cluster(1, replicas=1, r=1, w=1)
    _, _, code, message, _ = change_limits(cluster, {b"good/": Limit(reads=1), pattern: limit})
    assert code == "bad-request"
    assert cause in message
    assert cluster.members[0].node.coordinator.gate is None


def test_the_number_of_limits_is_bounded():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    change_limits(cluster, {b"t/%d/" % number: Limit(read_only=True) for number in range(SETTINGS_MAX_COUNT)})
    assert change_limits(cluster, {b"more/": Limit(read_only=True)})[2] == "too-large"
    pipe = cluster.client(0)
    assert [outcome(pipe, put(key)) for key in (b"t/1023/k", b"t/1024/k", b"more/k")] == ["limited", "ok", "ok"]


def test_idle_tenants_are_forgotten():
    cluster = limited(b"t/*/", writes=100)
    pipe = cluster.client(0)
    for number in range(50):
        post(pipe, put(b"t/%d/k" % number))
    rule = cluster.members[0].node.runner.component(Enforcement).gate.rules[b"t/*/"]
    assert len(rule.recent()) == 50
    run_ms(cluster, 3_000)
    assert rule.recent() == {}


def fill(pipe, tenant, keys):
    for number in range(keys):
        assert outcome(pipe, put(b"t/%b/%d" % (tenant, number), bytes(1000))) == "ok"


def full(cluster):
    [row] = cluster.client(0).ask(Op.LIMITS, True)[2]["limits"]
    return row["full"]


def test_a_tenant_that_stores_too_much_is_refused_until_it_deletes():
    cluster = Cluster(4, partitions=64)
    change_limits(cluster, {b"t/*/": Limit(stored=10_000)})
    pipe = cluster.client(0)
    run_ms(cluster, 2_000)
    # Any sample that has one of these keys estimates more than the bound.
    assert outcome(pipe, put(b"t/near/k", bytes(9_900))) == "ok"
    fill(pipe, b"over", 11)
    run_ms(cluster, 10_000)
    assert full(cluster) == [b"t/over/"]
    for number in range(4):
        refusal = cluster.client(number).ask(*put(b"t/over/k"))
        assert (refusal[2], refusal[4]["limit"]) == ("limited", "stored")
    assert outcome(pipe, put(b"t/near/j")) == "ok"
    assert {outcome(pipe, put(b"t/over/%d" % number, None)) for number in range(3)} == {"ok"}
    run_ms(cluster, 10_000)
    assert outcome(pipe, put(b"t/over/k")) == "ok"


def test_stored_bytes_are_counted_while_any_node_is_down_and_a_higher_bound_acts_at_once():
    cluster = Cluster(3)
    leader = min(cluster.members, key=lambda member: member.node.cluster.own.id)
    number = (cluster.members.index(leader) + 1) % 3
    pipe = cluster.client(number)
    fill(pipe, b"over", 3)
    cluster.kill(leader)
    change_limits(cluster, {b"t/*/": Limit(stored=2_000)}, number)
    run_ms(cluster, 5_000)
    assert outcome(pipe, put(b"t/over/k")) == "limited"
    cluster.restart(leader)
    cluster.settle()
    change_limits(cluster, {b"t/*/": Limit(stored=20_000)}, number)
    assert outcome(pipe, put(b"t/over/k")) == "ok"


def test_the_list_has_the_use_of_the_busiest_tenant_at_all_nodes():
    cluster = limited(b"t/*/", writes=1000)
    pipes = [cluster.client(number) for number in range(3)]
    keys = [b"t/busy/k", b"t/busy/j", b"t/calm/k"]
    offer(cluster, pipes, 30, lambda step: [post(pipe, put(key)) for pipe, key in zip(pipes, keys, strict=True)])
    listed = pipes[2].ask(Op.LIMITS, True)[2]
    [row] = listed["limits"]
    assert 18 <= row["use"]["writes"] <= 22
    assert [totals["writes"] for totals in row["totals"].values()] == [30, 30, 30]
    cluster.kill(cluster.members[0])
    assert pipes[2].ask(Op.LIMITS, True)[2]["unreached"] == ["n0"]


def test_a_prefix_token_sees_only_its_own_limits_and_changes_none():
    tokens = Issued(trusted=True, own=made(Level.WRITE, prefix=b"t/1/"))
    cluster = Cluster(3, keys=tokens)
    change_limits(cluster, {b"t/1/": Limit(reads=5), b"t/2/": Limit(reads=5)})
    pipe = Pipe(cluster.members[0])
    pipe.connection.caller = NOBODY
    pipe.hello(token="own")
    assert [row["pattern"] for row in pipe.ask(Op.LIMITS, True)[2]["limits"]] == [b"t/1/"]
    assert pipe.ask(Op.SETTINGS, LIMITS_SECTION, [[b"t/1/", None]])[2] == "forbidden"
