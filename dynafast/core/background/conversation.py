"""Conversations of background tasks with peers: several questions in a row, each sent when `Admission` has room for it.

A conversation is a generator. It yields an `Ask`, and is resumed with the answer; an error is thrown into it. So the
steps of a task stand in the code in their order, although nothing blocks. The number of conversations at a time is
limited, and each question has a deadline.
"""

from collections import deque
from collections.abc import Callable, Generator
from typing import Any, NamedTuple

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner
from dynafast.errors import DynafastError
from dynafast.protocol import Op

ANSWER_MS = 5_000


class Ask(NamedTuple):
    """One question to a peer. ``size`` estimates the bytes of the question and its answer together."""

    peer: Peer
    op: Op
    fields: list[Any]
    size: int


class Rest(NamedTuple):
    """Go on a moment later, once admission has made up for *size* bytes that were read from this node's own store."""

    size: int


Step = Ask | Rest
Conversation = Generator[Step, Any, None]


class Conversations:
    """The conversations of one background task.

    Args:
        runner: the background runner of the node.
        most: how many conversations may run at once.
        urgent: for short conversations that others wait for: their questions are sent at once, without waiting for
            room, and charged nevertheless.
        answer_ms: how long a peer has for each answer.
        least_rate: bytes per second that these conversations get together, even if other work takes all the room.
    """

    def __init__(
        self,
        runner: BackgroundRunner,
        most: int,
        *,
        urgent: bool = False,
        answer_ms: int = ANSWER_MS,
        least_rate: int = 0,
    ) -> None:
        self._runner = runner
        self._most = most
        self._urgent = urgent
        self._answer_ms = answer_ms
        self._least_rate = least_rate
        self._sent_ns = 0  # when a conversation last went on
        self._running = 0
        self._waiting: deque[tuple[Conversation, Step, Callable[[DynafastError | None], None]]] = deque()

    @property
    def full(self) -> bool:
        """Whether as many conversations run as may run at once. `start` does not check this."""
        return self._running >= self._most

    def start(self, conversation: Conversation, done: Callable[[DynafastError | None], None]) -> None:
        """Run *conversation*. ``done(error)`` is called once: with None if the conversation came to its end."""
        self._running += 1
        self._go(conversation, lambda: next(conversation), done)

    def tick(self) -> None:
        """Send waiting questions, as far as there is room for them now."""
        while self._waiting:
            conversation, ask, done = self._waiting[0]
            if not self._runner.admission.start(_uncharged(ask)):
                earned = self._least_rate * (self._runner.now_ns - self._sent_ns) // 1_000_000_000
                if earned <= ask.size:
                    return
                self._runner.admission.start_anyway(_uncharged(ask))
            self._waiting.popleft()
            self._send(conversation, ask, done)

    def _go(
        self, conversation: Conversation, step: Callable[[], Step], done: Callable[[DynafastError | None], None]
    ) -> None:
        try:
            ask = step()
        except StopIteration:
            self._running -= 1
            done(None)
        except DynafastError as error:
            self._running -= 1
            done(error)
        else:
            if isinstance(ask, Rest):
                self._runner.admission.spend(ask.size)
                self._runner.after_gap(lambda: self._ask(conversation, ask, done))
            elif self._urgent:
                self._runner.admission.spend(ask.size)
                self._send(conversation, ask, done)
            else:
                self._ask(conversation, ask, done)

    def _ask(self, conversation: Conversation, ask: Step, done: Callable[[DynafastError | None], None]) -> None:
        """Go on with *ask* now if there is room for it, else at a later tick."""
        if self._waiting or not self._runner.admission.start(_uncharged(ask)):
            self._waiting.append((conversation, ask, done))
        else:
            self._send(conversation, ask, done)

    def _send(self, conversation: Conversation, ask: Step, done: Callable[[DynafastError | None], None]) -> None:
        self._sent_ns = self._runner.now_ns
        if isinstance(ask, Rest):
            self._go(conversation, lambda: conversation.send(None), done)
            return

        def answered(result: Any, error: DynafastError | None) -> None:
            if not self._urgent:
                self._runner.admission.end(ask.size)
            if error is None:
                self._go(conversation, lambda: conversation.send(result), done)
            else:
                self._go(conversation, lambda: conversation.throw(error), done)
            self.tick()

        self._runner.call(ask.peer, ask.op, ask.fields, self._answer_ms, answered)


def _uncharged(step: Step) -> int:
    """Return the bytes for which *step* needs room. Those of a `Rest` were charged when it began."""
    return 0 if isinstance(step, Rest) else step.size
