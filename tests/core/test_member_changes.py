"""Members leave, are removed, are replaced and change their weight, under writes; nothing is lost."""

from collections import Counter
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from dynafast.core.cluster import state
from dynafast.core.cluster.entries import started_again
from dynafast.core.cluster.identity import load_entries
from dynafast.core.cluster.seats import Seat, pack
from dynafast.core.membership.incarnations import Incarnations
from dynafast.core.membership.join import inherit
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.transfer.claim import consenters
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.core.transfer.seating import Seating
from dynafast.protocol import Op, Status
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster, Member, Pipe
from tests.core.load import (
    Load,
    at_rest,
    check_nothing_left_over,
    check_nothing_lost,
    check_one_owner,
    present,
)
from tests.core.members import ask, filled
from tests.core.stories import pause, resume, run_ms


def all_answered(pipes: list[Pipe]) -> bool:
    return all(pipe.received for pipe in pipes)


def hosts(cluster: Cluster) -> int:
    """How many hosts stay, by the view of the first member that is there."""
    members = present(cluster)[0].node.cluster.members()
    return len({entry.host for entry in members if entry.status is not Status.LEAVING})


def nothing_moves(cluster: Cluster) -> bool:
    """Whether all are up and no seat is on its way. With fewer hosts than seats some may be served by no target."""
    nodes = [member.node for member in present(cluster)]
    if any(node.runner.component(TransferReceiver).metrics()["moving"] for node in nodes):
        return False
    still = not any(node.cluster.given or node.cluster.seats.moving for node in nodes)
    return still and all(node.cluster.own.status is Status.UP for node in nodes)


# ---- leave


@pytest.mark.parametrize("asked", [0, 3])
@pytest.mark.slow
def test_a_node_leaves_and_ends_when_it_has_handed_over(asked: int) -> None:
    cluster, load = filled(4)
    leaver = cluster.members[3]
    assert ask(cluster, asked, Op.LEAVE, "n3")[0] == Op.OK
    assert ask(cluster, asked, Op.LEAVE, "n3")[0] == Op.OK, "an accepted change may be asked for again"
    others = cluster.members[:3]
    load.run(lambda: leaver.node.ended == "left" and at_rest(cluster), members=others)
    assert not load.failed
    check_one_owner(cluster)
    check_nothing_lost(cluster, load)
    check_nothing_left_over(cluster)
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    assert not leaver.node.cluster.own_seats()


@pytest.mark.slow
def test_a_leave_goes_on_after_a_crash_of_the_leaver() -> None:
    cluster, load = filled(4)
    leaver = cluster.members[3]
    assert ask(cluster, 3, Op.LEAVE, "n3")[0] == Op.OK
    for _ in range(20):
        cluster.step()
    cluster.crash(leaver)
    cluster.restart(leaver)
    load.run(lambda: leaver.node.ended == "left" and at_rest(cluster), members=cluster.members[:3])
    check_nothing_lost(cluster, load, copies=2)


@pytest.mark.parametrize(
    ("count", "name", "code"), [(3, "n2", "too-few-hosts"), (2, "n1", "too-few-hosts"), (4, "n9", "unknown-node")]
)
def test_a_leave_is_refused_with_the_reason(count: int, name: str, code: str) -> None:
    assert ask(Cluster(count), 0, Op.LEAVE, name)[2] == code


def test_a_leave_of_a_node_that_cannot_be_reached_is_refused() -> None:
    cluster = Cluster(5)
    cluster.kill(cluster.members[4])
    assert ask(cluster, 0, Op.LEAVE, "n4")[2] == "unreachable"


def test_a_node_leaves_though_its_entry_has_a_seat_that_another_node_has_claimed() -> None:
    """The claim counts, so nobody would ever take that seat from the leaving node. Seed 103951 ended like this."""
    cluster, _ = filled(4, keys=0)
    leaver = cluster.members[3]
    known = leaver.node.cluster
    partition = next(p for p in range(known.facts.partitions) if not known.seats.serves(known.own.id, p))
    k = known.seats.owners[partition][0].k
    known.change_own(Batch(), taken=[Seat(partition, 0, k - 1)])
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    cluster.run_until(lambda: leaver.node.ended == "left", limit_ms=60_000)


