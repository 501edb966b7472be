"""Replicas that differ become alike, and those that are alike send nothing."""

import random

import pytest

from dynafast.core.repair.anti_entropy import AntiEntropy, Pair
from dynafast.protocol import Op, messages
from dynafast.sim.registry import injected
from tests.core.harness import Cluster, Member
from tests.core.stories import alike, contents, count_calls, held, holders, keys_of, okey, put, record, run_ms

REPAIR = (Op.ROOTS, Op.TREE, Op.KEYS, Op.READ, Op.MERGE)


def scatter(cluster: Cluster, rng: random.Random, count: int, *, deleted: float = 0.1) -> None:
    """Write records to some replicas behind the back of the others."""
    for number in range(1, count + 1):
        key = b"k%d" % rng.randrange(count)
        value = None if rng.random() < deleted else b"v%d" % number
        where = holders(cluster, key)
        for member in rng.sample(where, rng.randint(1, len(where) - 1)):
            member.node.cluster.replica.merge(okey(key), record(number, value))


def converge(cluster: Cluster) -> None:
    """Run until the replicas are alike. Comparing them after every step would take most of the time."""
    deadline_ns = cluster.now_ns + 30_000_000_000
    while not alike(cluster):
        assert cluster.now_ns < deadline_ns, "the replicas still differ"
        run_ms(cluster, 500)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.slow
def test_replicas_that_differ_anyhow_become_byte_identical(seed: int) -> None:
    cluster = Cluster(5, partitions=16, seed=seed)
    scatter(cluster, random.Random(seed), 300)
    assert not alike(cluster)
    converge(cluster)


def test_a_tombstone_reaches_replicas_that_have_the_value_at_once_and_the_others_after_a_while() -> None:
    cluster = Cluster(3, seed=2)  # a seed by which the third neither gets the value first, nor fetches the tombstone
    key = b"key"
    first, second, third = holders(cluster, key)
    value = record(1)
    dead = value.put(actor=2, counter=1, time=2, write_id=b"2" * 16, value=None, context=[(1, 1, 1)])
    second.node.cluster.replica.merge(okey(key), value)
    first.node.cluster.replica.merge(okey(key), dead)
    cluster.run_until(lambda: held(second, key) == dead.digest(), limit_ms=4_000)
    assert held(third, key) is None, "it may have been collected there just now"
    cluster.run_until(lambda: held(third, key) == dead.digest(), limit_ms=15_000)


@pytest.mark.slow
def test_nothing_is_sent_once_all_is_found_equal_and_nothing_changes() -> None:
    cluster = Cluster(5)
    scatter(cluster, random.Random(1), 100)
    converge(cluster)
    run_ms(cluster, 150_000)  # until the checkpoint that follows the tombstones
    counted = count_calls(cluster)
    run_ms(cluster, 60_000)
    assert {op: counted[op] for op in REPAIR if counted[op]} == {}


def test_a_large_leaf_is_repaired_by_listing_only_the_pieces_that_differ(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    keys = [bytes(8) + b"%04d" % number for number in range(2500)]  # all at one position
    first, second, third = (member.node.cluster.replica for member in cluster.members)
    for replica, lacks in ((first, {0, 1500}), (second, {2498, 2499}), (third, set())):
        for number, key in enumerate(keys):
            if number not in lacks:
                replica.merge(key, record(1))
    third.merge(keys[700], record(2))
    listed: list[int] = []

    def counted(request: messages.Keys, result: object) -> messages.KeysResponse:
        response = messages.Request.decode_response(request, result)
        listed.append(len(response[1]))
        return response

    monkeypatch.setattr(messages.Keys, "decode_response", counted)
    cluster.run_until(lambda: first.trees.root(0) == second.trees.root(0) == third.trees.root(0), limit_ms=30_000)
    assert alike(cluster)
    assert len(contents(cluster.members[0])[0]) == len(keys)
    assert sum(listed) < 1000


@pytest.mark.slow
def test_only_roots_travel_while_replicas_are_alike_and_written_to() -> None:
    cluster = Cluster(3)
    client = cluster.client(0)
    put(client, b"k", b"0", w=3)
    run_ms(cluster, 60_000)
    counted = count_calls(cluster)
    for number in range(60):
        put(client, b"k%d" % number, b"v", w=3)
        run_ms(cluster, 1_000)
    assert counted[Op.ROOTS] <= 30
    assert counted[Op.READ] == counted[Op.MERGE] == 0


def test_a_node_that_was_cut_off_is_compared_as_soon_as_it_is_back() -> None:
    cluster = Cluster(3)
    run_ms(cluster, 60_000)
    away = cluster.members[2]
    cluster.kill(away)
    key = keys_of(cluster, away)[0]
    holders(cluster, key)[0].node.cluster.replica.merge(okey(key), record(1))
    cluster.restart(away)
    cluster.run_until(lambda: held(away, key) is not None, limit_ms=8_000)


def test_a_tree_that_is_being_built_is_compared_with_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    scatter(cluster, random.Random(2), 50)
    converge(cluster)
    monkeypatch.setattr("dynafast.core.node.BUILD_COUNT", 0)
    for member in cluster.members:
        for partition in contents(member):
            member.node.cluster.replica.trees.rebuild(partition)
    counted = count_calls(cluster)
    run_ms(cluster, 20_000)
    assert counted[Op.TREE] == counted[Op.KEYS] == counted[Op.READ] == counted[Op.MERGE] == 0


@injected(["skip-repair"])
def test_differ_names_the_partitions_until_they_are_alike() -> None:
    cluster = Cluster(3)
    key = b"key"
    holders(cluster, key)[0].node.cluster.replica.merge(okey(key), record(1))
    run_ms(cluster, 10_000)
    assert not alike(cluster), "the rule repairs nothing"


def test_one_of_two_does_the_work_for_both() -> None:
    cluster = Cluster(3)
    run_ms(cluster, 1_000)
    pairs = [(member.name, pair.peer.name) for member in cluster.members for pair in working(member)]
    assert len(pairs) == len({frozenset(pair) for pair in pairs}) == 3


def working(member: Member) -> list[Pair]:
    return list(member.node.runner.component(AntiEntropy)._pairs.values())


def test_replicas_in_different_rounds_become_alike_too() -> None:
    cluster = Cluster(3)
    for number, member in enumerate(cluster.members):
        member.node.cluster.replica.raise_epoch(3 * number)
    scatter(cluster, random.Random(3), 50)
    converge(cluster)
