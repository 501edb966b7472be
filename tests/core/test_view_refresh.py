"""A change of the members reaches the partitions a group at a time, and handovers move a group at a time."""

from dataclasses import replace

import pytest

from dynafast.core.background.admission import GUARANTEED, TRICKLE
from dynafast.core.background.computation import WAITING_MAX
from dynafast.core.gc import epochs
from dynafast.core.gc.sweep import Sweep
from dynafast.protocol import NO_NODE, Op, Status
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster
from tests.core.load import at_rest, check_one_owner
from tests.core.stories import count_calls

PARTITIONS = 64


def watch_groups(member, monkeypatch):
    """Return a list that receives the number of partitions of each refresh."""
    sizes, runner = [], member.node.runner
    changed = runner.partitions_changed
    monkeypatch.setattr(runner, "partitions_changed", lambda some: (sizes.append(len(some)), changed(some)))
    return sizes


def learn_removal(cluster):
    """Kill the last member, and tell the first that it was removed. Return the state of the first."""
    dead, state = cluster.members[-1], cluster.members[0].node.cluster
    cluster.kill(dead)
    state.learn([replace(state.membership.entries[dead.node.cluster.own.id], status=Status.REMOVED)])
    return state


def test_no_piece_refreshes_more_than_a_group_while_a_node_joins(monkeypatch):
    cluster = Cluster(3, partitions=PARTITIONS)
    sizes = watch_groups(cluster.members[0], monkeypatch)
    joined = watch_groups(cluster.add("new"), monkeypatch)
    cluster.run_until(lambda: at_rest(cluster))
    assert max(sizes) == max(joined) == cluster.members[0].node.cluster.group_size
    assert sum(sizes) >= PARTITIONS
    check_one_owner(cluster)


def test_a_stale_partition_keeps_its_owners_targets_and_row_together():
    cluster = Cluster(3, partitions=PARTITIONS)
    state, dead = learn_removal(cluster), cluster.members[-1].node.cluster.own.id
    assert len(state.seats.lost) == state.group_size
    for partition in range(PARTITIONS):
        assert {peer.id for peer in state.view.holders[partition]} == set(state.seats.holders(partition))
        assert state.seats.serves(dead, partition) != (partition in state.seats.lost)
    table = cluster.client(0).ask(Op.RING, None)[2]["table"]
    assert [table[at : at + 2] for at in range(0, len(table), 2)].count(NO_NODE.to_bytes(2)) == PARTITIONS
    cluster.run_until(lambda: state.is_current)
    assert not any(dead in state.targets(partition) for partition in range(PARTITIONS))


def test_own_seats_change_at_once_although_their_partition_is_stale():
    state = learn_removal(Cluster(3, partitions=PARTITIONS))
    seat = state.own_seats()[-1]
    assert seat.partition not in state.seats.lost
    state.change_own(Batch(), dropped=[seat])
    assert not state.view.own[seat.partition]
    assert state.is_stale


def test_a_placement_is_dropped_if_the_members_change_while_it_is_computed():
    cluster, untouched = Cluster(4, partitions=PARTITIONS), Cluster(4, partitions=PARTITIONS)
    state, model = cluster.members[0].node.cluster, untouched.members[0].node.cluster
    state.change_own(Batch(), weight=3)
    work = cluster.members[0].node.computations.take()
    state.change_own(Batch(), weight=1)
    work.done(work.run())
    assert state.is_current
    assert list(map(state.targets, range(PARTITIONS))) == list(map(model.targets, range(PARTITIONS)))


def test_the_placement_passes_a_full_queue_of_plans():
    node = Cluster(3, partitions=PARTITIONS).members[0].node
    for _ in range(WAITING_MAX):
        node.computations.add(lambda: None, lambda _: pytest.fail("a plan came first"))
    node.cluster.change_own(Batch(), weight=2)
    work = node.computations.take()
    work.done(work.run())
    assert node.cluster.is_placed


def test_gc_waits_only_while_the_view_lags():
    cluster = Cluster(3, partitions=PARTITIONS)
    first, second = (member.node for member in cluster.members[:2])
    sweep = first.runner.component(Sweep)
    first.cluster.change_own(Batch(), weight=2)
    second.cluster.learn([first.cluster.own])
    assert epochs.obstacle(sweep) == "the members have just changed"
    assert epochs.view_hash(first.cluster) != epochs.view_hash(second.cluster)
    cluster.run_until(lambda: first.cluster.is_current and second.cluster.is_current)
    assert epochs.obstacle(sweep) is None
    assert epochs.view_hash(first.cluster) == epochs.view_hash(second.cluster)


def test_a_replacement_claims_its_seats_in_groups_and_bulk_work_keeps_more_until_then():
    cluster = Cluster(3, partitions=PARTITIONS)
    state, admission = learn_removal(cluster), cluster.members[0].node.runner.admission
    assert admission._bulk.share == GUARANTEED
    cluster.members.pop()
    new = cluster.add("new")
    for member in cluster.members[:2]:  # or they would take the third seats themselves
        member.node.cluster.learn([new.node.cluster.own, *state.membership.entries.values()])
    calls = count_calls(cluster)
    cluster.run_until(lambda: at_rest(cluster))
    assert len(new.node.cluster.own_seats()) == PARTITIONS
    assert 0 < calls[Op.CLAIM] <= PARTITIONS  # one by one, each seat takes four
    assert admission._bulk.share == TRICKLE


def test_a_check_right_after_a_change_judges_by_the_new_targets():
    cluster = Cluster(4, partitions=PARTITIONS)
    state, client = cluster.members[0].node.cluster, cluster.client(0)
    before = len(state.own_seats())
    state.change_own(Batch(), weight=3)
    result = client.ask(Op.CHECK)[2]
    assert not result["divergent"]
    assert len(state.own_seats()) == PARTITIONS > before
