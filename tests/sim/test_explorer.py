"""The explorer's machinery: schedules replay and shrink, faults take effect, and injected bugs are found."""

import json
import shlex

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.errors import ConfigError
from dynafast.sim.explore.adversary import Adversary
from dynafast.sim.explore.schedule import Schedule, Shape
from dynafast.sim.explore.search import batches, explore, has_failure
from dynafast.sim.explore.shrink import shrink
from dynafast.sim.explore.trial import Rig, Trial, replay
from dynafast.sim.parallel import in_parallel


def played(text):
    schedule = Schedule.parse(text)
    trial = Trial(Rig(schedule.setup.shape), schedule.setup)
    assert trial.run(schedule.steps) == []
    return trial


def test_schedules_of_a_shared_cluster_take_the_same_course_on_a_new_one():
    """A few do not, since the id of a request decides whether it is among the 3 % of gets that ask all replicas."""
    rig, same = Rig(Shape(4)), 0
    for seed in range(20):
        adversary = Adversary(seed, ["skew", "drop", "suspect", "reset", "fallback"])
        drawn = Trial(rig, adversary.setup)
        drawn.run(adversary.steps(drawn))
        schedule = Schedule.parse(str(drawn.schedule))
        again = Trial(Rig(Shape(4)), schedule.setup)
        again.run(schedule.steps)
        same += (again.schedule, again.history.outcomes) == (drawn.schedule, drawn.history.outcomes)
    assert same >= 18


def test_a_check_that_crashes_names_its_seed_and_schedule(monkeypatch):
    monkeypatch.setattr("dynafast.sim.explore.trial.judge", lambda _history: 1 / 0)
    with pytest.raises(ZeroDivisionError, match="at seed 7, in this schedule: key"):
        explore(range(7, 9))


def test_faults_take_effect():
    [write] = played("key A:put A>0").history.writes
    assert write.strict
    assert not write.retried
    assert played("key A:put A>0 drop:A").history.writes[0].retried
    assert played("key A:put A>0 hedge:A").history.writes[0].retried
    assert played("key A:redis-set,via=1 A>1 skip:10 1>2").history.writes[0].retried
    assert not played("key,fallback suspect:01 suspect:02 A:put A>0").history.writes[0].strict
    assert not played("key A:put,ttl_ms=300 A>0 wait:400").history.reads[-1].shown
    assert played("key A:put A>0 B:remove,r=1 B>0 0~B B>0 gc").collected
    assert not played("key A:put A>0 gc").collected


def test_shrinking_keeps_only_what_the_failure_needs():
    def fails(schedule):
        return all(part in str(schedule) for part in ("item", "B:get", "r=1", "0>2"))

    schedule = Schedule.parse("key,ids=7,item A:put A>0 0>1 B:get,via=1/2,r=1 drop:A 0>2 2~0 wait:10")
    assert str(shrink(schedule, fails)) == "key,item B:get,r=1 0>2"


@pytest.mark.compiled_bugs
def test_an_injected_bug_is_found_and_shrunk_and_its_command_replays_it():
    found = CliRunner().invoke(
        sim, ["--explore", "--seed", "1", "--count", "5", "--faults", "none", "--break", "lww-merge", "--json"]
    )
    assert found.exit_code == 1
    for name, failure in json.loads(found.output)["failures"].items():
        words = shlex.split(failure["replay"])
        replayed = CliRunner().invoke(sim, words[2:])
        assert replayed.exit_code == 1
        assert f"{name}: {failure['detail']}" in replayed.output
        schedule = Schedule.parse(words[-1])
        assert len(schedule.steps) < 20
        assert replay(schedule) == []


@pytest.mark.parametrize(
    ("bug", "faults", "finding"),
    [
        ("write-overtakes-get", ["pipeline", "timers"], "overtaken"),
        ("copies-keep-their-times", ["freeze", "lww"], "not-last"),
        ("stamp-without-lead", ["distant", "hedge"], "lost"),
    ],
)
@pytest.mark.compiled_bugs
def test_a_fault_of_a_late_message_is_found(bug, faults, finding):
    tallies = (explore(range(first, first + 25), faults, [bug]) for first in range(0, 2000, 25))
    found = next(tally for tally in tallies if tally.findings[finding])
    assert not has_failure(replay(found.examples[finding].schedule))


@pytest.mark.compiled_bugs
def test_a_no_that_a_stalled_copy_overturns_is_found():
    tallies = (explore(seeds, ["stall"], ["forget-refusal-after-own-copy"]) for seeds in batches(1, 20_000, None))
    assert any(tally.findings["not-linearizable"] for tally in tallies)


def test_the_result_does_not_depend_on_the_number_of_jobs(monkeypatch):
    monkeypatch.setenv("PYTHONSAFEPATH", "1")
    work = [range(10), range(10, 20), range(20, 30)]
    alone, shared = ([tally.outcomes for tally in in_parallel(explore, work, jobs)] for jobs in (1, 2))
    assert alone == shared
    assert list(batches(5, 1500, None)) == [range(5, 1005), range(1005, 1505)]
    assert list(batches(5, None, 0)) == [range(5, 1005)]


