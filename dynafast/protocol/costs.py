"""What requests cost a node, in units of one small request. ``dynafast top`` ranks by this."""

from collections.abc import Sequence

# Admission counts a large value alike.
BYTES_PER_REQUEST = 8192
RECORDS_PER_REQUEST = 4


def cost_of(load: Sequence[float]) -> float:
    """Return the cost of a *load*, which begins with its requests, writes, bytes and records."""
    requests, _writes, size, records = load[:4]
    return requests + size / BYTES_PER_REQUEST + records / RECORDS_PER_REQUEST