@pytest.mark.parametrize(("op", "fields"), [(Op.LEAVE, ()), (Op.WEIGHT, (7,))])
def test_a_change_of_a_paused_node_is_refused_and_does_not_happen_when_it_goes_on(
    op: Op, fields: tuple[int, ...]
) -> None:
    cluster = Cluster(4)
    paused = cluster.members[3]
    pause(cluster, paused)
    assert ask(cluster, 0, op, "n3", *fields)[2] == "unreachable"
    resume(cluster, paused)
    run_ms(cluster, 10_000)
    assert (paused.node.cluster.own.status, paused.node.cluster.own.weight) == (Status.UP, 1)


@pytest.mark.parametrize(("op", "fields"), [(Op.LEAVE, ()), (Op.WEIGHT, (7,))])
def test_a_change_that_was_begun_and_not_answered_is_uncertain(op: Op, fields: tuple[int, ...]) -> None:
    cluster = Cluster(4)
    slow = cluster.members[3]
    slow.syncing = False
    assert ask(cluster, 0, op, "n3", *fields)[2] == "uncertain"
    slow.syncing = True
    cluster.run_until(lambda: (slow.node.cluster.own.status, slow.node.cluster.own.weight) != (Status.UP, 1))


def test_a_leave_that_two_ask_for_is_not_refused_to_one_of_them() -> None:
    """The second finds its permit given back by the time the first has been accepted, or the other way round."""
    for turn in range(4):
        cluster = Cluster(4)
        first, second = cluster.client(0), cluster.client(1)
        first.send([Op.LEAVE, 1, "n3"])
        for _ in range(turn):
            cluster.step()
        second.send([Op.LEAVE, 1, "n3"])
        cluster.run_until(partial(all_answered, [first, second]), limit_ms=5_000)
        assert [first.answers()[0][0], second.answers()[0][0]] == [Op.OK, Op.OK]


def test_a_leaver_hands_on_what_it_keeps_for_a_node_that_is_away() -> None:
    cluster, load = filled(5)
    leaver, away = cluster.members[3], cluster.members[4]
    cluster.kill(away)
    cluster.step()
    for _ in range(100):
        load.put(leaver)
        cluster.step()
    assert leaver.node.cluster.replica.hints.pending
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    cluster.run_until(lambda: not leaver.node.cluster.replica.hints.pending, limit_ms=60_000)
    kept = Counter(id for member in present(cluster) for id in member.node.cluster.replica.hints.pending)
    assert away.node.cluster.own.id in kept
    assert leaver.node.ended is None, "some seats can only go to the node that is away"
    cluster.restart(away)
    cluster.run_until(lambda: leaver.node.ended == "left" and at_rest(cluster), limit_ms=60_000)
    check_nothing_lost(cluster, load, copies=2)


# ---- weight


def test_a_weight_is_changed_while_running() -> None:
    cluster, load = filled(5)
    assert ask(cluster, 0, Op.WEIGHT, "n3", 3)[0] == Op.OK
    load.run(lambda: at_rest(cluster))
    assert not load.failed
    counts = {member.name: len(member.node.cluster.own_seats()) for member in cluster.members}
    assert counts["n3"] == 16
    assert cluster.members[1].node.cluster.membership.entries[cluster.members[3].node.cluster.own.id].weight == 3
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


@pytest.mark.parametrize("fields", [("n1", 0), ("n1", True), ("n1", 10_001), ("", 1), (7, 1)])
def test_a_bad_weight_is_refused(fields: tuple[Any, ...]) -> None:
    assert ask(Cluster(3), 0, Op.WEIGHT, *fields)[2] == "bad-request"


# ---- remove


def kill(cluster: Cluster, member: Member) -> None:
    cluster.kill(member)
    for _ in range(10):
        cluster.step()


