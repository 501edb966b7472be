"""An excuse covers the writes and the period that its fault has touched, and hides no bug beyond them."""

from collections import Counter
from contextlib import contextmanager, nullcontext

import pytest

from dynafast._ext.clock import from_ms
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks import excuses, invariants, judge
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.copies import Period
from dynafast.sim.checks.excuses import Excuse
from dynafast.sim.checks.history import ALL, NOTHING, KeyHistory, Kind, ViolationError
from dynafast.sim.faults.budget import Budget
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND, World
from dynafast.sim.registry import play
from dynafast.sim.scenarios.after_faults import OTHER, lose_a_write, put_with_late_receipt
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster

HOUR = 3600 * SECOND


def always(excuse):
    return excuse


def for_all_writes(excuse):
    return {excuse: ALL}


def for_all_disks(excuse):
    return dict.fromkeys(("one", "two", "three"), excuse)


# An excuse, the function that grants it, what that would return if it had no limits, and a bug in a scenario.
MUST_NOT_HIDE = [
    (Excuse.FEW_HOSTS, "for_lower_quorum", always, "write-quorum-of-one", "put-after-a-join"),
    (Excuse.MOVED_HINT, "for_missing_hints", always, "discard-hinted-records", "late-receipt-after-a-join"),
    (Excuse.LOST_DISK, "for_lost_copies", for_all_disks, "discard-hinted-records", "late-receipt-after-a-join"),
    (Excuse.COLLECTED, "for_collected_copies", always, "discard-hinted-records", "late-receipt-after-a-join"),
    (Excuse.LOST_TAIL, "for_missed_writes", for_all_writes, "list-one-replica", "scan-after-a-lost-tail"),
    (Excuse.SLOPPY_READ, "for_stale_read", always, "list-one-replica", "scan-after-an-expiry"),
    (Excuse.EXPIRED, "for_absence", for_all_writes, "list-one-replica", "scan-after-an-expiry"),
    (Excuse.RECENT_COPY, "for_restored_key", always, "drop-collected", "feed-after-a-restored-directory"),
    (Excuse.SHIFTED_EXPIRY, "for_differing_copy", always, "drop-collected", "feed-of-a-value-with-a-ttl"),
    (Excuse.UNTOLD_REMOVAL, "for_hiding_response", always, "write-quorum-of-one", "put-at-an-untold-removed-node"),
    (Excuse.CLOCK_ERROR, "for_ignored_timestamps", always, "keep-outranked", "overwrites-after-a-leap"),
]


@pytest.mark.parametrize(("excuse", "function", "widened", "bug", "scenario"), MUST_NOT_HIDE)
@pytest.mark.compiled_bugs
def test_only_its_limits_keep_an_excuse_from_hiding_a_bug(monkeypatch, excuse, function, widened, bug, scenario):
    caught, _ = play(scenario, bugs=[bug])
    assert caught is not None
    monkeypatch.setattr(excuses, function, lambda *_, **__: widened(excuse))
    with excuses.counting(used := Counter()):
        later, _ = play(scenario, bugs=[bug])
    assert later is None or later.invariant != caught.invariant
    assert used[excuse.label]


def started(**options):
    stage = ScenarioCluster(**options)
    stage.begin()
    return stage


@contextmanager
def needing(*labels):
    """Expect that a block uses just these excuses."""
    with excuses.counting(used := Counter()):
        yield
    assert set(used) == set(labels)


def test_a_lower_quorum_ends_when_the_cluster_has_grown():
    stage = started(nodes=1)
    with needing("few-hosts"):
        stage.put(stage.hosts[0], KEY, b"alone")
    began_ns = stage.world.now
    stage.grow(2)
    arguments = stage.sim, stage.history(KEY), Op.PUT, {}, [1, 1, 1, 0, 1, 0]
    with needing("few-hosts"):
        invariants.check_options(*arguments, since_ns=began_ns)
    with pytest.raises(ViolationError, match="quorum-met"):
        invariants.check_options(*arguments, since_ns=stage.world.now)


