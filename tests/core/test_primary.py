"""Atomic keys vote in the primary region, which never waits for another, and can be closed and lost."""

from itertools import product

from dynafast.core.health.region_lag import RegionLag
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.core.harness import MS
from tests.core.primary import client_of, copy_at, grown, increment, open_region, rest, running, voters_of
from tests.core.stories import damage, held, pause, put, resume, run_ms


def names(members):
    return {member.name for member in members}


def without_anti_entropy(monkeypatch):
    monkeypatch.setattr(AntiEntropy, "_compare", lambda _self, _pair: None)


def lag_s(member, region):
    return member.node.runner.component(RegionLag).metrics()["regions"][region]["lag_seconds"]


def took_ms(cluster, call):
    before_ns = cluster.now_ns
    call()
    return (cluster.now_ns - before_ns) // MS


def test_a_change_waits_for_no_other_region_and_is_pushed_there(monkeypatch):
    cluster, eu, us = grown()
    without_anti_entropy(monkeypatch)
    for near, far in product(eu, us):
        cluster.delays[near.name, far.name] = cluster.delays[far.name, near.name] = 50 * MS
    run_ms(cluster, 3_000)
    assert took_ms(cluster, lambda: increment(eu[1])) < 50
    assert 100 <= took_ms(cluster, lambda: increment(us[1], b"other")) < 150
    run_ms(cluster, 100)
    assert {(copy_at(member), copy_at(member, b"other")) for member in cluster.members} == {(b"1", b"1")}


def test_replicas_without_a_vote_make_no_majority():
    cluster, eu, us = grown()
    for member in eu[1:]:
        cluster.crash(member)
    assert {increment(eu[0]), increment(us[0])} == {"unavailable"}
    assert client_of(us[0]).ask(Op.CHANGE, b"key", "get", None, None, {})[2] == "unavailable"
    assert client_of(us[0]).ask(Op.RANGE, b"key", {"atomic": True})[2] == "unavailable"
    assert client_of(us[0]).ask(Op.SCAN, {"atomic": True})[2] == "unavailable"
    put(client_of(us[0]), b"ordinary", b"v")


def test_the_lag_covers_a_push_that_was_refused(monkeypatch):
    cluster, eu, us = grown()
    run_ms(cluster, 20_000)
    assert lag_s(us[0], 1) < 3
    without_anti_entropy(monkeypatch)
    run_ms(cluster, 100)
    us[0].node.coordinator.starting = True
    assert increment(eu[0]) == 1
    us[0].node.coordinator.starting = False
    run_ms(cluster, 10_000)
    assert copy_at(us[0]) is None
    assert lag_s(us[0], 1) >= 10
    monkeypatch.undo()
    cluster.run_until(lambda: lag_s(us[0], 1) < 3, limit_ms=60_000)
    assert copy_at(us[0]) == b"1"


def test_a_primary_that_is_cut_off_restarts_repairs_itself_and_replaces_a_machine():
    cluster, eu, us = grown()
    assert increment(eu[0]) == 1
    for member in us:
        pause(cluster, member)
    for member in eu:
        cluster.crash(member)
        cluster.restart(member)
    cluster.run_until(lambda: all(member.node.cluster.clock.verified and member.node.serves for member in eu))
    assert increment(eu[1]) == 2
    assert client_of(eu[1]).ask(Op.SCAN, {"atomic": True})[0] == Op.OK

    put(client_of(eu[0]), b"ordinary", b"v", w=3)
    damage(eu[0], b"ordinary")
    client_of(eu[0]).ask(Op.GET, b"ordinary", {"r": 3})
    cluster.run_until(lambda: not eu[0].node.cluster.replica.corrupt_keys)
    assert held(eu[0], b"ordinary") == held(eu[1], b"ordinary")

    cluster.crash(eu[2])
    run_ms(cluster, 4_000)
    assert client_of(eu[0]).ask(Op.REMOVE, eu[2].name, True)[0] == Op.OK
    heir = cluster.add("heir")
    cluster.run_until(lambda: heir.node.serves and all(heir.node.cluster.voters.own), limit_ms=30_000)
    cluster.crash(eu[0])
    assert increment(heir) == 3
    for member in us:
        resume(cluster, member)
    cluster.run_until(lambda: {copy_at(member) for member in running(cluster)} == {b"3"}, limit_ms=120_000)


def test_a_closed_primary_loses_nothing_and_takes_its_seats_back_only_with_three_hosts():
    cluster, eu, us = grown()
    for number, member in enumerate(eu, 1):
        assert increment(us[0]) == number
        assert client_of(member).ask(Op.LEAVE, member.name)[0] == Op.OK
        cluster.run_until(lambda member=member: member.node.ended == "left", limit_ms=60_000)
        rest(cluster)
        assert voters_of(us[0]) == names(eu[number:] or us)
    assert increment(us[1]) == 4
    reopened = open_region(cluster, "eu", 2)
    assert voters_of(us[0]) == names(us)
    assert increment(reopened[0]) == 5
    reopened.append(cluster.add("third", zone="eu"))
    rest(cluster)
    assert voters_of(us[0]) == names(reopened)
    assert increment(us[2]) == 6


def test_the_removal_of_the_last_voter_needs_its_own_confirmation():
    cluster, eu, us = grown()
    assert increment(eu[0]) == 1
    run_ms(cluster, 50)
    for member in eu:
        cluster.crash(member)
    run_ms(cluster, 4_000)
    operator = client_of(us[0])
    for member in eu[:2]:
        assert operator.ask(Op.REMOVE, member.name, True)[0] == Op.OK
    assert operator.ask(Op.REMOVE, eu[2].name, True)[2] == "would-fail-over"
    assert increment(us[0]) == "unavailable"
    assert operator.ask(Op.FAILOVER, eu[2].name)[0] == Op.OK
    refusal = operator.ask(Op.CHANGE, b"key", "get", None, None, {"timeout": 1})
    assert "a failover or a change of members is not finished" in refusal[3]
    rest(cluster)
    assert voters_of(us[0]) == names(us)
    assert us[0].node.cluster.membership.losses
    assert increment(us[1]) == 2


def test_expired_atomic_values_leave_the_other_region_while_a_member_is_down(monkeypatch):
    cluster, eu, us = grown()
    without_anti_entropy(monkeypatch)
    assert client_of(eu[0]).ask(Op.CHANGE, b"key", "set", b"v", bytes(15) + b"1", {"ttl": 1000})[0] == Op.OK
    run_ms(cluster, 50)
    assert held(us[0], ATOMIC_PREFIX + b"key") is not None
    cluster.crash(us[2])
    cluster.run_until(lambda: {copy_at(member) for member in running(cluster)} == {None}, limit_ms=60_000)