def test_a_dead_node_is_removed_and_its_seats_are_claimed() -> None:
    cluster, load = filled(5)
    dead = cluster.members[4]
    kill(cluster, dead)
    answer = ask(cluster, 0, Op.REMOVE, "n4", False)
    assert answer[0] == Op.OK
    assert answer[2] == {"lost": []}
    for _ in range(50):
        cluster.step()
    assert ask(cluster, 1, Op.REMOVE, "n4", False)[0] == Op.OK, "an accepted change may be asked for again"
    load.run(lambda: at_rest(cluster), members=cluster.members[:4])
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


@pytest.mark.parametrize("hosts", [1, 2])
@pytest.mark.slow
def test_of_several_nodes_on_one_host_one_may_leave_however_few_hosts_there_are(hosts: int) -> None:
    cluster = Cluster(hosts)
    load = Load(cluster)
    load.fill(200)
    leaver = cluster.add("worker", host="n0")
    cluster.add("another", host="n0")
    load.run(lambda: nothing_moves(cluster))
    assert leaver.node.cluster.own_seats()
    assert ask(cluster, 0, Op.LEAVE, "worker")[0] == Op.OK
    stayed = [member for member in cluster.members if member is not leaver]
    load.run(lambda: leaver.node.ended == "left", members=stayed)
    kill(cluster, leaver)
    load.run(lambda: nothing_moves(cluster), members=stayed)
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=hosts)
    check_nothing_left_over(cluster)
    if hosts > 1:
        assert ask(cluster, 0, Op.LEAVE, "n1")[2] == "too-few-hosts"


@pytest.mark.parametrize("accept_loss", [False, True])
def test_of_several_nodes_on_one_host_a_dead_one_may_be_removed(accept_loss: bool) -> None:
    cluster = Cluster(2)
    dead = cluster.add("worker", host="n0")
    cluster.settle()
    kill(cluster, dead)
    assert ask(cluster, 1, Op.REMOVE, "worker", accept_loss)[0] == Op.OK


def test_a_claim_is_not_taken_back_while_others_have_not_heard_of_the_seat(monkeypatch: pytest.MonkeyPatch) -> None:
    """Were the claimant to die as soon as it has written that the seat is its own, another could claim it too."""
    cluster, _ = filled(5)
    released: list[Seat | None] = []
    monkeypatch.setattr(Seating, "withdraw", lambda _seating, transfer: released.append(transfer.claimed))
    kill(cluster, cluster.members[4])
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[0] == Op.OK
    cluster.run_until(lambda: at_rest(cluster))
    assert not any(released)


def test_a_dead_node_is_removed_by_its_id() -> None:
    """Two members can have one name, if a seed has forgotten whom it let in for whom."""
    cluster, _ = filled(5)
    dead = cluster.members[4]
    id = dead.node.cluster.own.id
    kill(cluster, dead)
    assert ask(cluster, 0, Op.REMOVE, id.hex(), False)[0] == Op.OK
    assert not cluster.members[0].node.cluster.membership.entries[id].member
    assert ask(cluster, 0, Op.REMOVE, id.hex(), False)[0] == Op.OK, "an accepted change may be asked for again"
    assert ask(cluster, 0, Op.REMOVE, bytes(8).hex(), False)[2] == "unknown-node"


def knows_removed(member: Member, name: str) -> bool:
    """Whether a member's folder remembers that a node was removed."""
    return any(entry.name == name and not entry.member for entry in load_entries(member.store))


def test_a_removal_is_answered_once_most_of_the_others_have_it_on_disk() -> None:
    cluster, _ = filled(5)
    kill(cluster, cluster.members[4])
    asked, *others = cluster.members[:4]
    asked.syncing = False  # until all have given their permits
    pipe = cluster.client(0)
    pipe.send([Op.REMOVE, 1, "n4", False])
    cluster.run_until(lambda: knows_removed(asked, "n4"))
    for other in others:
        other.syncing = False
    asked.syncing = True
    cluster.run_until(lambda: bool(pipe.received), limit_ms=5_000)
    assert pipe.answers()[0][2] == "uncertain"
    for other in others:
        other.syncing = True
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[0] == Op.OK
    for other in others:
        other.store.crash()
        assert knows_removed(other, "n4")


