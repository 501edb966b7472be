"""The injected bugs of a scan's quorum."""

from dataclasses import replace

from dynafast.core.requests.scan import Scans
from dynafast.core.requests.selection import Selection
from dynafast.sim.bugs.patches import Bug, Function, around, instead


def _shrink_to_hosts(page: Function, scans: Scans, connection: object, charge: object, wanted: Selection) -> object:
    return page(scans, connection, charge, replace(wanted, need=min(wanted.need, scans.cluster.view.most)))


def _one_seat(scans: Scans, _partition: int, votes: list[tuple[int, int]]) -> object:
    return scans.cluster.view.quorums.shortfall(votes, 1, 1)


BUGS = {
    "scan-counts-hosts": Bug(
        "scan-without-the-seat-of-a-leaving-node", ("story: no quorum",), around(Scans, "_page", _shrink_to_hosts)
    ),
    "atomic-scan-counts-r": Bug(
        "atomic-scan-at-a-stale-replica", ("story: no majority",), instead(Scans, "_misses_agreement", _one_seat)
    ),
}
