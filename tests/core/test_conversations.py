"""Conversations: in order, as far as there is room, bounded, and each with one end."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from dynafast.core.background.agenda import Agenda
from dynafast.core.background.conversation import Ask, Conversation, Conversations, Rest, Sleep
from dynafast.errors import BadRequestError, DynafastError, NotReachedError
from dynafast.protocol import messages


class World:
    """A node whose peers answer when the test says so."""

    def __init__(self) -> None:
        self.has_credit = True
        self.charged = 0
        self.asked: list[tuple[list[Any], Any]] = []
        self.pieces: list[Callable[[], None]] = []
        self.node = cast("Any", SimpleNamespace(admission=self, agenda=Agenda(), call=self.call, now_ns=0))

    def run(self, piece: Callable[[], None], **_: bool) -> None:
        (self.charge if self.has_credit else self.later)(piece)

    def later(self, piece: Callable[[], None], **_: bool) -> None:
        self.pieces.append(piece)

    def charge(self, piece: Callable[[], None], **_: bool) -> None:
        self.charged += 1
        piece()

    def call(self, _peer: object, request: messages.Roots, _timeout_ms: int, done: Any) -> None:
        self.asked.append((request.partitions, done))

    def answer(self, result: object = None, error: DynafastError | None = None) -> None:
        _, done = self.asked.pop(0)
        done(result, error)


def ask(*fields: Any) -> Ask:
    return Ask(cast("Any", None), messages.Roots(list(fields)))


def test_questions_go_out_one_after_the_other_and_the_end_is_told_once() -> None:
    world, heard, ended = World(), [], []

    def conversation() -> Conversation:
        for number in range(3):
            heard.append((yield from ask(number)))

    Conversations(world.node, 1).start(conversation(), ended.append)
    for number in range(3):
        assert [fields for fields, _ in world.asked] == [[number]]
        assert ended == []
        world.answer(10 * number)
    assert heard == [0, 10, 20]
    assert ended == [None]


def test_an_error_is_thrown_into_the_conversation_which_may_go_on() -> None:
    world, ended = World(), []

    def conversation() -> Conversation:
        try:
            yield from ask(1)
        except NotReachedError:
            yield from ask(2)

    Conversations(world.node, 1).start(conversation(), ended.append)
    world.answer(error=NotReachedError("away"))
    assert [fields for fields, _ in world.asked] == [[2]]
    refusal = BadRequestError("no")
    world.answer(error=refusal)
    assert ended == [refusal]


@pytest.mark.parametrize("urgent", [False, True])
def test_without_credit_only_urgent_requests_are_sent_and_every_response_is_charged(urgent: bool) -> None:
    world, ended = World(), []
    world.has_credit = False

    def conversation() -> Conversation:
        yield from ask(1)

    Conversations(world.node, 1, urgent=urgent).start(conversation(), ended.append)
    assert (len(world.asked), len(world.pieces)) == (urgent, not urgent)
    for piece in world.pieces:
        piece()
    charged = world.charged
    world.answer()
    assert (ended, world.charged) == ([None], charged + 1)


def test_long_work_continues_in_a_later_slice_and_after_its_sleep() -> None:
    world, done = World(), []

    def conversation() -> Conversation:
        yield Rest()
        done.append(1)
        yield Sleep(100)
        done.append(2)

    conversations = Conversations(world.node, 1)
    conversations.start(conversation(), lambda _error: None)
    assert done == []
    world.pieces.pop()()
    world.node.now_ns = 99
    conversations.tick()
    assert (done, world.pieces) == ([1], [])
    world.node.now_ns = 100
    conversations.tick()
    conversations.tick()
    world.pieces.pop()()
    assert (done, world.pieces) == ([1, 2], [])


def test_full_counts_those_under_way() -> None:
    world = World()
    conversations = Conversations(world.node, 2)

    def conversation() -> Conversation:
        yield from ask()

    assert not conversations.full
    conversations.start(conversation(), lambda _error: None)
    conversations.start(conversation(), lambda _error: None)
    assert conversations.full
    world.answer()
    assert not conversations.full
