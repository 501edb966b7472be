"""SLAs, the search for a rate, the check of free space, and what a benchmark concludes."""

import threading

import pytest

from dynafast.errors import ConfigError
from dynafast.load import page, search
from dynafast.load.errors import LoadError
from dynafast.load.histogram import Histogram
from dynafast.load.outcome import Outcome, Point, Trial
from dynafast.load.result import Result
from dynafast.load.settings import RATE_MAX, Settings
from dynafast.load.sla import Sla
from dynafast.load.space import OVERHEAD, check_space
from dynafast.load.watch import repeating
from dynafast.load.workload import Workload

MS = 1_000_000
SLA = Sla.parse("p99.9=0.3s")
SETTINGS = Settings(workload=Workload(), slas=(SLA,), find_rate=True)


@pytest.mark.parametrize(
    ("fast", "slow", "failed", "word"),
    [
        (0, 0, 0, "not shown"),
        (999, 0, 0, "not shown"),
        (999, 1, 0, "met"),
        (999, 0, 1, "met"),
        (1997, 1, 1, "missed"),
        (1998, 1, 1, "met"),
        (0, 0, 5, "missed"),
    ],
)
def test_one_request_in_a_thousand_may_be_slow_or_fail(fast, slow, failed, word):
    met, text = SLA.judge(Histogram([(299 * MS, fast), (301 * MS, slow)]), failed)
    assert (met, text.partition(":")[0]) == (word == "met", f"SLA p99.9=300ms {word}")


@pytest.mark.parametrize("text", ["", "p99=300", "99=3ms", "p999=3ms", "p0=3ms", "p99=0ms", "p99=-1ms", "p99=200s"])
def test_a_malformed_sla_is_refused(text):
    with pytest.raises(ConfigError, match="SLA"):
        Sla.parse(text)


@pytest.mark.parametrize("capacity", [1, 7, 999, 1000, 23_456, 9_000_000, RATE_MAX])
def test_the_search_comes_close_although_each_rate_misses_once(capacity):
    tried = []

    def meets(rate):
        tried.append(rate)
        return rate <= capacity and tried.count(rate) > 1

    assert capacity / search.PRECISION <= search.find_rate(meets, 1, RATE_MAX) <= capacity
    assert max(tried) <= max(2 * capacity, search.FIRST_RATE)


def test_the_search_stays_within_its_bounds():
    assert search.find_rate(lambda rate: rate < 100, 100, 5000) is None
    assert search.find_rate(lambda _: True, 100, 5000) == 5000


@pytest.mark.parametrize(("hosts", "fitting"), [("abc", 300), ("aab", 150), ("aaa", 100)])
def test_nodes_on_one_disk_share_its_space(hosts, fitting):
    member = {"alive": True, "seats": 8, "disk": {"size": 10**9, "spare": 600_000}}
    members = [member | {"name": host, "address": f"{host}:1"} for host in hosts]
    status = {"cluster": {"partitions": 8}, "members": [*members, {"alive": False}]}
    check_space(status, fitting, 1000 - OVERHEAD)
    with pytest.raises(LoadError, match="can spare 600 kB"):
        check_space(status, fitting + 1, 1000 - OVERHEAD)


def trial(offered=1000, **metrics):
    return Trial(
        SETTINGS, Result(offered=offered, done=2000, latency={"read": Histogram([(20 * MS, 2000)])}, **metrics)
    )


def test_unsent_requests_count_and_a_wrong_value_fails_a_whole_search():
    assert trial(failed=1, unsent=1).met
    assert not trial(failed=1, unsent=2).met
    assert Outcome(SETTINGS, "", [trial(), trial(2000), trial(4000, failed=9)]).json()["found_rate"] == 2000
    assert Outcome(SETTINGS, "", [trial(wrong=1), trial(), trial(2000)]).json()["found_rate"] is None


def test_a_busy_or_late_generator_is_named_as_the_bottleneck():
    assert trial(client_cores=0.5, lag=Histogram([(5 * MS, 2000)])).bottleneck is None
    assert "--processes" in trial(client_cores=0.95).bottleneck
    assert "15.0 ms late" in trial(lag=Histogram([(15 * MS, 2000)])).bottleneck


@pytest.mark.parametrize(("failed", "named"), [(0, "n3 for 2.1 s"), (9, "n3 for 2.1 s, n1 for 0.3 s")])
def test_a_short_silence_is_named_only_if_a_target_was_missed(failed, named):
    load = trial(failed=failed, silences={0: 0.3, 1: 0.1, 2: 2.14})
    load.node_names = ("n1", "n2", "n3")
    (note,) = [note for note in load.notes() if note.startswith(f"Stopped responding: {named}. ")]
    assert ("Overload can cause that" in note) == bool(failed)


def test_the_page_of_a_total_failure_shows_texts_as_text():
    failed = Trial(SETTINGS, Result(offered=9, failed=9, errors={"<img>": 9}), [Point(1, 0, 9, 0, 0, 0)])
    html = page.render(Outcome(SETTINGS, "", [failed]), "<img>")
    assert (html.count("<img"), html.count("&lt;img"), html.count('class="failures"')) == (0, 2, 1)


def test_an_interrupted_search_shows_its_best_load_but_does_not_pass():
    result = Result(offered=1000, done=1000, latency={"read": Histogram([(MS, 1000)])})
    trials = [Trial(SETTINGS, result), Trial(SETTINGS, result, is_interrupted=True)]
    outcome = Outcome(SETTINGS, "bench/", trials, is_interrupted=True)
    assert ([trial.met for trial in trials], outcome.main is trials[0], outcome.met) == ([True, False], True, False)
    assert "interrupted. The highest rate that had met the SLA was 1,000/s" in list(outcome.verdicts())[-1].text


@pytest.mark.parametrize(
    ("only_reads", "error", "waits"),
    [(True, KeyboardInterrupt, False), (True, LoadError, True), (False, KeyboardInterrupt, True)],
)
def test_only_ctrl_c_leaves_a_repeated_read_behind(only_reads, error, waits):
    begun, ended, released, finished = (threading.Event() for _ in range(4))

    def action():
        begun.set()
        (ended if waits else released).wait(30)
        released.wait(0.05)
        finished.set()

    def interrupt():
        with repeating(action, 0, ended, only_reads=only_reads):
            begun.wait()
            raise error("ended")

    with pytest.raises(error):
        interrupt()
    assert finished.is_set() == waits
    released.set()
