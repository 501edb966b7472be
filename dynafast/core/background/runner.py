"""Runs the components of a node, and gives them what they share.

A component is a state machine that acts through the `ClusterState` and the `BackgroundRunner` that it was made with. It
may not touch sockets, clocks or files. A `BackgroundTask` works at the node's ticks, and may handle requests too. A
`RequestHandler` works only when a request arrives. To add either, list a subclass in `dynafast.core.components`.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Protocol, cast

from dynafast._ext.request.coordinator import Coordinator
from dynafast._ext.request.prefetch import Prefetch
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import Admission, Piece, Stopwatch
from dynafast.core.background.agenda import Agenda
from dynafast.core.background.computation import Computations
from dynafast.core.background.link_progress import CHECK_MS, Deadline, LinkProgress
from dynafast.core.background.meter import Meter
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.cluster.state import ClusterState, Trace
from dynafast.errors import DynafastError, PeerProtocolError, RefusedError, RequestError, StoreError
from dynafast.protocol import Op
from dynafast.protocol.messages import Request, encode

Handler = Callable[[Connection, int, object], None]  # gets the id and the unchecked fields of a request
Ops = Mapping[Op, Handler]
Tick = Callable[[int], None]

# Requests that peers send for their background work. Those that can wait do so for admission. The others run at once,
# and their time is charged afterwards (`Admission.absorb`).
ADMITTED = frozenset({Op.KEYS, Op.READ, Op.GIVE})
ABSORBED = frozenset({Op.OFFER, Op.MERGE, Op.HINT, Op.LIST, Op.PIECES, Op.CLAIM, Op.GOSSIP})
WAITING_MAX = 4096  # pieces that wait for admission, above which requests of peers are refused


def _ignore(*_given: object) -> None:
    pass


class _ComponentLookup(Protocol):
    def __call__[T: Component](self, kind: type[T], /) -> T: ...


class BackgroundRunner:
    """Owns the components of one node, passes events to them, and offers what they share.

    Args:
        cluster: what the node knows of its cluster.
        requests: the request path of the node.
        random64: returns random integers in 0..2**64-1.
        trace: receives events.
        agenda: what the next ticks are needed for.
        settings: the settings that ``status --config`` shows.
        build_count: how many records background work reads in one piece.
        scan_partitions: how many partitions one page of a scan looks into.
        stopwatch, starved_ns, background_limit: see `Admission`.

    Attributes:
        component: returns the component of a kind.
        admission: decides when background work may start.
        progress: what moves on the connections with peers.
        streamed: the bytes that streams have sent and received.
        computations: the computations that take too long for the thread that owns the core.
    """

    def __init__(
        self,
        cluster: ClusterState,
        requests: Coordinator,
        *,
        random64: Callable[[], int],
        trace: Trace,
        agenda: Agenda,
        settings: Mapping[str, object],
        build_count: int,
        scan_partitions: int,
        rest_ms: int,
        stopwatch: Stopwatch | None,
        starved_ns: Callable[[], int],
        background_limit: int,
    ) -> None:
        self._cluster = cluster
        self.requests = requests
        self.random64 = random64
        self.trace = trace
        self.agenda = agenda
        self.settings = settings
        self.build_count = build_count
        self.scan_partitions = scan_partitions
        self.rest_ms = rest_ms
        self.admission = Admission(
            requests, stopwatch=stopwatch, starved_ns=starved_ns, limit_percent=background_limit, refused=self._refused
        )
        self.progress = LinkProgress(cluster)
        self.streamed = Meter()
        self.computations = Computations()
        self._components: dict[type[Component], Component] = {}
        # Each heartbeat looks up a dozen components, so this is no method in Python.
        self.component = cast(_ComponentLookup, self._components.__getitem__)
        self._link_followers: list[Component] = []
        self._change_followers: list[Component] = []
        self._ticks: dict[object, Tick] = {self.admission: self.admission.tick, self.progress: self.progress.tick}
        self._urgent: dict[object, None] = {self.admission: None}
        self._handlers: dict[int, Handler] = {}

    def start(self, kinds: Sequence[type[Component]]) -> None:
        """Create one component of each kind. The tasks among them get their ticks in the order of *kinds*."""
        for kind in kinds:
            component = self._components[kind] = kind(self._cluster, self)
            if kind.linked is not Component.linked:
                self._link_followers.append(component)
            if kind.changed is not Component.changed:
                self._change_followers.append(component)
            if isinstance(component, BackgroundTask):
                self._ticks[component] = component.tick
                if component.urgent:
                    self._urgent[component] = None
            for op, handler in component.ops().items():
                bulk = op in ADMITTED or op in ABSORBED
                self._handlers[op] = partial(self._handle_bulk, op, handler) if bulk else handler

    def _handle_bulk(self, op: Op, handler: Handler, connection: Connection, id: int, fields: object) -> None:
        piece = partial(handler, connection, id, fields)
        if op in ABSORBED:
            self.admission.absorb(piece)
        elif self._can_queue(connection, id):
            self.admission.run(partial(self._handle, connection, id, piece), awaited=True)

    def respond_later(self, connection: Connection, id: int, piece: Piece) -> None:
        """Work on a peer's request in a slice of background work. An error that *piece* raises becomes the response."""
        if self._can_queue(connection, id):
            self.admission.later(partial(self._handle, connection, id, piece))

    def _can_queue(self, connection: Connection, id: int) -> bool:
        if self.admission.waiting >= WAITING_MAX:
            connection.fail(id, "overloaded", "this node's queue of background work is full")
        return self.admission.waiting < WAITING_MAX

    def _handle(self, connection: Connection, id: int, piece: Piece) -> None:
        try:
            piece()
        except PeerProtocolError as error:
            connection.fail(id, "bad-request", str(error))
        except (RequestError, StoreError) as error:
            refusal = self._cluster.refusal(error) if isinstance(error, StoreError) else error
            connection.fail(id, refusal.code, str(refusal), refusal.details)

    # ---- events, for all components

    def tick(self, now_ns: int) -> None:
        """Let every task do what is due."""
        self.agenda.clear()
        self._run(self._ticks.values(), now_ns)

    def tick_lightly(self, now_ns: int) -> None:
        """Do so only for the tasks that are `BackgroundTask.urgent`, or whose deadlines have come."""
        due = self.agenda.take_due(now_ns)
        tasks = filter(due.union(self._urgent).__contains__, self._ticks) if due else self._urgent
        self._run(map(self._ticks.__getitem__, tasks), now_ns)

    def _run(self, ticks: Iterable[Tick], now_ns: int) -> None:
        for tick in ticks:
            try:
                tick(now_ns)
            except StoreError as error:  # the task tries again at its next tick
                self._refused(error)

    def _refused(self, error: StoreError) -> None:
        store = self._cluster.store
        if not (store.full or store.refusal):  # `Alarms` reports these, and only once
            self.trace("store.refused", what="background work", error=str(error))

    def linked(self, peer: Peer) -> None:
        """A connection to *peer* can take requests now."""
        for component in self._link_followers:
            component.linked(peer)

    def partitions_changed(self, partitions: set[int]) -> None:
        """The targets or the owners of these partitions have changed."""
        self.agenda.note_event()
        for component in self._change_followers:
            component.changed(partitions)

    def handler_of(self, op: int) -> Handler:
        """Return the handler of a request. Raises RefusedError if no component has one."""
        if op not in self._handlers:
            raise RefusedError(f"this node has no handler for {Op(op).name}", code="unknown-op")
        return self._handlers[op]

    def metrics(self) -> dict[str, object]:
        """Return what ``status`` shows of admission and of all components."""
        rate = round(self.streamed.rate(self.now_ns))
        metrics: dict[str, object] = {
            "background": {
                "bytes_per_second": rate,
                "records_read": self._cluster.replica.records_read,
                **self.admission.metrics(),
            }
        }
        for component in self._components.values():
            metrics.update(component.metrics())
        return metrics

    # ---- what components ask for

    @property
    def now_ns(self) -> int:
        """The time of the present turn, in monotonic nanoseconds. It is 0 while the components are made."""
        return self.requests.now_ns

    def jitter(self, period_ns: int) -> int:
        """Return a random time between half of *period_ns* and all of it, so that nodes do not act in step."""
        return period_ns // 2 + self.random64() % (period_ns // 2)

    def call[R](
        self,
        peer: Peer,
        request: Request[R],
        timeout_ms: int,
        done: Respond[R] = _ignore,
        *,
        fixed: bool = False,
        routine: bool = False,
    ) -> None:
        """Send a request to a peer. ``done(response, error)`` is called once. A malformed response is an error too.

        Unless *timeout_ms* is *fixed*, the time on a narrow link mostly does not count: see `LinkProgress.applies`.
        A *routine* request, such as a heartbeat, is no event, and the node may sleep while it is in flight.
        """

        def heard(result: object, error: DynafastError | None) -> None:
            self.agenda.routine_in_flight -= routine
            response = None
            if error is None:
                try:
                    response = request.decode_response(result)
                except PeerProtocolError as malformed:
                    error = malformed
            done(response, error)

        op = request.op
        fields = list(encode(request))
        if routine:
            self.agenda.routine_in_flight += 1
        else:
            self.agenda.note_event()
        if not fixed and self.progress.applies(peer, op):
            deadline = Deadline(self.progress, peer, op, timeout_ms, self.now_ns)
            self.requests.call(peer, op, fields, timeout_ms=CHECK_MS, done=heard, extend=deadline.extension_ms)
        else:
            self.requests.call(peer, op, fields, timeout_ms=timeout_ms, done=heard)

    def ask_all[R](
        self,
        requests: Mapping[Peer, Request[R]],
        timeout_ms: int,
        done: Callable[[Responses[R]], None] = _ignore,
        *,
        own: Callable[[Respond[R]], None] | None = None,
        heard: Callable[[Peer, R | None, DynafastError | None], None] | None = None,
        until_error: bool = False,
        fixed: bool = False,
    ) -> Responses[R]:
        """Send each peer its request, as `call` does. Call *done* once, when each has responded or failed.

        If this node is among the peers, ``own(respond)`` is called instead. For the other options, see `Responses`.
        """
        responses = Responses(set(requests), done, heard, until_error)
        for peer, request in requests.items():
            if peer.me and own is not None:
                own(partial(responses.add, peer))
            elif peer in responses.awaited:
                self.call(peer, request, timeout_ms, partial(responses.add, peer), fixed=fixed)
        if not requests:
            done(responses)
        return responses

    def prefetch(self, keys: Iterable[bytes], piece: Piece) -> None:
        """Have threads load the records of some object keys, then run *piece*. Use it if the store `is_slow`."""

        def run() -> None:
            try:
                self.admission.absorb(piece)
            except StoreError as error:
                self._refused(error)

        self.agenda.note_event()
        Prefetch(self.requests, keys, run).start()

    def after_sync(self, done: Callable[[], None]) -> None:
        """Call *done* once everything written so far is durable."""
        self.agenda.note_event()
        self.requests.after_sync(done)

    def when_synced(self, done: Callable[[], None]) -> None:
        """Do as `after_sync`, but call *done* at once if the store has nothing to sync."""
        if self._cluster.store.unsynced_bytes:
            self.after_sync(done)
        else:
            done()


