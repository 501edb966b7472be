"""The node's own checks stop it when a bug is injected."""

import pytest

from dynafast._ext.invariants import enforce
from dynafast.errors import InvariantViolation
from dynafast.sim.registry import bugs, injected, scenarios


@pytest.mark.parametrize(
    ("bug", "message"),
    [
        ("ack-before-w", "fewer seats or hosts than its quorum"),
        ("ack-before-flush", "before its fsync"),
        ("vote-before-flush", "before its fsync"),
        ("change-alone-unsynced", "before its fsync"),
        ("accept-known", "take back a promise"),
        ("page-accepted-below", "take back a promise"),
        ("page-overwrites", "a record that it has not seen"),
    ],
)
@pytest.mark.compiled_bugs
def test_the_node_stops_before_it_does_harm(bug, message):
    function, stage = scenarios()[bugs()[bug].scenario]
    with injected([bug]):
        enforce(True)
        with pytest.raises(InvariantViolation, match=message):
            stage.play(function, None)


@pytest.mark.compiled_bugs
def test_the_checks_are_off_only_while_a_bug_is_injected():
    with injected([]):
        assert enforce(True)
    with injected(["ack-before-w"]):
        assert not enforce(False)
    assert enforce(True)
