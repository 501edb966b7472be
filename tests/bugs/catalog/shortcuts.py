"""Bugs in the shortcuts that an atomic change can take."""

from dynafast._ext.request import one_trip
from dynafast.sim.bugs.patches import Bug, Patch, expecting, instead

WRONG = ("linearizable", "quorums-overlap")


def _always(rule: str) -> Patch:
    return instead(one_trip, rule, lambda *_given: True)


BUGS = {
    "no-effect-at-own-record": Bug("delete-at-a-stale-replica", (*WRONG, *expecting("the delete finds"))),
    "propose-before-sync": Bug("proposal-before-its-promise", ("promise-is-synced", *expecting("waits for its disk"))),
    "propose-on-any-base": Bug(
        "change-at-a-stale-replica", (*WRONG, *expecting("builds on")), _always("is_base_current")
    ),
    "leader-votes-first": Bug(
        "change-at-a-stale-replica", (*WRONG, *expecting("builds on")), _always("may_leader_vote")
    ),
    "propose-without-seat": Bug(
        "proposal-from-a-former-replica", (*WRONG, *expecting("was read")), _always("are_majority")
    ),
    "retract-unrefused-proposal": Bug(
        "proposal-without-responses",
        ("refused-is-nothing", *WRONG, *expecting("is unknown")),
        _always("is_stored_nowhere"),
    ),
}
