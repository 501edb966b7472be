"""Seeds that once failed. A later version gives them other runs, so this file keeps only the newest ones."""

import pytest

from dynafast.sim import draw
from dynafast.sim.faults import clock_faults
from dynafast.sim.run import simulate


def test_a_damaged_record_does_not_wait_for_a_seat_that_waits_for_its_repair(monkeypatch: pytest.MonkeyPatch) -> None:
    """A seat was given to the node with the damaged record, which took none before the record was repaired."""
    monkeypatch.setattr(draw, "_draw_kind", lambda _world: draw.APART["atomic"])
    assert simulate(811928, ops=1000).violation is None


@pytest.mark.parametrize("seed", [3000295, 3001884])
def test_the_history_knows_when_a_repeated_write_may_come_back(seed: int) -> None:
    """One context covered an expired value that no client was shown; one get came before the write that names it."""
    assert simulate(seed, ops=1000).violation is None


def test_the_history_knows_that_deletions_take_the_room_of_names() -> None:
    """A get did not show a deletion, but the next write named it, and so had no room for the repeated write."""
    assert simulate(2979763964, ops=2000).violation is None


def test_the_history_knows_that_unacknowledged_writes_take_the_room_of_names() -> None:
    """The acknowledged write that named the repeated one was replaced by writes whose clients got no answer."""
    assert simulate(149782371, ops=2000).violation is None


def test_an_expired_value_is_not_back_when_its_replacement_was_swept() -> None:
    """The clocks jump by a day, and a new write joins the expired value on a replica that missed its replacement."""
    assert simulate(59100722, ops=300).violation is None


def test_an_overwrite_is_not_written_again_after_its_name_was_forgotten() -> None:
    """It is read and deleted, and further overwrites follow, all before its quorum responds."""
    assert simulate(59100423, ops=300).violation is None


def test_a_healthy_node_may_refuse_an_overwrite_that_was_overtaken():
    """It comes from another region, and its client sends it again."""
    assert simulate(77000312, ops=2000).violation is None


def test_the_history_knows_a_delete_that_was_replaced_within_its_group_commit():
    """The response to a put in the same commit covers the deleted values, and arrives before that to the delete."""
    assert simulate(77000427, ops=1200).violation is None


def test_the_history_knows_that_a_retried_overwrite_keeps_its_timestamp():
    """Its client has not heard yet that the cluster's time has moved ahead, so an earlier overwrite wins."""
    assert simulate(77001164, ops=1800).violation is None


def test_the_final_checks_wait_until_the_operator_has_reset_the_nodes_that_are_ahead():
    """The data comes to rest before the operator first looks at the warnings."""
    assert simulate(77003532, ops=2000).violation is None


def test_a_cluster_does_not_come_to_rest_while_a_node_is_ahead(monkeypatch):
    monkeypatch.setattr(clock_faults, "reset_nodes_ahead", lambda _sim: None)
    assert "is not verified" in str(simulate(77003532, ops=2000).violation)


def test_an_agreement_that_pauses_takes_no_vote_from_a_peer_that_stops():
    assert simulate(77005744, ops=2000, workloads=("feed", "backup")).violation is None
