"""Closes Redis connections without losing the reply to a command that has begun.

Client libraries fail a whole pipeline if its connection ends, including the commands that were applied. So a connection
is served until it is between two pipelines. If it never is, the node stops beginning its commands, and closes it once
those in flight have their replies.
"""

from dataclasses import dataclass

from dynafast._ext.wire.resp import RespConnection

SERVE_NS = 3_000_000_000  # for the rest of a pipeline or transaction
LINGER_NS = 500_000_000  # for the last replies to reach a client that is still sending
LIMIT_NS = 15_000_000_000  # in all. Commands on keys time out sooner, but a scan of the cluster may not


@dataclass(slots=True)
class _Drain:
    began_ns: int
    active_ns: int  # when commands could last be in flight


class Draining:
    """The connections that a node is closing."""

    def __init__(self) -> None:
        self._drains: dict[RespConnection, _Drain] = {}

    @property
    def is_active(self) -> bool:
        """Whether any connection is being closed, so that its time limits need ticks."""
        return bool(self._drains)

    def add(self, connection: RespConnection, now_ns: int) -> None:
        """Begin to close a connection, unless that has begun."""
        if connection not in self._drains:
            self._drains[connection] = _Drain(now_ns, now_ns)
            connection.drain()

    def tick(self, now_ns: int) -> None:
        """Enforce the time limits."""
        for connection, drain in list(self._drains.items()):
            is_served = now_ns < drain.began_ns + SERVE_NS
            if is_served or connection.in_flight:
                drain.active_ns = now_ns
            if connection.lost or connection.closing:
                del self._drains[connection]
            elif now_ns >= min(drain.active_ns + LINGER_NS, drain.began_ns + LIMIT_NS):
                connection.close()
            elif not is_served:
                connection.discard_input()
