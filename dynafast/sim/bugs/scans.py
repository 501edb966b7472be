"""The injected bugs of a scan's quorum."""

from dataclasses import replace

from dynafast.core.requests import selection
from dynafast.core.requests.scan import Scans
from dynafast.core.requests.selection import Selection
from dynafast.sim.bugs.patches import Bug, Function, around, instead


def _shrink_to_hosts(page: Function, scans: Scans, connection: object, wanted: Selection) -> object:
    return page(scans, connection, replace(wanted, need=min(wanted.need, scans.cluster.view.most)))


BUGS = {
    "scan-counts-hosts": Bug(
        "scan-without-the-seat-of-a-leaving-node", ("story: no quorum",), around(Scans, "_page", _shrink_to_hosts)
    ),
    "atomic-scan-counts-r": Bug(
        "atomic-scan-at-a-stale-replica", ("story: no majority",), instead(selection, "atomic_quorum", lambda _facts: 1)
    ),
}
