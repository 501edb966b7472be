"""How long the other end of a connection may keep a node waiting. May not: close a connection."""

from collections.abc import Mapping

from dynafast._ext.wire.connection import Connection

# A node gives a connection up when, for this long, the other end has taken none of the output that waits for it, or has
# left a frame unfinished. `dynafast.net` checks both where it keeps its buffers. The wires of the simulator never
# stop taking output, so the simulator needs only `stalled`.
STALLED_NS = 30_000_000_000
CHECK_NS = 1_000_000_000  # how often to check

NOT_SENT_MAX = 256 * 1024  # bytes of large messages that a small one may find ahead of it in a peer's socket


def stalled(heard: Mapping[Connection, int], now_ns: int) -> list[Connection]:
    """Return the connections to give up: their other ends have left a hello or a frame unfinished for too long.

    Args:
        heard: for each connection, when bytes last arrived, or else when it was opened.
        now_ns: the time.
    """
    return [connection for connection, since in heard.items() if now_ns - since > STALLED_NS and connection.unfinished]
