"""The explorer's oracle and laws, each on a wrong case and on the nearest right one."""

from itertools import count

import pytest

from dynafast._ext.data.record import Record, name_of
from dynafast.sim.checks.atomic import Operation
from dynafast.sim.explore.history import DAY_S, History, LastRead, Read, TrialWrite
from dynafast.sim.explore.laws import broken_law
from dynafast.sim.explore.oracle import judge
from dynafast.sim.machines.world import SECOND


class Script:
    """Writes a history in which each event takes a nanosecond."""

    def __init__(self, clock_error_ns=100):
        self.history, self.ticks = History(clock_error_ns), count(1)

    def send(self, *saw, **fields):
        name = f"w{len(self.history.writes)}"
        self.history.writes.append(TrialWrite(name, next(self.ticks), saw=dict.fromkeys(saw, 0) or None, **fields))
        return self.history.writes[-1]

    def ack(self, write, *, strict=True):
        write.acked, write.strict = next(self.ticks), strict
        return write

    def write(self, *saw, strict=True, **fields):
        return self.ack(self.send(*saw, **fields), strict=strict)

    def read(self, *shown, days=0, **fields):
        self.history.reads.append(Read("get", next(self.ticks), next(self.ticks), dict.fromkeys(shown, days), **fields))

    def verdict(self, *shown, **fields):
        """Return the name of the finding if the next read showed these writes."""
        self.read(*shown, **fields)
        finding = judge(self.history)
        self.history.reads.pop()
        return finding and finding.name

    def last_verdict(self, value, **fields):
        """Do as `verdict` for a reader with ``lww``."""
        self.history.last_reads[:] = [LastRead(Read("get", next(self.ticks), next(self.ticks), {}, **fields), value)]
        finding = judge(self.history)
        return finding and finding.name


@pytest.fixture
def script():
    return Script()


@pytest.mark.parametrize(("clock_error_ns", "verdict"), [(0, "not-last"), (100, None)])
def test_the_later_sibling_comes_last_unless_the_clocks_cannot_tell(clock_error_ns, verdict):
    script = Script(clock_error_ns)
    a, b = script.write(value=b"a"), script.write(value=b"b")
    assert script.verdict(a, b) is None
    assert script.verdict(b, a) == verdict
    assert script.last_verdict(b"b") is None
    assert script.last_verdict(b"a") == verdict


def test_lww_shows_nothing_only_after_a_delete(script):
    assert script.last_verdict(None) is None
    script.write(value=b"a")
    assert script.last_verdict(None) == "lost"
    assert script.last_verdict(b"b") == "phantom"
    script.write(delete=True, overwrite=True)
    assert script.last_verdict(None) is None
    assert script.last_verdict(b"a") == "not-last"


def test_a_pipeline_has_an_order_although_its_commands_are_in_flight_together(script):
    a = script.send(value=b"a", overwrite=True)
    b = script.send(value=b"b", overwrite=True, follows=(a,))
    script.ack(a)
    assert script.last_verdict(b"a", follows=(a,), precedes=(b,)) is None
    assert script.last_verdict(b"b", follows=(a,), precedes=(b,)) == "overtaken"
    script.ack(b)
    assert script.last_verdict(b"a") == "not-last"


def test_puts_survive_as_siblings(script):
    a, b = script.write(), script.write()
    assert script.verdict(a, b) is None
    assert script.verdict(b) == "lost"
    assert script.verdict(b, strict=False) is None


def test_exactly_one_of_two_concurrent_overwrites_stays(script):
    a, b = map(script.ack, [script.send(overwrite=True), script.send(overwrite=True)])
    assert [script.verdict(*shown) for shown in ([a], [b], [], [a, b])] == [None, None, "lost", "stale"]
    script.read(a)
    assert [script.verdict(a), script.verdict(b)] == [None, "no-order"]


def test_a_history_that_repeats_a_read_many_times_gets_a_verdict(script):
    a, b = map(script.ack, [script.send(overwrite=True), script.send(overwrite=True)])
    for _ in range(2000):
        script.read(a)
    assert [script.verdict(a), script.verdict(b)] == [None, "no-order"]


def test_an_overwrite_replaces_earlier_writes_and_no_later_one(script):
    a, b, c = script.write(), script.write(overwrite=True), script.write()
    assert [script.verdict(*shown) for shown in ([b, c], [a, b, c], [b], [c])] == [None, "stale", "lost", "lost"]


def test_a_loser_stays_gone_when_the_winner_is_updated(script):
    a, b = script.write(), script.write(overwrite=True)
    c = script.write(b)
    assert [script.verdict(*shown) for shown in ([c], [a, c], [b, c])] == [None, "stale", "revived"]


