"""Runs with ``--sla`` fail if a call waits 300 ms for one faulty machine, and tolerate only what the manual does."""

import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.sla.faults import CUT_FROM_BOTH, CUT_FROM_CLIENTS, CUT_FROM_PEERS, FROZEN, KILLED, SLOW_DISK
from dynafast.sim.sla.kinds import KINDS, UPDATE, LibraryKind
from dynafast.sim.sla.limits import FaultPeriod, TimedCall, worst_misses
from dynafast.sim.sla.run import REPETITIONS, draws_sla, simulate_sla

PERIODS = [FaultPeriod(10 * SECOND, 20 * SECOND)]


@pytest.mark.parametrize("fault", [KILLED, FROZEN, CUT_FROM_PEERS, CUT_FROM_BOTH, SLOW_DISK])
def test_a_call_that_needs_the_faulty_machine_fails_the_run(monkeypatch, fault):
    slow = LibraryKind([lambda call, key: call.put(key, b"", overwrite=True, pw=3, dw=3)])
    monkeypatch.setitem(KINDS, "put to all", slow)
    result = simulate_sla(1, nodes=3, faults=[fault], kinds=["put to all"])
    assert result.faults == {fault: REPETITIONS}
    assert result.violation.invariant == "meets-sla"
    assert f" {fault}: put to all " in result.violation.detail
    assert " ms into fault " in result.violation.detail


@pytest.mark.parametrize(
    ("kind", "fault", "began_s", "took_ms", "traits", "misses"),
    [
        ("get", FROZEN, 11, 300, {}, False),
        ("get", FROZEN, 11, 301, {}, True),
        ("get", FROZEN, 21, 301, {}, True),
        ("get", FROZEN, 11, 1, {"error": "UnavailableError"}, True),
        (UPDATE, FROZEN, 11, 1200, {}, False),
        (UPDATE, FROZEN, 11, 1201, {}, True),
        (UPDATE, FROZEN, 21, 301, {}, True),
        (UPDATE, FROZEN, 11, 301, {"is_homed": False}, True),
        (UPDATE, CUT_FROM_PEERS, 11, 1200, {}, False),
        (UPDATE, CUT_FROM_BOTH, 11, 1201, {}, True),
        (UPDATE, CUT_FROM_CLIENTS, 11, 301, {}, True),
        (UPDATE, KILLED, 11, 301, {}, True),
        ("SET", CUT_FROM_PEERS, 11, 1200, {"is_local": True}, False),
        ("SET", CUT_FROM_PEERS, 11, 1201, {"is_local": True}, True),
        ("SET", CUT_FROM_PEERS, 11, 301, {}, True),
        ("SET", SLOW_DISK, 11, 301, {"is_local": True}, True),
    ],
)
def test_the_limits(kind, fault, began_s, took_ms, traits, misses):
    began_ns = began_s * SECOND
    call = TimedCall(kind, began_ns, began_ns + took_ms * MS, None, is_homed=True)._replace(**traits)
    assert worst_misses([call], fault, PERIODS) == [call] * misses


@pytest.mark.parametrize("seed", [23, 33, 273])
def test_a_worker_strands_no_copy_when_another_has_noticed_the_cut_of_their_machine(seed):
    kinds = ["atomic SET NX", "atomic INCR", "atomic HSET"]
    result = simulate_sla(seed, nodes=5, faults=[CUT_FROM_PEERS], kinds=kinds)
    assert result.options.workers == 2
    assert result.violation is None


def test_the_replay_repeats_what_the_seed_has_drawn():
    drawn = json.loads(CliRunner().invoke(sim, ["--sla", "--seed", "3", "--json"]).output)
    again = json.loads(CliRunner().invoke(sim, [*drawn["replay"].split()[2:], "--json"]).output)
    assert drawn["ops"] > 100
    assert again["digest"] == drawn["digest"]


def test_a_slow_path_fails_an_ordinary_seed_that_draws_an_sla_run(monkeypatch):
    seed = next(filter(draws_sla, range(1, 100)))
    monkeypatch.setattr("dynafast.cli.sim.simulate", lambda *_, **__: SimpleNamespace(violation=None))
    monkeypatch.setattr("dynafast.sim.sla.limits.LIMIT_NS", 0)
    result = CliRunner().invoke(sim, ["--seed", str(seed)])
    assert result.exit_code == 1
    assert "invariant meets-sla: " in result.output
    assert " --sla --faults " in result.output


@pytest.mark.parametrize("words", ["--nodes 2", "--regions 2", "--feed", "--ops 5", "--explore", "--faults clog"])
def test_options_that_do_not_apply_are_refused(words):
    result = CliRunner().invoke(sim, ["--sla", *words.split()])
    assert result.exit_code != 0
    assert "--sla" in result.output + str(result.exception)