def test_a_removed_node_that_comes_back_ends_itself() -> None:
    cluster, _ = filled(5)
    dead = cluster.members[4]
    kill(cluster, dead)
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[0] == Op.OK
    cluster.run_until(lambda: at_rest(cluster))
    cluster.restart(dead)
    cluster.run_until(lambda: dead.node.ended == "removed")
    assert at_rest(cluster)


def test_a_node_that_was_removed_while_cut_off_counts_no_more() -> None:
    """It lives on the other side: what it answers from then on is not counted by anybody who agreed."""
    cluster, load = filled(5)
    cut = cluster.members[4]
    for other in cluster.members[:4]:
        cluster.hold(other, cut)
        cluster.hold(cut, other)
    cluster.run_until(lambda: all(len(member.node.cluster.linked_peers()) == 3 for member in cluster.members[:4]))
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[0] == Op.OK
    load.run(lambda: at_rest_but(cluster, cut), members=cluster.members[:4])
    for other in cluster.members[:4]:
        cluster.release(other, cut)
        cluster.release(cut, other)
    cluster.run_until(lambda: cut.node.ended == "removed")
    check_nothing_lost(cluster, load, copies=2)


def at_rest_but(cluster: Cluster, cut: Member) -> bool:
    cut.up = False
    rest = at_rest(cluster)
    cut.up = True
    return rest


@pytest.mark.parametrize("asked", [0, 4])
def test_a_node_that_answers_is_not_removed(asked: int) -> None:
    assert ask(Cluster(5), asked, Op.REMOVE, "n4", True)[2] == "alive"


def test_a_node_that_answers_another_member_is_not_removed() -> None:
    cluster = Cluster(5)
    cluster.hold(cluster.members[0], cluster.members[4])
    cluster.hold(cluster.members[4], cluster.members[0])
    cluster.run_until(lambda: len(cluster.members[0].node.cluster.linked_peers()) == 3)
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[2] == "alive"


def test_a_removal_below_the_number_of_replicas_is_refused() -> None:
    cluster = Cluster(3)
    kill(cluster, cluster.members[2])
    assert ask(cluster, 0, Op.REMOVE, "n2", False)[2] == "too-few-hosts"


def test_a_removal_that_would_lose_partitions_lists_them_and_needs_consent() -> None:
    """Three nodes of four are lost, one after another, before anybody took over: some partitions had no other."""
    cluster, _ = filled(4)
    for member in cluster.members[1:]:
        cluster.kill(member)
    for _ in range(10):
        cluster.step()
    assert ask(cluster, 0, Op.REMOVE, "n3", True)[0] == Op.OK
    assert ask(cluster, 0, Op.REMOVE, "n2", True)[0] == Op.OK
    node = cluster.members[0].node
    node.cluster.refresh_all()
    left = [p for p in range(16) if set(node.cluster.seats.holders(p)) == {cluster.members[1].node.cluster.own.id}]
    assert left
    refused = ask(cluster, 0, Op.REMOVE, "n1", False)
    assert refused[2] in ("would-lose", "too-few-hosts")
    accepted = ask(cluster, 0, Op.REMOVE, "n1", True)
    assert accepted[2] == {"lost": left}
    cluster.run_until(lambda: len(node.cluster.own_seats()) == 48)  # what no other target can take it takes too
    client = cluster.client(0)
    assert client.ask(Op.PUT, b"after", b"v", None, b"1" * 16, {})[0] == Op.WRITTEN
    assert client.ask(Op.GET, b"after", {})[2][0][4] == b"v"


def test_the_majority_must_agree_to_a_removal() -> None:
    cluster = Cluster(5)
    for member in cluster.members[2:]:
        cluster.kill(member)
    for _ in range(10):
        cluster.step()
    assert ask(cluster, 0, Op.REMOVE, "n4", False)[2] in ("unavailable", "too-few-hosts")
    assert hosts(cluster) == 5


# ---- several at once


def test_a_leave_and_a_removal_at_once_leave_no_fewer_hosts_than_replicas() -> None:
    """Four nodes of three replicas: one of the two changes is refused, whichever."""
    for turn in range(6):
        cluster = Cluster(4, seed=turn)
        kill(cluster, cluster.members[3])
        first, second = cluster.client(0), cluster.client(1)
        first.send([Op.LEAVE, 1, "n2"])
        for _ in range(turn):
            cluster.step()
        second.send([Op.REMOVE, 1, "n3", False])
        cluster.run_until(partial(all_answered, [first, second]), limit_ms=5_000)
        outcomes = [first.answers()[0][0], second.answers()[0][0]]
        assert outcomes.count(Op.OK) <= 1, outcomes
        run_ms(cluster, 1_500)
        assert hosts(cluster) >= 3


