"""The injected bugs of spreading replicas over zones."""

from dynafast.core.cluster.entries import Entry
from dynafast.core.transfer.needs import Needs
from dynafast.sim.bugs.patches import Bug, expecting, instead


def _first_giver(needs: Needs, partition: int) -> bytes | None:
    groups = needs._cluster.seat_groups(partition)
    own = needs._cluster.own.id
    return next((owner for group in groups for owner in group.owners if group.may_give(owner, own)), None)


BUGS = {
    "weights-outrank-zones": Bug(
        "largest-zone-is-lost", ("zone-margin",), instead(Entry, "is_of_0_6", property(lambda _entry: True))
    ),
    "placement-ignores-0-6": Bug(
        "unequal-zones-roll-back-and-upgrade",
        expecting("all nodes follow"),
        instead(Entry, "is_of_0_6", property(lambda _entry: False)),
    ),
    "seat-from-another-zone": Bug(
        "each-zone-gets-a-machine-at-once", expecting("no zone has two seats"), instead(Needs, "giver", _first_giver)
    ),
}
