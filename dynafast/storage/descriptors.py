"""Divides the file descriptors of a node's process between its store and its connections.

The store comes first: it refuses all writes once it cannot open a file.
"""

import resource

LIMIT_MAX = 1 << 20  # the limit to use if the system sets none, or a higher one
STORE_MAX = 4096  # SST files of 64 MiB each
PEERS_MAX = 32  # connections that other nodes may open above the limit
_OTHERS = 64 + PEERS_MAX  # for logs, listeners, pipes of threads, and connections to other nodes


def limit() -> int:
    """Return how many file descriptors this process may have now."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return LIMIT_MAX if soft == resource.RLIM_INFINITY else min(soft, LIMIT_MAX)


def raise_limit() -> None:
    """Raise the limit of file descriptors as far as this process may. Call this before the store is opened."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = LIMIT_MAX if hard == resource.RLIM_INFINITY else min(hard, LIMIT_MAX)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
    except OSError, ValueError:  # macOS refuses limits that it says it allows: keep the present one
        return


def for_store() -> int:
    """Return how many tables the store may keep open."""
    return min(STORE_MAX, limit() // 4)


def for_freeing() -> int:
    """Return how many files `dynafast.storage.freeing` may hold."""
    return for_store() // 4


def for_connections() -> int:
    """Return how many connections the node may have. `PEERS_MAX` more are for other nodes."""
    return max(limit() // 4, limit() - for_store() - for_freeing() - _OTHERS)