def test_an_uncertain_write_may_count_but_excuses_no_loss_unless_it_does(script):
    a = script.write()
    b, c = script.send(a), script.send(overwrite=True)
    assert [script.verdict(*shown) for shown in ([a], [b], [c], [])] == [None, None, None, "lost"]
    b.refused = True
    assert script.verdict(b) == "phantom"


@pytest.mark.parametrize(("clock_error_ns", "verdict"), [(100, None), (0, "lost")])
def test_only_clocks_order_two_plain_puts(clock_error_ns, verdict):
    script = Script(clock_error_ns)
    overwrite, first, _second = script.send(overwrite=True), script.write(), script.write()
    assert script.verdict(overwrite, first) == verdict


@pytest.mark.parametrize(
    ("clock_error_ns", "second", "verdict"),
    [
        (100, {"overwrite": True}, "stale"),
        (100, {"overwrite": True, "retried": True}, "retried-overwrite"),
        (0, {"overwrite": True, "retried": True}, "stale"),
        (100, {"retried": True}, "lost"),
        (100, {"strict": False}, None),
        (0, {"strict": False}, "lost"),
    ],
)
def test_when_timestamps_may_let_the_earlier_overwrite_win(clock_error_ns, second, verdict):
    script = Script(clock_error_ns)
    first = script.write(overwrite=True)
    script.write(**second)
    assert script.verdict(first, final=True) == verdict


@pytest.mark.parametrize(
    ("retried", "further", "verdict"), [(True, 5, "stranded-retry"), (True, 4, "revived"), (False, 5, "revived")]
)
def test_a_replaced_write_may_return_only_as_a_stranded_retry(script, retried, further, verdict):
    first = last = script.send(retried=retried)
    for _ in range(further):
        last = script.write(last)
    assert script.verdict(first, last) == verdict


def test_a_value_expires_on_time_unless_it_is_touched(script):
    a = script.write(ttl_ns=1000)
    assert [script.verdict(a), script.verdict(), script.verdict(a, days=2)] == [None, "lost", "touch-misplaced"]
    touch = script.send(a, touch=True, ttl_ns=2 * DAY_S * SECOND)
    script.ticks = count(2000)
    assert [script.verdict(a), script.verdict(), script.verdict(a, days=2)] == ["expired", None, None]
    script.ack(touch)
    assert [script.verdict(a), script.verdict(), script.verdict(a, days=2)] == ["touch-lost", "lost", None]


def test_an_atomic_key_must_be_linearizable():
    put, get = Operation("set", 1, b"a", ended_ns=3, outcome="ok"), Operation("get", 2, ended_ns=5, outcome="ok")
    assert judge(History(0, atomic=[put, get])) is None
    get.started_ns = 4
    assert judge(History(0, atomic=[put, get])).name == "not-linearizable"


def test_each_law_of_merge_is_checked():
    records = [Record().put(actor=n, counter=1, time=n, write_id=bytes([n]) * 16, value=b"v") for n in (1, 2, 3)]

    def rock_paper_scissors(a, b):
        return a if (records.index(a) - records.index(b)) % 3 == 1 else b

    assert broken_law(records) is None
    assert broken_law(records, lambda _a, _b: Record())[0] == "merge-not-idempotent"
    assert broken_law(records, lambda a, _b: a)[0] == "merge-not-commutative"
    assert broken_law(records, rock_paper_scissors)[0] == "merge-not-associative"


def records_around_a_retry(remembered):
    """Return a retry, the write that has replaced its original, and a later write that carries other names."""
    name = name_of(b"r" * 16)
    return [
        Record([(name, 1, 1)], [(name, 1, 1, b"r" * 16, b"retry")]),
        Record([(1, 2, 2)], [(1, 2, 2, b"a" * 16, b"next", [name])]),
        Record([(1, 9, 9)], [(1, 9, 9, b"b" * 16, b"last", remembered)]),
    ]


def test_the_order_of_merging_may_decide_on_a_retry_only_once_four_other_names_are_remembered():
    assert broken_law(records_around_a_retry([5, 6, 7, 8]))[0] == "stranded-retry"
    assert broken_law(records_around_a_retry([5, 6, 7]))[0] == "merge-not-associative"
    assert broken_law(records_around_a_retry([5, 6, 7, name_of(b"r" * 16)])) is None


def test_a_stranded_retry_does_not_excuse_a_difference_in_another_write():
    retry, replacing, last = records_around_a_retry([5, 6, 7, 8])
    both = retry.merge(replacing)

    def losing_the_last_write(a, b):
        merged = a.merge(b)
        return Record(merged.context, retry.versions) if a.digest() == both.digest() and b is last else merged

    records = (retry, replacing, last)
    assert broken_law(records, losing_the_last_write) == ("merge-not-associative", records)