def test_a_hint_may_be_gone_if_its_target_was_removed_during_the_write():
    stage = started(nodes=4)
    host, *away = stage.holders(KEY)
    [fallback] = stage.others(KEY)
    stage.take_down(*away)
    arrive = put_with_late_receipt(stage, host)
    fallback.disk.remove(stage.stored(KEY))
    history = stage.history(KEY)
    with pytest.raises(ViolationError, match="receipts-true"):
        arrive()
    stage.start(away[0])
    stage.bury(away[1], at=host, after_s=5)
    assert excuses.for_missing_hints(stage.sim, history, history.writes[0], 2) is Excuse.MOVED_HINT
    assert excuses.for_missing_hints(stage.sim, history, history.writes[0], 4) is None, "four disks never had it"


def finds_nothing(stage, key, reading=None):
    history = stage.history(key)
    judge.check_read(history, reading or history.begin_read(), [], None, strict=True, client="test")


def test_a_lost_tail_excuses_its_writes_until_they_are_repaired():
    stage = started(nodes=3, group=False)
    stage.put(stage.hosts[0], OTHER, b"synced", w=3)
    lose_a_write(stage, KEY)
    slow = stage.history(KEY).begin_read()
    with needing("lost-tail"):
        finds_nothing(stage, KEY)
    with pytest.raises(ViolationError, match="read-your-writes"):
        finds_nothing(stage, OTHER)
    stage.heal()
    with needing("lost-tail"):
        finds_nothing(stage, KEY, slow)
    with pytest.raises(ViolationError, match="read-your-writes"):
        finds_nothing(stage, KEY)


def test_a_lost_tail_excuses_no_later_write_of_its_key():
    stage = started(nodes=3, group=False)
    loser, other, _ = lose_a_write(stage, KEY)
    stage.start(loser)
    stage.settle()
    stage.put(other, KEY, b"later")
    with pytest.raises(ViolationError, match=r"\{w1\} acknowledged"):
        finds_nothing(stage, KEY)


@pytest.mark.parametrize(
    ("key", "is_before", "is_excused"), [(KEY, False, True), (KEY, True, False), (OTHER, False, False)]
)
def test_a_lost_record_excuses_only_earlier_touches_of_its_key(key, is_before, is_excused):
    stage = started(nodes=3)
    host = stage.hosts[0]
    for name in (KEY, OTHER):
        stage.put(host, name, b"value", ttl=60_000, w=3)
    seen = stage.get(host, KEY)
    steps = [lambda: stage.touch(host, KEY, 90_000, seen), lambda: Budget(stage.sim).strike(host, [stage.history(key)])]
    for step in reversed(steps) if is_before else steps:
        step()
        stage.wait(0.01)
    [(write, end)] = seen.expiries.items()
    assert bool(excuses.for_lost_touch(stage.history(KEY), write, end)) is is_excused


@pytest.mark.parametrize(
    ("key", "is_before", "is_excused"), [(KEY, False, True), (KEY, True, False), (OTHER, False, False)]
)
def test_a_restored_directory_excuses_only_later_responses_about_the_keys_that_it_changed(key, is_before, is_excused):
    stage = started(nodes=3)
    host, copy = stage.hosts[0], stage.hosts[0].disk.copy()
    stage.change(host, key, "set", b"taken back")
    history = AtomicHistory(KEY, stage.sim.clocks, counts=False)
    stage.sim.atomics.append(history)
    read_ns = stage.world.now + (-MS if is_before else MS)
    history.begin(Operation("get", read_ns, b"never written", ended_ns=read_ns, outcome="ok"))
    host.kill()
    stage.sim.restore_directory(host, copy)
    assert excuses.for_restored_key(stage.sim, ATOMIC_PREFIX + key)
    stage.wait(0.01)
    with needing("recent-copy") if is_excused else pytest.raises(ViolationError, match="linearizable"):
        invariants.check_atomic(stage.sim)


