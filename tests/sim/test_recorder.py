"""A film shows a run, and does not change it."""

from dynafast.sim.recorder import Film
from dynafast.sim.registry import play
from dynafast.sim.run import simulate


def test_a_filmed_run_is_the_same_run() -> None:
    film = Film()
    assert simulate(5, ops=200, film=film).digest == simulate(5, ops=200).digest
    shown = film.cut("Seed 5", None, "dynafast sim --seed 5")
    assert shown["broken"] is None
    assert {kind for _, _, _, kind, _ in shown["messages"]} >= {"ask", "write", "answer"}
    assert any(about for *_, about in shown["messages"])
    assert all(shown[rows] for rows in ("states", "walls", "rings", "events", "copies"))


def test_a_failed_run_is_about_the_key_whose_promise_is_broken() -> None:
    film = Film()
    violation, _ = play("frame-delayed-past-a-reaping", film=film, bugs=["late-frame"])
    assert violation is not None
    shown = film.cut("Scenario", violation, "")
    assert shown["broken"]["promise"] == violation.invariant
    assert shown["key"] == "key"
    assert {machine for _, machine, copy in shown["copies"] if copy is not None}