class Component:
    """One part of a node. A direct subclass only keeps state or metrics for others."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        self.cluster = cluster
        self.runner = runner

    def ops(self) -> Ops:
        """Return the handler of each request that this component serves: see `Request.served_by`.

        A request reaches its handler only after it was checked against its row in `Op`, and against its type. The
        handler gets (connection, id, request), and responds through the connection, now or later. It may raise
        RequestError, PeerProtocolError or StoreError, which becomes an error response.
        """
        return {}

    def linked(self, peer: Peer) -> None:
        """A connection to *peer* can take requests now."""

    def changed(self, partitions: set[int]) -> None:
        """The targets or the owners of these partitions have changed."""

    def metrics(self) -> dict[str, object]:
        """Return what ``status`` shows of this component."""
        return {}


class RequestHandler(Component, ABC):
    """A component that works only when a request arrives. It gets no ticks."""

    @abstractmethod
    def ops(self) -> Ops:
        """See `Component`."""


class BackgroundTask(Component, ABC):
    """A component that works at the node's ticks."""

    urgent = False  # whether requests in flight depend on its ticks, so that it gets every light one too

    @abstractmethod
    def tick(self, now_ns: int) -> None:
        """Do what is due. Called soon after each event, at its deadlines, and a few times a second: see `Agenda`."""

    def tick_by(self, deadline_ns: int) -> None:
        """Have this task's next tick come at *deadline_ns* at the latest, or as soon as possible if that has passed."""
        self.runner.agenda.tick_by(self, deadline_ns)

    def is_time(self, deadline_ns: int) -> bool:
        """Return whether *deadline_ns* has come. If it has not, state it as a deadline."""
        if self.runner.requests.now_ns >= deadline_ns:
            return True
        self.tick_by(deadline_ns)
        return False
