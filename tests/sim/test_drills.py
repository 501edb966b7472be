"""A drill fails without the rule that its event is about. CI's fixed runs show that each event passes as it is."""

import json

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.client.calls.items import ItemCalls
from dynafast.core.gc.backlog import Backlog
from dynafast.core.membership.join_server import JoinServer
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.sim.bugs.patches import applied, around, instead, nothing
from dynafast.sim.drills.run import NAMES, SERIES_COUNT, draw_events, simulate_drill
from dynafast.sim.machines.world import SECOND
from tests.corpus.table import FIRST_RUNS, first_runs


def always_forwards(read, call, *given, **options):
    return read(call, *given, **{**options, "reverse": False})


def counting_in_vain(metrics, backlog):
    return {"garbage": {**metrics(backlog)["garbage"], "tombstones": 1}}


def without_permits(ask, changes, *given, reachable_suffice):
    ask(changes, *given, reachable_suffice=True)


BUGS = [
    ("operator_in_a_split", "operators-are-guarded", around(MemberChanges, "_ask_permits", without_permits)),
    ("operator_errs", "operators-are-guarded", instead(JoinServer, "_check_name", nothing)),
    ("records_corrupt", "corruption-heals", instead(CorruptionRepair, "_heal", nothing)),
    ("machine_fails", "results-are-exact", around(ItemCalls, "range_page", always_forwards)),
    ("calls_are_cancelled", "status-is-true", around(Backlog, "metrics", counting_in_vain)),
]


@pytest.mark.parametrize(("event", "invariant", "bug"), BUGS, ids=[event for event, *_ in BUGS])
def test_a_drill_finds_a_bug(event, invariant, bug, monkeypatch):
    monkeypatch.setattr("dynafast.sim.checks.upkeep.SHOWN_NS", SECOND)
    with applied(bug):
        assert simulate_drill(1, events=[event]).violation.invariant == invariant


@pytest.mark.parametrize("series", [0, 7])
def test_a_series_of_seeds_has_each_event_once(series):
    seeds = range(series * SERIES_COUNT, (series + 1) * SERIES_COUNT)
    assert sorted(name for seed in seeds for name in draw_events(seed)) == sorted(NAMES)


@pytest.mark.skipif(not FIRST_RUNS.exists(), reason="a source distribution has no CI")
def test_the_first_runs_have_every_event():
    seeds = [int(run.arguments.split()[-1]) for run in first_runs() if "--drill" in run.arguments]
    assert {name for seed in seeds for name in draw_events(seed)} == set(NAMES)


def test_the_replay_repeats_what_the_seed_has_drawn():
    seed = next(seed for seed in range(SERIES_COUNT) if "clocks_are_reset" not in draw_events(seed))
    drawn = json.loads(CliRunner().invoke(sim, ["--drill", "--seed", str(seed), "--json"]).output)
    again = json.loads(CliRunner().invoke(sim, [*drawn["replay"].split()[2:], "--json"]).output)
    assert drawn["ok"]
    assert again["digest"] == drawn["digest"]


@pytest.mark.parametrize("words", ["--nodes 3", "--sla", "--feed", "--explore", "--faults clog"])
def test_options_that_do_not_apply_are_refused(words):
    result = CliRunner().invoke(sim, ["--drill", *words.split()])
    assert result.exit_code != 0
    assert "--drill" in result.output + str(result.exception)
