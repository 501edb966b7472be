"""The shares of the hosts in release 0.6.0, where weights outrank zones. This module is needed for 0.6.0 only.

A node of 0.6.0 hands seats only to the targets that it computes itself. So all nodes use these shares while one member
runs that release, and they must never change.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from fractions import Fraction

# A share may grow by this factor for the sake of distinct zones.
_STRETCH = Fraction(106, 100)


def stretched(zones: Sequence[str], fair: Sequence[Fraction]) -> list[Fraction] | None:
    """Return *fair*, with a little moved from heavy zones to light ones, or None if nothing can be moved.

    Both arguments have one item for each host. A heavy zone has more than one replica per partition, a light one less.
    """

    def by_zone(amounts: Iterable[Fraction]) -> dict[str, Fraction]:
        sums: dict[str, Fraction] = defaultdict(Fraction)
        for zone, amount in zip(zones, amounts, strict=True):
            sums[zone] += amount
        return sums

    totals = by_zone(fair)
    growth = [min(Fraction(1), share * _STRETCH) - share for share in fair]
    headroom = by_zone(growth)
    spare = by_zone(share if share < 1 else Fraction(0) for share in fair)
    taking = {zone: min(headroom[zone], max(Fraction(0), 1 - total)) for zone, total in totals.items()}
    giving = {zone: min(spare[zone] / 2, max(Fraction(0), total - 1)) for zone, total in totals.items()}
    taken = sum(taking.values(), Fraction(0))
    given = sum(giving.values(), Fraction(0))
    moved = min(taken, given)
    if not moved:
        return None
    shares = []
    for zone, share, more in zip(zones, fair, growth, strict=True):
        if giving[zone] and share < 1:
            share -= share * giving[zone] / spare[zone] * moved / given
        elif taking[zone]:
            share += more * taking[zone] / headroom[zone] * moved / taken
        shares.append(share)
    return shares
