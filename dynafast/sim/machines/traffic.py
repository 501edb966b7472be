"""Shows listeners each request that a node receives, and the response that it sends."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, Protocol

from dynafast._ext.codec import FrameReader, loads
from dynafast._ext.keys import item_start
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.network import REDIS_CLIENTS

_OPS = {op.value: op for op in Op if op.roles}  # the requests
_RESPONSES = {op: (Op[op.response], Op.ERROR) for op in _OPS.values()}
MALFORMED = b"malformed response"  # begins the error with which a node closes a link
LENGTH_BYTES = 4  # with which a frame begins


@dataclass(slots=True, eq=False)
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

    @property
    def asker(self) -> Host | None:
        """The machine whose node has sent the request, or None if a client has."""
        sender = self.end.far.owner
        return sender.host if isinstance(sender, Process) else None


class TrafficListener(Protocol):
    """Is told of requests and responses."""

    @property
    def ops(self) -> Collection[Op]:
        """The requests that it wants to hear of."""

    def requested(self, request: Served) -> None:
        """A node is about to handle a request."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """A node sends the whole *response* to a request, which may be an error."""


class Traffic:
    """Decodes what passes the connections that nodes have accepted, except those of Redis clients."""

    def __init__(self, listeners: list[TrafficListener]) -> None:
        self._listeners = {op: [one for one in listeners if op in one.ops] for op in _OPS.values()}
        self._readers: defaultdict[int, FrameReader] = defaultdict(FrameReader)  # by the number of the sending end
        # By the number of the node's end, and the request's id. A coordinator that asks a peer again uses the same id.
        self._in_flight: dict[tuple[int, int], list[Served]] = {}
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
                self._latest = request
                self._in_flight.setdefault((end.number, id), []).append(request)
                for listener in self._listeners[request.op]:
                    listener.requested(request)

    def handled(self) -> None:
        """See `Tap`."""
        if self._latest is not None:
            self._latest.is_alone = False

    def leaving(self, end: End, data: bytes) -> None:
        """See `Tap`. Raises ViolationError."""
        if not _is_accepted(end):
            if MALFORMED in data:
                raise ViolationError("messages-are-valid", f"{end.owner.place} closes a link: {data!r:.300}")
            return
        for message in self._readers[end.number].feed(data):
            if message[1]:  # a HELLO and the notice of a shutdown have the id 0
                for request, response in _by_item(self._take_request(end, message), message):
                    for listener in self._listeners[request.op]:
                        listener.responded(request, response)

    def _take_request(self, end: End, response: list[Any]) -> Served:
        """Remove the oldest request that a response can belong to, and return it."""
        key = end.number, response[1]
        requests = self._in_flight.get(key, [])
        for index, request in enumerate(requests):
            if response[0] in ((Op.OK, Op.ERROR) if _is_page(request) else _RESPONSES[request.op]):
                del requests[index]
                if not requests:
                    del self._in_flight[key]
                return request
        raise ViolationError("one-response", f"{end.owner.place} responds to no open request: {response!r:.200}")

    def owed_response(self, by_ns: int) -> str | None:
        """Name a request that arrived by a time and still awaits its response on an open connection, or return None."""
        for request in chain.from_iterable(self._in_flight.values()):
            if request.arrived_ns <= by_ns and request.end.open:
                return f"{request.host.name} has not responded to a {request.op.name}"
        return None


def single_puts(fields: Sequence[Any], options: dict[str, Any] | None) -> list[list[Any]]:
    """Return the fields of a put for each key of a PUT, which may have the option ``more``."""
    key, value, context, write_id = fields
    own_options = options and {name: option for name, option in options.items() if name != "more"}
    head = key[: item_start(key)]
    rows = [(key, context), *((head + name, seen) for name, seen in (options or {}).get("more", ()))]
    return [[key, value, context, write_id, own_options] for key, context in rows]


def _is_page(request: Served) -> bool:
    return request.op is Op.PUT and "more" in (request.fields[-1] or ())


def _by_item(request: Served, response: list[Any]) -> list[tuple[Served, list[Any]]]:
    """Return a request with its response. A page of writes becomes the put of each item, so all checks apply to it."""
    if not _is_page(request) or response[0] != Op.OK:
        return [(request, response)]
    puts = single_puts(request.fields[:-1], request.fields[-1])
    return [(replace(request, fields=puts[one[1]]), one) for one in FrameReader().feed(response[2])]


def ops_in(data: bytes) -> Iterator[Op]:
    """Yield the operation of each frame that a node sends to a peer in one piece. Parts are not joined."""
    while data:
        size = LENGTH_BYTES + int.from_bytes(data[:LENGTH_BYTES], "big")
        yield Op(loads(data[LENGTH_BYTES:size])[0])
        data = data[size:]


def _is_accepted(end: End) -> bool:
    """Whether the other side has opened this connection, and speaks the native protocol. See `Network.connect`."""
    return end.number % 2 == 1 and end.far.owner.place != REDIS_CLIENTS