def test_two_leaves_at_once_leave_no_fewer_hosts_than_replicas() -> None:
    for turn in range(4):
        cluster = Cluster(4, seed=turn)
        pipes = [cluster.client(0), cluster.client(1)]
        pipes[0].send([Op.LEAVE, 1, "n2"])
        for _ in range(turn):
            cluster.step()
        pipes[1].send([Op.LEAVE, 1, "n3"])
        cluster.run_until(partial(all_answered, pipes), limit_ms=5_000)
        assert [pipe.answers()[0][0] for pipe in pipes].count(Op.OK) <= 1
        run_ms(cluster, 3_000)
        assert hosts(cluster) >= 3


def test_a_departure_that_is_cancelled_at_once_does_not_block_the_next_change() -> None:
    cluster, _ = filled(5)
    assert ask(cluster, 4, Op.LEAVE, "n4")[0] == Op.OK
    assert ask(cluster, 4, Op.STAY, "n4")[0] == Op.OK
    run_ms(cluster, 1000)
    assert ask(cluster, 3, Op.LEAVE, "n3")[0] == Op.OK


def test_a_permit_lapses_when_its_holder_dies() -> None:
    cluster = Cluster(5)
    one, two = cluster.members[0].node, cluster.members[1].node
    one.runner.component(MemberChanges)._grant(
        two.cluster.own.id, "leave", two.cluster.own.id
    )  # and then it never happens
    assert ask(cluster, 2, Op.LEAVE, "n2")[2] == "change-in-progress"
    run_ms(cluster, 10_500)
    assert ask(cluster, 2, Op.LEAVE, "n2")[0] == Op.OK


def test_join_and_leave_at_once() -> None:
    cluster, load = filled(4)
    cluster.add("new")
    for _ in range(5):
        cluster.step()
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    leaver = cluster.members[3]
    rest = [member for member in cluster.members if member is not leaver]
    load.run(lambda: leaver.node.ended == "left" and at_rest(cluster), members=rest)
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


# ---- replace


def knock(member: Member, **fields: Any) -> list[Any]:
    pipe = Pipe(member)
    pipe.hello(role="peer", node=b"newnode1", cluster=None, to=None, generation=1, name="new")
    return pipe.ask(Op.JOIN, {"node": b"newnode1", "name": "new", "hash": "xxh3-64", **fields}, wait_ms=5_000)


@pytest.mark.parametrize("count", [3, 5])
def test_a_wiped_node_replaces_its_old_self(count: int) -> None:
    cluster, load = filled(count)
    dead = cluster.members[-1]
    kill(cluster, dead)
    assert knock(cluster.members[0], name=dead.name)[2] == "name-taken"
    answer = knock(cluster.members[0], name=dead.name, replace=dead.name)
    assert answer[0] == Op.OK
    assert knock(cluster.members[0], name=dead.name, replace=dead.name)[0] == Op.OK, "it may ask again"
    cluster.add(dead.name, id=b"newnode1")
    live = [member for member in cluster.members if member.up]
    load.run(lambda: at_rest(cluster), members=live)
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


def test_a_seat_given_to_a_node_that_is_replaced_before_it_takes_it_comes_back() -> None:
    """Also where its giver serves another seat of the partition: else the heir waits for that seat for ever."""
    cluster, load = filled(2)
    first, second = cluster.members
    joiner = cluster.add("n2")
    cluster.run_until(lambda: bool(first.node.cluster.given or second.node.cluster.given))
    kill(cluster, joiner)
    assert first.node.cluster.given or second.node.cluster.given
    assert knock(first, name="n2", replace="n2")[0] == Op.OK
    heir = cluster.add("n2", id=b"newnode1")
    load.run(lambda: at_rest(cluster), members=[first, second, heir])
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)


