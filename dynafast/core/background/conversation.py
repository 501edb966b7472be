"""Conversations of components with peers: several requests in a row, each sent when `Admission` allows it.

A conversation is a generator. ``yield from Ask(...)`` returns the response of a peer, or raises the error. So the
code shows the steps in the order in which they happen, although nothing blocks. The number of conversations at a time
is limited, each request has a deadline, and the time of every step is charged to background work.
"""

from collections import deque
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Self, cast

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.admission import Piece
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.background.runner import BackgroundRunner
from dynafast.errors import DynafastError, InvariantViolation, RequestError
from dynafast.protocol.messages import Request

RESPONSE_MS = 5_000


@dataclass(slots=True)
class Ask[R]:
    """One request to a peer. Use it with ``yield from``, which gives the response its type.

    Attributes:
        call: sends it in the place of `BackgroundRunner.call`.
    """

    peer: Peer
    request: Request[R]
    call: Callable[[Peer, Request[R], int, Respond[R]], None] | None = None

    def __iter__(self) -> Generator[Self, Any, R]:
        return cast(R, (yield self))


@dataclass(slots=True)
class AskAll[R]:
    """Requests to several nodes at once, as for `BackgroundRunner.ask_all`. Use it likewise."""

    requests: Mapping[Peer, Request[R]]
    own: Callable[[Respond[R]], None] | None = None

    def __iter__(self) -> Generator[Self, Any, Responses[R]]:
        return cast("Responses[R]", (yield self))


class Rest(NamedTuple):
    """Let requests and other background work run first. Yield it before each millisecond of local work."""


class Sleep(NamedTuple):
    """Continue at the first tick after *ns* nanoseconds."""

    ns: int


class Await(NamedTuple):
    """Call ``begin(done)``, and continue with *result* once ``done(result)`` is called."""

    begin: Callable[[Callable[[Any], None]], None]


Step = Ask[Any] | AskAll[Any] | Rest | Sleep | Await
Conversation = Generator[Step, Any]
Done = Callable[[DynafastError | None], None]


class Conversations:
    """The conversations of one component.

    Args:
        runner: the background runner of the node.
        most: how many conversations may run at once.
        urgent: for short conversations that others wait for: their requests are sent at once.
        awaited: for conversations that users wait for: they are throttled, but do not queue behind bulk work.
        response_ms: how long a peer has for each response.
    """

    def __init__(
        self,
        runner: BackgroundRunner,
        most: int,
        *,
        urgent: bool = False,
        awaited: bool = False,
        response_ms: int = RESPONSE_MS,
    ) -> None:
        self._runner = runner
        self._most = most
        self._urgent = urgent
        self._awaited = awaited or urgent
        self._response_ms = response_ms
        self._running = 0
        self._sleeping: list[tuple[int, Piece]] = []  # with the time at which to continue
        self._waiting: deque[Piece] = deque()  # for a free conversation
        self._admitting = False

    @property
    def full(self) -> bool:
        """Whether as many conversations run as may run at once. `start` does not check this."""
        return self._running >= self._most

    def start(self, conversation: Conversation, done: Done) -> None:
        """Run *conversation*. ``done(error)`` is called once: with None if the conversation came to its end."""
        self._running += 1
        self._charge(partial(self._resume, conversation, done))

    def respond(self, connection: Connection, id: int, steps: Generator[Step, Any, object]) -> None:
        """Run a conversation, and respond to a request with what it returns or raises."""

        def conversation() -> Conversation:
            connection.reply(id, (yield from steps))

        def done(error: DynafastError | None) -> None:
            if isinstance(error, RequestError):
                connection.fail(id, error.code, str(error), error.details)
            elif error is not None:
                connection.fail(id, "unavailable", str(error))

        self.start(conversation(), done)

    def when_free(self, begin: Piece, *, first: bool) -> None:
        """Call *begin* once these conversations are no longer `full`: in order, or before the others if *first*."""
        self._waiting.insert(0 if first else len(self._waiting), begin)

    def _charge(self, piece: Piece) -> None:
        self._runner.admission.charge(piece, awaited=self._awaited)

    def _end(self, done: Done, error: DynafastError | None) -> None:
        self._running -= 1
        try:
            done(error)
        finally:
            self._admit()

    def _admit(self) -> None:
        if self._admitting:  # thousands may wait, and each may end at its first step: do not recurse
            return
        self._admitting = True
        try:
            while self._waiting and not self.full:
                self._waiting.popleft()()
        finally:
            self._admitting = False

    def tick(self) -> None:
        """Continue the conversations that have slept long enough."""
        if not self._sleeping:
            return
        sleeping, self._sleeping = self._sleeping, []
        for until_ns, piece in sleeping:
            if until_ns <= self._runner.now_ns:
                self._runner.admission.later(piece, awaited=self._awaited)
            else:
                self._sleep(until_ns, piece)

    def _sleep(self, until_ns: int, piece: Piece) -> None:
        self._sleeping.append((until_ns, piece))
        self._runner.agenda.tick_all_by(until_ns)

    def _resume(
        self, conversation: Conversation, done: Done, result: Any = None, error: DynafastError | None = None
    ) -> None:
        try:
            step = conversation.send(result) if error is None else conversation.throw(error)
        except StopIteration:
            self._end(done, None)
        except InvariantViolation:  # it must stop the node
            raise
        except DynafastError as failure:
            self._end(done, failure)
        else:
            if isinstance(step, Rest):
                self._runner.admission.later(partial(self._resume, conversation, done), awaited=self._awaited)
            elif isinstance(step, Sleep):
                self._sleep(self._runner.now_ns + step.ns, partial(self._resume, conversation, done))
            elif isinstance(step, Await):
                resume = partial(self._resume, conversation, done)
                step.begin(lambda result: self._charge(partial(resume, result)))
            elif self._urgent:
                self._send(conversation, done, step)
            else:
                self._runner.admission.run(partial(self._send, conversation, done, step), awaited=self._awaited)

    def _send(self, conversation: Conversation, done: Done, ask: Ask[Any] | AskAll[Any]) -> None:
        def resume(result: object, error: DynafastError | None = None) -> None:
            self._charge(partial(self._resume, conversation, done, result, error))

        if isinstance(ask, Ask):
            call = ask.call or self._runner.call
            call(ask.peer, ask.request, self._response_ms, resume)
        else:
            self._runner.ask_all(ask.requests, self._response_ms, resume, own=ask.own)
