"""Runs the steps of expiry and garbage collection (GC) on pages, for this node and for its peers.

A step is a request whose first field lists the object keys of a page. A leader is a replica too, and takes its own
steps through the same code. `Admission` decides when they run.
"""

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from dynafast._ext.request.triage import PAGE_KEYS, is_page_of_keys
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import Piece
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.background.runner import BackgroundRunner, Component, Ops
from dynafast.core.background.sizing import PieceSizer
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import BadRequestError, DynafastError, RefusedError, RequestError, StoreError
from dynafast.protocol import Op

TIMEOUT_MS = 3_000
WINDOW_PAGES = 4  # pages that a leader has in flight in each phase
WAITING_MAX = 512  # if this many steps wait, further ones from peers are refused

Step = Callable[..., object]  # gets the id of the leader and the fields of the request, and returns the result


def route(peers: Iterable[Peer]) -> tuple[Peer, ...]:
    """Return replicas in a fixed order, so that all partitions with the same ones share their pages."""
    return tuple(sorted(peers, key=lambda peer: peer.id))


class PageSteps(Component):
    """Queues the steps at this node, runs them one at a time, and sends steps to other replicas."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._steps: dict[Op, Step] = {}
        self._sizers: dict[Op, PieceSizer] = {}
        self._waiting: deque[tuple[list[bytes], Piece]] = deque()  # the first one is about to run

    def serve(self, steps: dict[Op, Step]) -> Ops:
        """Register the steps of a task, and return the handlers for its `ops`."""
        self._steps |= steps
        self._sizers |= {op: self.runner.admission.sizer(PAGE_KEYS) for op in steps}
        return {op: partial(self._handle, op) for op in steps}

    def page_keys(self, *ops: Op) -> int:
        """Return how many keys a page should have to take these steps, judging by what they cost at this node."""
        return min(self._sizers[op].size for op in ops)

    def ask(self, op: Op, requests: dict[Peer, list[Any]], done: Callable[[Responses], None]) -> None:
        """Have some replicas take a step, each with its own fields. They respond after an fsync."""
        me = self.cluster.me

        def own(respond: Respond) -> None:
            self.run(requests[me][0], partial(self._take, op, me.id, requests[me], respond))

        self.runner.ask_all(op, requests, TIMEOUT_MS, done, own=own)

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

    def _handle(self, op: Op, connection: Connection, id: int, fields: list[Any]) -> None:
        def respond(result: Any, error: DynafastError | None) -> None:
            if isinstance(error, RequestError):
                connection.fail(id, error.code, str(error), error.details)
            else:
                connection.reply(id, result)

        if not is_page_of_keys(fields[0]):
            raise BadRequestError(f"{op.name} must begin with a page of ascending object keys")
        if len(self._waiting) >= WAITING_MAX:
            raise RefusedError("this node's queue of garbage collection is full", code="overloaded")
        self.run(fields[0], partial(self._take, op, connection.peer, fields, respond))

    def _take(self, op: Op, leader: bytes, fields: list[Any], respond: Respond) -> None:
        self._sizers[op].begin()
        try:
            result = self._steps[op](leader, *fields)
        except RequestError as error:
            respond(None, error)
        except StoreError as error:
            respond(None, self.cluster.refusal(error))
        except (OverflowError, TypeError, ValueError) as error:  # the compiled functions check their arguments
            respond(None, BadRequestError(f"malformed {op.name}: {error}"))
        else:
            self._sizers[op].end(len(fields[0]))
            self.runner.when_synced(partial(respond, result, None))
