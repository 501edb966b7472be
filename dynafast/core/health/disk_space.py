"""The field ``disk`` of heartbeats and of STATUS: how much space a node has."""

from dynafast.protocol.messages import DiskReport
from dynafast.storage.interface import Space


def space_to_wire(space: Space | None) -> DiskReport | None:
    """Return the field ``disk`` of heartbeats and of STATUS."""
    return None if space is None else DiskReport(size=space.size, free=space.free, spare=space.spare)


def space_from_wire(disk: DiskReport | None) -> Space | None:
    """Return the space in such a field."""
    return None if disk is None else Space(**disk)
