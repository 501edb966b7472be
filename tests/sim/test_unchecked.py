"""A history on which the search gives up is reported."""

import pytest
from click.testing import CliRunner

from dynafast.cli.sim import sim


@pytest.mark.parametrize(
    ("bound", "flags", "subject"),
    [
        ("checks.atomic.SEARCHED_MAX", ["--ops", "300"], "atomic key"),
        ("dynamodb.history.SEARCHED_MAX_COUNT", ["--ops", "20", "--dynamodb"], "group"),
    ],
)
def test_each_history_is_named_and_counted(monkeypatch, bound, flags, subject):
    options = ["--seed", "2", "--nodes", "3", "--faults", "none", *flags]
    assert "unchecked" not in CliRunner().invoke(sim, options).output
    monkeypatch.setattr(f"dynafast.sim.{bound}", 1)
    lines = CliRunner().invoke(sim, options).output.splitlines()
    named = [line for line in lines if line.startswith("unchecked: seed=2") and subject in line]
    assert named
    assert lines[-1].endswith(f" unchecked={len(named)}")
