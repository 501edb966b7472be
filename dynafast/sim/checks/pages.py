"""What a PAGE covers, and which seats it must hear, according to docs/internals/feed.md."""

from typing import Any

from dynafast.protocol import Op, cursor_parts, partition_at
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import partition_range

LOCAL_PAGES = (Op.LOCAL_PAGE, Op.WIDE_LOCAL_PAGE)
PAGES = (Op.PAGE, Op.WIDE_PAGE, *LOCAL_PAGES)


def seats_to_read(sim: SimulatedCluster) -> int:
    """Return how many seats of each region a copy must hear. They meet every write that W seats have acknowledged."""
    options = sim.options
    return max(options.r, options.replicas - options.w + 1)


def regions_read(sim: SimulatedCluster, page: Served) -> range:
    """Return the numbers of the regions whose seats a page reads."""
    own = page.host.region
    return range(own, own + 1) if page.op in LOCAL_PAGES else voting_regions(sim)


def voting_regions(sim: SimulatedCluster) -> range:
    """Return the numbers of the regions whose seats vote."""
    primary = sim.facts.primary_region
    return range(sim.facts.region_count) if primary is None else range(primary, primary + 1)


def _keys_read(sim: SimulatedCluster, page: Served, result: dict[str, Any]) -> tuple[bytes, bytes]:
    """Return the lowest object key that a page covers, and the lowest one beyond it."""
    _, cursor, end, *_ = page.fields
    partition, after = (0, b"") if cursor is None else cursor_parts(cursor)
    start = (after or partition_range(partition, sim.options.partitions)[0]) + b"\0"
    if result["cursor"] is not None:
        return start, cursor_parts(result["cursor"])[1] + b"\0"
    return start, partition_range(0, 1)[1] if end is None else end.to_bytes(8, "big")


def partitions_read(sim: SimulatedCluster, page: Served, result: dict[str, Any]) -> range:
    """Return the partitions of which a page covers a part."""
    start, end = _keys_read(sim, page, result)
    # No object key is as short as a position with one more byte of zero, so a page that ends there covers none at it.
    last = int.from_bytes(end[:8], "big") - (end[8:] in (b"", b"\0"))
    count = sim.options.partitions
    return range(partition_at(int.from_bytes(start[:8], "big"), count), partition_at(last, count) + 1)