def test_the_gift_of_a_removed_node_needs_the_consent_of_every_member() -> None:
    """Its receiver may have taken it unnoticed, and may have ceased to be a target since."""
    cluster = Cluster(5)
    view = cluster.members[0].node.cluster
    partition = next(p for p in range(view.facts.partitions) if not view.view.own[p])
    owner = view.seats.owners[partition][0]
    seat = Seat(partition, 0, owner.k)

    def asked_after_removal(seats: bytes) -> int:
        view.seats.update([replace(view.membership.entries[owner.node], status=Status.REMOVED, seats=seats)])
        view.seats.settle(partition)
        return len(consenters(view, seat))

    assert asked_after_removal(pack([seat])) == 3
    assert asked_after_removal(pack([], given=[seat])) == 4


def test_a_node_that_dies_soon_after_its_join_can_be_replaced_at_once() -> None:
    """Its name is kept for it for a while after it was admitted; but it has been heard of since."""
    cluster, _ = filled(3)
    seed = cluster.members[0]
    assert knock(seed, name="n9", node=b"newnode2")[0] == Op.OK
    assert knock(seed, name="n9")[2] == "name-taken"
    late = cluster.add("n9", id=b"newnode2")
    cluster.settle()
    kill(cluster, late)
    assert knock(seed, name="n9", replace="n9")[0] == Op.OK


def test_of_two_that_are_to_be_replaced_none_stays() -> None:
    """The seed that lets the heir in knows of the first alone; of the second, which had replaced it, it hears later."""
    cluster, _ = filled(4)
    seed, first = cluster.members[0], cluster.members[3]
    kill(cluster, first)
    assert knock(seed, name="n3", replace="n3")[0] == Op.OK
    second = cluster.add("n3", id=b"newnode2")
    cluster.run_until(lambda: b"newnode2" in seed.node.cluster.membership.entries)
    kill(cluster, second)
    cluster.add("n3", id=b"newnode1")
    live = [member for member in cluster.members if member.up]
    cluster.run_until(lambda: all(len(member.node.cluster.members()) == len(live) for member in live))
    assert [entry.id for entry in seed.node.cluster.members() if entry.name == "n3"] == [b"newnode1"]


def test_nobody_enters_for_a_node_that_only_one_who_is_away_may_know() -> None:
    """It would stay a member for ever: the seed alone remembers whom to remove, and may be removed itself."""
    cluster, _ = filled(3)
    away = cluster.members[2]
    kill(cluster, away)
    assert knock(cluster.members[0], name="n9", replace="n8")[2] == "unavailable"
    cluster.restart(away)
    cluster.settle()
    assert knock(cluster.members[0], name="n9", replace="n8")[0] == Op.OK


def test_a_node_that_answers_is_not_replaced() -> None:
    assert knock(Cluster(3).members[0], name="n2", replace="n2")[2] == "alive"


def with_dead_workers():
    cluster = Cluster(2)
    workers = [cluster.add(f"m-{index}", host="m") for index in range(2)]
    cluster.run_until(lambda: at_rest(cluster))
    for worker in workers:
        kill(cluster, worker)
    return cluster.members[0]


def test_the_replacement_of_a_worker_inherits_its_place_unless_told_otherwise():
    seed = with_dead_workers()
    new = replace(seed.node.cluster.own, name="new", host="new", zone="default")
    for _ in range(2):  # the second response names no predecessor, like that of release 0.2.0
        answer = knock(seed, replace="m-0")[2]
        entries = [inherit(new, answer, replace="m-0", given=given) for given in ([], ["host"], ["zone"])]
        assert [(entry.host, entry.zone) for entry in entries] == [("m", "z"), ("new", "z"), ("m", "default")]
    single = answer | {"replaced": seed.node.cluster.own.id}
    assert inherit(new, single, replace="n0", given=[]) == new


@pytest.mark.parametrize("key", ["replace_host", "replace"])
def test_a_host_is_replaced_whole_or_not_at_all(key):
    seed = with_dead_workers()
    assert knock(seed, replace_host="typo")[2] == "unknown-node"
    assert "--replace m" in knock(seed, replace_host="m-0")[3]
    assert knock(seed, name="n1", **{key: "m"})[2] == "name-taken"
    assert len(seed.node.cluster.members()) == 4
    for _ in range(2):
        assert knock(seed, name="m-0", **{key: "m"})[0] == Op.OK
        assert len(seed.node.cluster.members()) == 2


