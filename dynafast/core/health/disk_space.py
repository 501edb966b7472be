"""The field ``disk`` of heartbeats and of STATUS: how much space a node has."""

from dynafast.protocol import is_uint
from dynafast.storage.interface import Space


def space_to_wire(space: Space | None) -> dict[str, int] | None:
    """Return the field ``disk`` of heartbeats and of STATUS."""
    return None if space is None else space._asdict()


def space_from_wire(disk: object) -> Space | None:
    """Return the space in such a field; None if it is malformed, or missing as in earlier releases."""
    match disk:
        case {"size": size, "free": free, "spare": spare} if is_uint(size) and is_uint(free) and is_uint(spare):
            return Space(size, free, spare)
    return None
