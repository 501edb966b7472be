"""Shows listeners each request that a node receives, and the response that it sends."""

from collections import defaultdict
from dataclasses import dataclass
from typing import Any, Protocol

from dynafast._ext.codec import FrameReader
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import REDIS_CLIENTS

_OPS = {op.value: op for op in Op if op.roles}  # the requests


@dataclass(slots=True)
class Served:
    """A request that the node on *host* has received at *end*.

    Attributes:
        fields: those after its id.
        writes: how many writes the node's store had accepted before the request arrived.
        epoch: the node's GC epoch at that moment.
        is_alone: whether the node is still in the turn in which it arrived, and no other message came with it.
    """

    host: Host
    end: End
    op: Op
    fields: list[Any]
    arrived_ns: int
    writes: int
    epoch: int
    is_alone: bool


class TrafficListener(Protocol):
    """Is told of requests and responses."""

    def requested(self, request: Served) -> None:
        """A node is about to handle a request."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """A node sends the whole *response* to a request, which may be an error."""


class Traffic:
    """Decodes what passes the connections that nodes have accepted, except those of Redis clients."""

    def __init__(self, listeners: list[TrafficListener]) -> None:
        self.listeners = listeners
        self._readers: defaultdict[int, FrameReader] = defaultdict(FrameReader)  # by the number of the sending end
        self._in_flight: dict[tuple[int, int], Served] = {}  # by the number of the node's end, and the request's id
        self._latest: Served | None = None

    def arriving(self, host: Host, end: End, data: bytes) -> None:
        """See `Tap`."""
        if not _is_accepted(end):
            return
        messages = self._readers[end.far.number].feed(data)
        writes = host.disk.writes
        epoch = host.running.node.cluster.replica.epoch
        for number, id, *fields in messages:
            if number in _OPS:
                request = Served(host, end, _OPS[number], fields, host.world.now, writes, epoch, len(messages) == 1)
                self._latest = self._in_flight[end.number, id] = request
                for listener in self.listeners:
                    listener.requested(request)

    def handled(self) -> None:
        """See `Tap`."""
        if self._latest is not None:
            self._latest.is_alone = False

    def leaving(self, end: End, data: bytes) -> None:
        """See `Tap`."""
        if not _is_accepted(end):
            return
        for message in self._readers[end.number].feed(data):
            request = self._in_flight.pop((end.number, message[1]), None)
            if request is not None:
                for listener in self.listeners:
                    listener.responded(request, message)

    def owed_response(self, by_ns: int) -> str | None:
        """Name a request that arrived by a time and still awaits its response on an open connection, or return None."""
        for request in self._in_flight.values():
            if request.arrived_ns <= by_ns and request.end.open:
                return f"{request.host.name} has not responded to a {request.op.name}"
        return None


def _is_accepted(end: End) -> bool:
    """Whether the other side has opened this connection, and speaks the native protocol. See `Network.connect`."""
    return end.number % 2 == 1 and end.far.owner.place != REDIS_CLIENTS