@pytest.mark.parametrize(("name", "means_host"), [("n3-0", True), ("n3-2", False), ("neighbour", False)])
def test_the_name_of_a_removed_node_means_its_host_only_if_workers_have_replaced_it(name, means_host):
    cluster = Cluster(4)
    kill(cluster, cluster.members[3])
    assert ask(cluster, 0, Op.REMOVE, "n3", False)[0] == Op.OK
    cluster.add(name, host="n3")
    cluster.run_until(lambda: at_rest(cluster))
    code = "unknown-node" if means_host else "name-taken"
    assert ask(cluster, 0, Op.LEAVE, "n3")[2] == ask(cluster, 0, Op.REMOVE, "n3", True)[2] == code
    assert ("former" not in ask(cluster, 0, Op.WEIGHT, "n3", 2)[4]) == means_host
    assert (ask(cluster, 0, Op.PLAN, {"change": "leave", "name": "n3"})[0] == Op.OK) == means_host


@pytest.mark.parametrize("name", ["n3-0", "n3-2"])
def test_a_repeated_leave_spares_the_nodes_that_ran_beside_the_former_one(name):
    cluster = Cluster(4)
    leaver, neighbour = cluster.members[3], cluster.add(name, host="n3")
    cluster.run_until(lambda: at_rest(cluster))
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    cluster.run_until(lambda: leaver.node.ended == "left" and at_rest(cluster))
    assert ask(cluster, 0, Op.LEAVE, "n3")[::2] == [Op.OK, {}]  # after unknown-node, the client would change the host
    assert ask(cluster, 0, Op.REMOVE, "n3", True)[::2] == [Op.OK, {"lost": []}]
    for request in ([Op.WEIGHT, "n3", 2], [Op.STAY, "n3"], [Op.PLAN, {"change": "leave", "name": "n3"}]):
        _, _, code, message, details = ask(cluster, 0, *request)
        assert (code, details) == ("unknown-node", {"name": "n3", "former": True})
        assert message.endswith(f"name each of them: {name}")
    assert ask(cluster, 0, Op.PLAN, {"change": "leave", "name": name})[0] == Op.OK
    assert neighbour.node.cluster.own.status is Status.UP


@pytest.mark.parametrize(
    ("name", "arrival"), [("n3-0", "joins"), ("n3-0", "joins with 0.4.0"), ("neighbour", "joins"), ("mover", "moves")]
)
def test_a_name_is_ambiguous_if_nodes_have_come_to_its_host_since_it_left(monkeypatch, name, arrival):
    cluster = Cluster(4)
    leaver = cluster.members[3]
    former = leaver.node.cluster.own.id.hex()
    if arrival == "moves":
        newcomer = cluster.add(name)
        cluster.run_until(lambda: at_rest(cluster))
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    cluster.run_until(lambda: leaver.node.ended == "left" and at_rest(cluster))
    if arrival == "joins with 0.4.0":
        monkeypatch.setattr(state, "arrived_at_host", lambda entry, _others: entry)
    if arrival == "moves":
        cluster.kill(newcomer)
        cluster._boot(newcomer, started_again(newcomer.node.cluster.own, b"moved---", host="n3"))
    else:
        newcomer = cluster.add(name, host="n3")
    cluster.run_until(lambda: at_rest(cluster))
    cluster.kill(newcomer)
    cluster.restart(newcomer)
    cluster.run_until(lambda: at_rest(cluster))
    for command, op, fields in (("leave", Op.LEAVE, ()), ("remove", Op.REMOVE, (True,))):
        _, _, code, message, details = ask(cluster, 0, op, "n3", *fields)
        assert (code, details) == ("name-taken", {"name": "n3", "nodes": [name]})
        assert f"run: dynafast {command} {former}\n" in message
        assert message.endswith(f"run: dynafast {command} {name}")
        assert ask(cluster, 0, op, former, *fields)[0] == Op.OK
    assert newcomer.node.cluster.own.status is Status.UP


