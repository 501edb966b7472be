"""Runs the steps of expiry and garbage collection (GC) on pages, for this node and for its peers.

A step is a request whose first field lists the object keys of a page. A leader is a replica too, and takes its own
steps through the same code. `Admission` decides when they run.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from dynafast._ext.request.triage import PAGE_KEYS, is_page_of_keys
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import Piece
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.background.runner import BackgroundRunner, Component, Handler
from dynafast.core.background.sizing import PieceSizer
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import BadRequestError, DynafastError, RefusedError, RequestError, StoreError
from dynafast.protocol import Op
from dynafast.protocol.messages import PageStep

TIMEOUT_MS = 3_000
WINDOW_PAGES = 4  # pages that a leader has in flight in each phase
WAITING_MAX = 512  # if this many steps wait, further ones from peers are refused


def route(peers: Iterable[Peer]) -> tuple[Peer, ...]:
    """Return replicas in a fixed order, so that all partitions with the same ones share their pages."""
    return tuple(sorted(peers, key=lambda peer: peer.id))


class PageSteps(Component):
    """Queues the steps at this node, runs them one at a time, and sends steps to other replicas."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._steps: dict[Op, Callable[[bytes, Any], Any]] = {}
        self._sizers: dict[Op, PieceSizer] = {}
        self._waiting: deque[tuple[list[bytes], Piece]] = deque()  # the first one is about to run

    def serve[Step: PageStep[Any]](self, kind: type[Step], step: Callable[[bytes, Step], object]) -> dict[Op, Handler]:
        """Return the entry for a task's `ops`. *step* gets the leader's id and the request, and returns the result."""
        self._steps[kind.op] = step
        self._sizers[kind.op] = self.runner.admission.sizer(PAGE_KEYS)
        return kind.served_by(self._handle)

    def page_keys(self, *ops: Op) -> int:
        """Return how many keys a page should have to take these steps, judging by what they cost at this node."""
        return min([self._sizers[op].size for op in ops])

    def ask[R](self, requests: Mapping[Peer, PageStep[R]], done: Callable[[Responses[R]], None]) -> None:
        """Have some replicas take a step, each with its own request. They respond after an fsync."""
        me = self.cluster.me

        def own(respond: Respond[R]) -> None:
            self.run(requests[me].keys, partial(self._take, me.id, requests[me], respond))

        self.runner.ask_all(requests, TIMEOUT_MS, done, own=own)

    def run(self, keys: list[bytes], piece: Piece) -> None:
        """Run *piece* in a gap between requests. On a slow disk, threads load the records of *keys* first."""
        self._waiting.append((keys, piece))
        if len(self._waiting) == 1:
            self._schedule()

    def _schedule(self) -> None:
        if self.cluster.store.is_slow:
            self.runner.prefetch(self._waiting[0][0], partial(self.runner.admission.collect, self._run_first))
        else:
            self.runner.admission.collect(self._run_first)

    def _run_first(self) -> None:
        self.runner.requests.commit()  # a step may use the store's reserve, but the staged writes of clients may not
        try:
            self._waiting[0][1]()
        finally:  # `Admission` reports a refused write and carries on, so the queue must too
            self._waiting.popleft()
            if self._waiting:
                self._schedule()

    def _handle(self, connection: Connection, id: int, request: PageStep[Any]) -> None:
        def respond(result: object, error: DynafastError | None) -> None:
            if isinstance(error, RequestError):
                connection.fail(id, error.code, str(error), error.details)
            else:
                connection.reply(id, result)

        if not is_page_of_keys(request.keys):
            raise BadRequestError(f"{request.op.name} must begin with a page of ascending object keys")
        if len(self._waiting) >= WAITING_MAX:
            raise RefusedError("this node's queue of garbage collection is full", code="overloaded")
        self.run(request.keys, partial(self._take, connection.peer, request, respond))

    def _take[R](self, leader: bytes, request: PageStep[R], respond: Respond[R]) -> None:
        self._sizers[request.op].begin()
        try:
            result = self._steps[request.op](leader, request)
        except RequestError as error:
            respond(None, error)
        except StoreError as error:
            respond(None, self.cluster.refusal(error))
        except (OverflowError, TypeError, ValueError) as error:  # the compiled functions check their arguments
            respond(None, BadRequestError(f"malformed {request.op.name}: {error}"))
        else:
            self._sizers[request.op].end(len(request.keys))
            self.runner.when_synced(partial(respond, result, None))