@pytest.mark.parametrize("is_before", [False, True])
def test_an_earlier_backup_is_judged_by_the_responses_before_a_directory_was_restored(is_before):
    stage = started(nodes=3)
    host, copy = stage.hosts[0], stage.hosts[0].disk.copy()
    history = AtomicHistory(KEY, stage.sim.clocks, counts=False)
    stage.sim.atomics.append(history)
    began_ns = stage.world.now
    stage.change(host, KEY, "set", b"taken back")
    history.begin(Operation("set", began_ns, b"taken back", ended_ns=stage.world.now, outcome="ok"))
    backup = Period(stage.sim).end()
    stage.wait(0.01)
    read_ns = stage.world.now + (-MS if is_before else MS)
    history.begin(Operation("get", read_ns, b"never written", ended_ns=read_ns, outcome="ok"))
    host.kill()
    stage.sim.restore_directory(host, copy)
    stage.sim.restart(host)
    stage.wait(1)
    with pytest.raises(ViolationError, match="linearizable") if is_before else nullcontext():
        backup.check(stage.sim, "restored-state")


def test_a_restored_directory_explains_only_a_gap_that_names_its_host():
    stage = started(nodes=3)
    stage.hosts[0].kill()
    stage.sim.restore_directory(stage.hosts[0], stage.hosts[0].disk.copy())
    assert excuses.for_gap(stage.sim, ["n0", "n1"], {"n1"}, 2) is Excuse.RECENT_COPY
    assert excuses.for_gap(stage.sim, ["n1", "n2"], {"n1"}, 2) is None
    assert excuses.for_gap(stage.sim, ["n0"], set(), 2) is None


class Node:
    def __init__(self):
        self.ahead_ns = 0

    def offset_ns(self):
        return self.ahead_ns


def with_one_clock_ahead():
    """Return the history of a key, and its writes from before, while and after one of two nodes was an hour ahead."""
    clocks, nodes = ClockWatch(World(1)), (Node(), Node())
    history = KeyHistory(KEY, Kind.SESSION, bytes(16), ordered=True, clocks=clocks)
    for number, ahead_ns in enumerate((0, 0, HOUR, 0, 0)):
        nodes[0].ahead_ns = ahead_ns
        for node in nodes:
            clocks.see(node)
        clocks.world.run(history.now + SECOND)
        write = history.begin_write(
            b"%16d" % number, b"value", NOTHING, overwrite=True, client="test", ttl_ns=HOUR // 2
        )
        write.sent = from_ms(EPOCH_MS + history.now // MS)
        history.acknowledge(write, (1, number + 1), write.sent, strict=False)
        clocks.world.run(history.now + SECOND)
        clocks.refresh()
    return history, history.writes


def test_clocks_that_were_apart_excuse_only_the_order_of_the_writes_of_that_time():
    history, (first, second, during, fourth, fifth) = with_one_clock_ahead()
    assert excuses.for_ignored_timestamps(history, during, first)
    assert excuses.for_ignored_timestamps(history, fifth, during)
    assert not excuses.for_ignored_timestamps(history, second, first)
    assert not excuses.for_ignored_timestamps(history, fifth, fourth)
    fifth.sent += from_ms(HOUR // MS)
    assert excuses.for_ignored_timestamps(history, fifth, fourth), "no node follows that client"


def test_a_clock_that_was_ahead_expires_no_later_value():
    history, writes = with_one_clock_ahead()
    assert excuses.for_expiry(history, history.now) == {Excuse.SHIFTED_EXPIRY: sum(one.bit for one in writes[:3])}


@pytest.mark.parametrize(("left_s", "is_excused"), [(-1, True), (10, False)])
def test_a_copy_may_differ_only_in_values_that_have_expired(left_s, is_excused):
    stage = started(nodes=1)
    expiry = stage.sim.time + from_ms(left_s * 1000)
    assert bool(excuses.for_differing_copy([expiry], excuses.expiry_horizon(stage.sim))) is is_excused


def test_a_scan_may_miss_a_key_only_if_all_of_its_values_have_expired():
    stage = started(nodes=3)
    history = stage.history(KEY)
    stage.put(stage.hosts[0], KEY, b"brief", ttl=100)
    stage.wait(1)
    with needing("expired"):
        judge.check_listed(history, history.begin_read(), 0, strict=True)
    stage.put(stage.hosts[0], KEY, b"lasting")
    with pytest.raises(ViolationError, match="listed-once"):
        judge.check_listed(history, history.begin_read(), 0, strict=True)
