"""Controls which records a node must read from the disk, and when those reads finish."""

from dynafast.errors import StoreError
from tests.core.harness import Cluster, Member


def turn_cold(cluster: Cluster, *, reading: bool = False) -> None:
    """From now on everything is on the disk alone; reads of it hang unless *reading*."""
    for member in cluster.members:
        member.store.cold = None
        member.reading = reading


def finish(member: Member, found: list[bytes | StoreError | None] | None = None) -> None:
    """Read what waits, and hand in that, or *found* in its place."""
    keys = member.node.take_reads()
    result = member.store.get_many(keys) if found is None else found
    member.cluster.enter(member)
    member.node.read(keys, result)
    member.cluster.pump(member)