@pytest.mark.parametrize(
    "text",
    [
        *("", "A:put", "key,skew=1", "key,item=0", "key A:put,r=x", "key,atomic A:put", "key reset:11", "key 0>7"),
        "key A:redis-get,then=put",
    ],
)
def test_a_malformed_schedule_is_refused(text):
    with pytest.raises(ConfigError, match="invalid schedule at"):
        Schedule.parse(text)


def test_the_last_readers_take_no_name_that_a_schedule_may_use():
    assert not replay(Schedule.parse("key,lww X:put X>0 A:get"))


def test_a_schedule_may_name_the_nodes_of_all_its_regions():
    assert Schedule.parse("key,regions=3 0>7.9 wait:99").steps == ("0>7.9", "wait:99")
    with pytest.raises(ConfigError, match="the nodes are 0 to 5"):
        Schedule.parse("key,regions=2 reset:06")


@pytest.mark.parametrize("words", ["--explore --nodes 5", "--explore --feed", "--replay key --seed 1"])
def test_an_option_that_would_be_ignored_is_refused(words):
    assert "does not apply" in CliRunner().invoke(sim, words.split()).output


def test_seeded_schedules_keep_the_guarantees_and_need_a_fault_to_be_uncertain():
    tally = explore(range(100_000, 100_600))
    assert tally.failed == 0, tally.findings
    assert {outcome for _, has_fault, outcome in tally.outcomes if not has_fault} == {"ok"}


def test_three_leaders_that_outbid_each_other_in_lockstep_back_off():
    played("key,atomic A:atomic-delete,via=1/0 A>1 B:atomic-delete,via=2/1 reset:20 1>2 drop:A A>0 B>2 0>1 gc")


def test_a_touch_does_not_take_the_values_that_its_value_has_replaced_for_siblings():
    """D reads B, which only node 0 has. Its touch then reaches the other two replicas, which still have A and C."""
    schedule = Schedule.parse(
        "key,fallback,step_us=10 suspect:12 A:put-twice,via=1/0 A>1 1>0 suspect:20 B:redis-set C:put,via=2/0 C>2"
        " D:touch,via=3/1 D>3 2>1 0>2 1>0 suspect:30 0~1 B>0 trust:12 3>1 1>0 suspect:10 0~1 1~3 3~D D>3 3>1"
        " 1>2 2~1 1>2 2~1"
    )
    assert replay(schedule) == []


def test_a_retry_whose_name_a_later_record_has_forgotten_counts_as_stranded():
    """Node 1 stores the retry of D. Node 0 replaces the original and four more writes before it hears of that."""
    schedule = Schedule.parse(
        "key suspect:01 A:put-twice,via=1/0 drop:A A>0 C:update C>0 0>2 2~0 D:put-twice D>0 0>2 2~0 E:update,r=1"
        " 0>2 2~0 drop:D F:update,r=1 suspect:10 D>1 1>2 0~C C>0 0~C H:put-twice H>0 0>2 wait:150 C>0 0>2 2~0 0>2 2~1"
        " 2~0 2~0 0~C C>0 0~H H>0 F>0 0~F F>0"
    )
    assert [finding.name for finding in replay(schedule)] == ["stranded-retry"]


def test_a_touch_keeps_a_sibling_that_had_expired_for_its_read():
    """D reads only C, since A has expired. B's retried touch then extends A, before D's touch arrives."""
    schedule = Schedule.parse(
        "key A:put,via=2/1,ttl_ms=300 A>2 wait:150 2>0 B:touch,r=1 B>0 wait:150 C:put 0~B D:touch drop:B"
    )
    assert replay(schedule) == []


@pytest.mark.parametrize(("ttl_ms", "shown"), [(300, {"B", "C"}), (3000, {"A", "B", "C"})])
def test_a_distant_client_touches_exactly_the_siblings_that_it_has_read(ttl_ms, shown):
    """The timestamp of D's touch lags, so it comes before the end of A in either case."""
    last = played(f"key A:put,ttl_ms={ttl_ms} B:put C:put D:touch,away_ms=300 wait:350").history.reads[-1]
    assert {write.name: days for write, days in last.shown.items()} == dict.fromkeys(shown, 4)


def test_updates_that_bypass_the_home_are_no_siblings():
    assert len(played("key C:update D:update,via=1/2").history.reads[-1].shown) == 1


def test_a_retried_overwrite_may_lose_if_its_client_has_the_wrong_time():
    calls = "key B:put B>0 0>1 1~0 0~B wait:1000 F:overwrite,{} hedge:F F>1"
    assert [one.name for one in replay(Schedule.parse(calls.format("behind")))] == ["retried-overwrite"]
    assert replay(Schedule.parse(calls.format("r=2"))) == []


def test_a_put_does_not_count_as_begun_with_the_hedged_one_before_it():
    """The second put begins after B has expired, so it may replace B although a touch revives that."""
    events = "B:overwrite,ttl_ms=300 B>0 C:touch C>0 D:put-twice hedge:D drop:D 0>2 0>2 2~0 2~0 0~C drop:C wait:290"
    assert not replay(Schedule.parse(f"key {events}"))