def test_a_node_survives_its_own_entry_as_an_earlier_release_passes_it_on():
    cluster = Cluster(3)
    worker = cluster.add("m-0", host="m")
    own = worker.node.cluster.own
    assert own.follows == ()
    worker.node.runner.component(Incarnations).hear(replace(own, follows=None))
    assert worker.node.ended is None


def test_the_name_of_a_node_that_has_left_means_the_workers_that_start_at_its_address(monkeypatch):
    cluster = Cluster(4)
    leaver, new_entry = cluster.members[3], cluster._new_entry
    assert ask(cluster, 0, Op.LEAVE, "n3")[0] == Op.OK
    cluster.run_until(lambda: leaver.node.ended == "left" and at_rest(cluster))
    monkeypatch.setattr(cluster, "_new_entry", lambda *args, **more: replace(new_entry(*args, **more), address="n3"))
    cluster.add("n3-0", host="n3")
    cluster.run_until(lambda: at_rest(cluster))
    assert ask(cluster, 0, Op.LEAVE, "n3")[2] == "unknown-node"


@pytest.mark.parametrize(
    ("count", "replicas", "dead", "ways"),
    [
        (4, 3, [3], ["replace"]),
        (4, 3, [2, 3], ["remove", "remove"]),
        (3, 3, [1, 2], ["remove", "remove"]),
        (2, 1, [1], ["remove"]),
    ],
)
def test_status_calls_a_member_replaceable_only_if_all_replacements_would_succeed(count, replicas, dead, ways):
    cluster = Cluster(count, replicas=replicas, r=1, w=1)
    seed, lost = cluster.members[0], [cluster.members[number] for number in dead]
    for member in lost:
        kill(cluster, member)
    taken = []
    for member in lost:
        [shown] = [it for it in ask(cluster, 0, Op.STATUS, None)[2]["members"] if it["name"] == member.name]
        taken.append("replace" if shown["replaceable"] else "remove")
        if shown["replaceable"]:
            assert knock(seed, name=member.name, replace=member.name)[0] == Op.OK
        else:
            if member is lost[-1]:
                assert knock(seed, name=member.name, replace=member.name)[2] == "would-lose"
            assert ask(cluster, 0, Op.REMOVE, member.name, True)[0] == Op.OK
    assert taken == ways


def test_dead_members_that_share_no_partition_are_replaceable():
    seed = with_dead_workers()
    members = ask(seed.cluster, 0, Op.STATUS, None)[2]["members"]
    assert [member.get("replaceable") for member in members] == [True, True, None, None]


def test_status_warns_of_hosts_that_share_an_address():
    cluster = Cluster(3)
    entries = [member.node.cluster.own for member in cluster.members[1:]]
    moved = [
        replace(entry, address=f"192.0.2.1:{port}", version=entry.version + 1) for port, entry in enumerate(entries, 1)
    ]
    cluster.members[0].node.cluster.learn(moved)
    [warning] = ask(cluster, 0, Op.STATUS, None)[2]["cluster"]["warnings"]
    assert warning.startswith("hosts n1, n2 share the address 192.0.2.1.")


# ---- old copies of a folder


def test_a_node_started_from_an_old_copy_of_its_folder_ends_itself() -> None:
    import copy

    cluster, load = filled(3)
    victim = cluster.members[2]
    backup = copy.deepcopy(victim.store)
    cluster.add("new")
    load.run(lambda: at_rest(cluster))
    cluster.kill(victim)
    victim.store = backup
    backup.close()
    backup.reopen()
    cluster.restart(victim)
    cluster.run_until(lambda: victim.node.ended == "stale")


def test_a_clone_of_a_running_node_ends_itself() -> None:
    """Two processes speak for one node: what the second hears of itself it has not said."""
    cluster, _ = filled(4)
    node = cluster.members[3].node
    newer = type(node.cluster.own)(
        **{**node.cluster.own.to_wire(), "status": Status.UP, "version": node.cluster.own.version + 5}
    )
    node.cluster.learn([newer])
    assert node.ended == "stale"
