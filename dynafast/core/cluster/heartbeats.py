"""How often a node sends heartbeats. They get rarer in a large cluster, so that their total rate is bounded."""

from functools import cache

# How often to look at each peer, and how often to send it a heartbeat. With many peers the period is the second number
# times the number of peers.
LOOK_NS = 100_000_000
LOOK_EACH_NS = 1_000_000
PING_NS = 300_000_000
PING_EACH_NS = 10_000_000


@cache
def look_period_ns(peers: int) -> int:
    """Return the time between two looks at one of so many *peers*."""
    return max(LOOK_NS, LOOK_EACH_NS * peers)


@cache
def ping_period_ns(peers: int) -> int:
    """Return the least time between two heartbeats to one of so many *peers*."""
    return max(PING_NS, PING_EACH_NS * peers)


@cache
def stretch_ns(peers: int) -> int:
    """Return how much longer than in a small cluster it takes to send a heartbeat, and to notice that it is overdue.

    Add this to any time within which peers must have heard from each other. A relation that is asserted for `PING_NS`
    and `LOOK_NS` then holds in a cluster of any size.
    """
    return ping_period_ns(peers) - PING_NS + 2 * (look_period_ns(peers) - LOOK_NS)
