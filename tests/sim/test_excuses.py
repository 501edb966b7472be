"""What the simulator excuses, each beside the nearest case that it must not excuse."""

import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from dynafast._ext.client.messages import Request
from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record
from dynafast.errors import DynafastError
from dynafast.protocol import Op, Status
from dynafast.sim.checks import excuses, judge
from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.excuses import Excuse
from dynafast.sim.checks.history import NOTHING, KeyHistory, Kind, ViolationError
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND, World
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.programs import Program

DOCS = Path(__file__).parents[2] / "docs"


@pytest.fixture
def stage():
    stage = ScenarioCluster(nodes=5)
    stage.begin()
    return stage


@pytest.mark.parametrize("excuse", Excuse)
def test_each_excuse_quotes_the_guarantees(excuse):
    without_links = re.sub(r"\[([^]]*)]\([^)]*\)", r"\1", (DOCS / excuse.page).read_text())
    assert excuse.sentence in " ".join(re.sub("[*`]", "", without_links).split())
    assert excuse.page == excuses.GUARANTEES or f"(../{excuse.page}" in (DOCS / excuses.GUARANTEES).read_text()


def new_history(kind=Kind.SESSION):
    return KeyHistory(KEY, kind, bytes(16), ordered=True, clocks=ClockWatch(World(1)))


def begin(history, *, ahead_s=0, overwrite=True, **fields):
    """Begin a write two seconds after the last step."""
    history.clocks.world.run(history.now + 2 * SECOND)
    write = history.begin_write(b"%16d" % len(history.writes), b"value", NOTHING, overwrite=overwrite, client="test")
    write.sent = write.first_stamp = from_ms(EPOCH_MS + history.now // MS + ahead_s * 1000)
    for name, value in fields.items():
        setattr(write, name, value)
    return write


def finish(history, write, *, at="ab", strict=True):
    """Store a write on the replicas *at*, acknowledge it, and return a record that has only this write."""
    history.clocks.world.run(history.now + MS)
    dot = (write.index + 1, 1)
    record = Record([(*dot, write.sent)], [(*dot, write.sent, write.id, write.value)])
    for host in at:
        history.stored(record, host, write.sent, keeps_ranks=True)
    judge.acknowledge(history, write, dot, write.sent, strict=strict)
    return record


def needed(history, record):
    """Return the excuses with which a key may end as *record*, or None if it must not."""
    with excuses.counting(used := Counter()):
        try:
            judge.check_final(history, record)
        except ViolationError:
            return None
    return set(used)


@pytest.mark.parametrize("kind", [Kind.NEWEST, Kind.SESSION])
@pytest.mark.parametrize(
    ("resent", "ahead_s", "expected"),
    [(True, 55, {"retried-overwrite"}), (True, 65, None), (True, 0, None), (False, 55, None)],
)
def test_only_a_retry_may_lose_to_an_earlier_write_that_is_up_to_a_minute_ahead(kind, resent, ahead_s, expected):
    history = new_history(kind)
    earlier = finish(history, begin(history, ahead_s=ahead_s))
    finish(history, begin(history, resent=resent), at="")
    assert needed(history, earlier) == expected


@pytest.mark.parametrize("kind", [Kind.NEWEST, Kind.SESSION])
@pytest.mark.parametrize(
    ("at", "ahead_s", "expected"),
    [("c", 7200, {"disjoint-quorums", "expired"}), ("abc", 7200, None), ("bc", 7200, None), ("c", 0, None)],
)
def test_an_expired_overwrite_beats_no_write_that_one_of_its_replicas_took_later(kind, at, ahead_s, expected):
    history = new_history(kind)
    finish(history, begin(history, ahead_s=ahead_s, ttl_ns=SECOND), at=at, strict=False)
    finish(history, begin(history), at="ab")
    assert needed(history, None) == expected


@pytest.mark.parametrize(
    ("clock_error_s", "at", "expected"), [(7200, "c", {"disjoint-quorums"}), (7200, "bc", None), (0, "c", None)]
)
def test_an_overwrite_may_inherit_a_rank_from_a_wrong_system_clock(clock_error_s, at, expected):
    history = new_history()
    history.clocks.system_clock_set("c", clock_error_s * SECOND)
    put = begin(history, overwrite=False)
    put.rank = put.sent + from_ms(7200 * 1000)
    finish(history, put, at=at, strict=False)
    overwrite = finish(history, begin(history, seen=put.bit), at=at, strict=False)
    finish(history, begin(history, overwrite=False), at="ab")
    assert needed(history, overwrite) == expected


def test_a_node_may_refuse_only_the_overtaken_writes_that_it_has_handled(stage):
    history, replica, (relay, bystander) = stage.history(KEY), stage.holders(KEY)[0], stage.others(KEY)
    slow = begin(history, sent_to=[relay.address, relay.address])
    finish(history, quick := begin(history))
    finish(history, slow)
    finish(history, begin(history))

    def allowance(host):
        return sum(bool(excuses.for_late_refusals(stage.sim, host, count)) for count in (1, 2))

    assert [allowance(host) for host in (replica, relay, bystander)] == [1, 1, 0]
    slow.overwrite = quick.overwrite = False
    assert allowance(replica) == 0
    slow.overwrite, slow.sent_to = True, [relay.address]
    assert allowance(replica) == 0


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
        judge.check_context(history, [], seen.context)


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


def test_clients_hear_a_removed_node_that_has_forgotten_that_it_was_told(stage):
    host, program = stage.hosts[2], Program(stage.sim, "program")
    stage.bury(host, at=stage.hosts[0], after_s=5)
    host.ended = "removed"
    assert put_alone(stage, host, program).receipt.replicas == 1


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
    in_flight = [(Request(Op.PUT, (KEY,), {"w": 1}), stage.world.now)]
    assert excuses.for_withholding_write(stage.sim, removed.process, in_flight)
    assert not excuses.for_withholding_write(stage.sim, removed.process, [])
    entries = member.node.cluster.membership.entries
    entries[removed.id] = replace(entries[removed.id], status=Status.REMOVED)
    assert not excuses.for_withholding_write(stage.sim, removed.process, in_flight)
    assert not excuses.for_withholding_write(stage.sim, member.process, in_flight)
