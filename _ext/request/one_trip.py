"""The rules that keep an atomic change safe when it takes one trip. ``agreement_one_trip.pxi`` has the steps.

They are plain Python, so that the simulator can replace each of them with a bug.

May not: keep state, send, or store. Every function depends on its arguments alone.
"""

from dynafast._ext.request.counting import Quorums


def is_base_current(accepted: int, base: int) -> bool:
    """Whether a seat that has *accepted* this ballot may take a proposal that builds on the state of ballot *base*.

    After PREPARE, the leader would have built on the state with the higher of the two ballots.
    """
    return accepted <= base


def are_majority(own_seats: int, leader_seats: int, quorums: Quorums) -> bool:
    """Whether the promises of this node and of the leader complete the first phase. The seats are given as bits."""
    return quorums.is_majority(own_seats | leader_seats)


def may_leader_vote(acceptances: int) -> bool:
    """Whether the leader may accept its own proposal, once so many other seats have.

    Until one has, the base may be out of date. The leader's vote has the highest ballot, so the next agreement would
    build on it, and drop the changes that the leader has missed.
    """
    return acceptances > 0


def is_stored_nowhere(refusals: int, asked: int) -> bool:
    """Whether a failed proposal can never take effect. A seat that has not responded may have accepted it."""
    return refusals == asked
