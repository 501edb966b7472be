"""A film shows a run, and does not change it."""

import pytest

from dynafast.sim.recorder import Recorder
from dynafast.sim.registry import play
from dynafast.sim.run import simulate


def test_a_filmed_run_is_the_same_run() -> None:
    recorder = Recorder()
    options = {"nodes": 3, "ops": 200, "faults": frozenset({"kill", "partition", "join"})}
    assert simulate(5, **options, recorder=recorder).digest == simulate(5, **options).digest
    shown = recorder.cut("Seed 5", None, "dynafast sim --seed 5")
    assert shown["broken"] is None
    assert {kind for _, _, _, kind, _ in shown["messages"]} >= {"ask", "write", "answer"}
    assert any(about for *_, about in shown["messages"])
    assert all(shown[rows] for rows in ("states", "walls", "rings", "events", "copies"))


@pytest.mark.compiled_bugs
def test_a_failed_run_is_about_the_key_whose_promise_is_broken() -> None:
    recorder = Recorder()
    violation, _ = play("frame-delayed-past-a-reaping", recorder=recorder, bugs=["late-frame"])
    assert violation is not None
    shown = recorder.cut("Scenario", violation, "")
    assert shown["broken"]["promise"] == violation.invariant
    assert shown["key"] == "key"
    assert {machine for _, machine, copy in shown["copies"] if copy is not None}
