"""What the simulator excuses, each beside the nearest case that it must not excuse."""

from dataclasses import replace

import pytest

from dynafast.errors import DynafastError
from dynafast.protocol import Status
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.writes import Write, crossings, may_lose_by_timestamp, may_win_against
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.scenarios.stage import KEY, Stage
from dynafast.sim.workloads.programs import Program


@pytest.fixture
def stage():
    stage = Stage(nodes=5)
    stage.begin()
    return stage


def write(index, *, started, acked, stamp, overwrite=True):
    return Write(index, b"", b"", {}, 0, started, overwrite, acked_ns=acked, sent=stamp, first_stamp=stamp, told=stamp)


def test_an_overwrite_crosses_a_write_with_a_later_stamp():
    assert crossings([write(0, started=1, acked=4, stamp=10), write(1, started=2, acked=3, stamp=20)]) == 1


def test_a_write_does_not_cross_one_that_began_after_it():
    assert crossings([write(0, started=1, acked=2, stamp=10), write(1, started=3, acked=4, stamp=20)]) == 0


def test_plain_puts_do_not_cross():
    first = write(0, started=1, acked=4, stamp=10, overwrite=False)
    assert crossings([first, write(1, started=2, acked=3, stamp=20, overwrite=False)]) == 0


@pytest.mark.parametrize(("resent", "stamp", "may_lose"), [(True, 10, True), (True, 30, False), (False, 10, False)])
def test_only_a_retry_with_an_earlier_stamp_may_lose_to_an_earlier_write(resent, stamp, may_lose):
    earlier, later = write(0, started=1, acked=2, stamp=20), write(1, started=3, acked=4, stamp=stamp)
    later.resent = resent
    assert may_lose_by_timestamp(later, [earlier, later]) is may_lose


@pytest.mark.parametrize(("strict", "stamp", "may_win"), [(False, 30, True), (True, 30, False), (False, 10, False)])
def test_only_a_sloppy_write_with_a_later_stamp_may_win_against_a_later_overwrite(strict, stamp, may_win):
    earlier, later = write(0, started=1, acked=2, stamp=stamp), write(1, started=3, acked=4, stamp=20)
    both = earlier.bit | later.bit
    assert may_win_against(3, [earlier, later], both if strict else later.bit) == (both if may_win else later.bit)


def test_a_refusal_as_late_needs_a_crossing(stage):
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"ada", overwrite=True)
    stage.sim.check_no_errors()
    with pytest.raises(ViolationError, match="late"):
        stage.put(host, KEY, b"bob", overwrite=True, time=stage.history(KEY).writes[0].time - 1_000_000)
    with pytest.raises(ViolationError, match="healthy-serves"):
        stage.sim.check_no_errors()


def test_a_delete_that_the_context_does_not_name_excuses_nothing(stage):
    history, host = stage.history(KEY), stage.holders(KEY)[0]
    seen = stage.put(host, KEY, b"ada")
    history.begin_write(b"never sent......", None, seen, overwrite=True, client="test")
    with pytest.raises(ViolationError, match="context-true"):
        history.shown([], seen.context)


def put_alone(stage, host, program):
    """Start a machine while all others are down, and write to it."""
    stage.kill(*stage.besides(host))
    stage.start(host)
    stage.wait(5)
    return program.call(lambda call: call.put(KEY, b"ada", degrade=True))


def test_clients_hear_a_member_that_is_alone(stage):
    host, program = stage.hosts[2], Program(stage.sim, "program")
    stage.kill(host)
    assert put_alone(stage, host, program).receipt.replicas == 1


def test_clients_do_not_hear_a_removed_node_that_is_alone(stage):
    host, program = stage.hosts[2], Program(stage.sim, "program")
    stage.bury(host, at=stage.hosts[0], after_s=5)
    with pytest.raises(DynafastError):
        put_alone(stage, host, program)
    assert host.up


def split_off_two_replicas(stage, *, remove_first):
    """Return two replicas of the key, and a program that reaches only them. The first was down for a while."""
    first, second, _ = stage.holders(KEY)
    others, program = stage.besides(first, second), Program(stage.sim, "program")
    stage.cut_off([first, second])
    if remove_first:
        stage.bury(first, at=others[0], after_s=5)
    else:
        stage.kill(first)
    stage.kill(*others)
    stage.start(first)
    stage.wait(5)
    return first, second, program


def test_a_removed_node_beside_an_uninformed_member_gets_no_write_with_a_quorum_of_one(stage):
    removed, _, program = split_off_two_replicas(stage, remove_first=True)
    with pytest.raises(DynafastError):
        program.call(lambda call: call.put(KEY, b"ada", w=1))
    assert removed.up
    assert removed.disk.present(stored_as(KEY)) is None


def test_a_removed_node_beside_an_uninformed_member_gets_writes_with_the_default_quorum(stage):
    *_, program = split_off_two_replicas(stage, remove_first=True)
    assert program.call(lambda call: call.put(KEY, b"ada")).receipt.replicas == 2


def test_two_members_that_are_cut_off_get_writes_with_a_quorum_of_one(stage):
    *_, program = split_off_two_replicas(stage, remove_first=False)
    assert program.call(lambda call: call.put(KEY, b"ada", w=1)).receipt.needed == 1


def test_a_member_that_knows_of_a_removal_has_no_excuse_for_keeping_its_link(stage):
    removed, member, _ = split_off_two_replicas(stage, remove_first=True)
    assert stage.sim.trusts_removed_node(removed.process)
    entries = member.node.cluster.membership.entries
    entries[removed.id] = replace(entries[removed.id], status=Status.REMOVED)
    assert not stage.sim.trusts_removed_node(removed.process)
    assert not stage.sim.trusts_removed_node(member.process)
