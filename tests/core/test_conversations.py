"""Conversations: in order, as far as there is room, bounded, and each with one end."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

from dynafast.core.background.conversation import Ask, Conversation, Conversations, Rest
from dynafast.errors import BadRequestError, DynafastError, NotReachedError
from dynafast.protocol import Op


class World:
    """A node whose peers answer when the test says so."""

    def __init__(self) -> None:
        self.budget = 10**9
        self.flying = 0
        self.asked: list[tuple[list[Any], Any]] = []
        self.pieces: list[Callable[[], None]] = []
        self.node = cast("Any", SimpleNamespace(admission=self, call=self.call, after_gap=self.pieces.append, now_ns=0))

    def start(self, size: int) -> bool:
        if self.budget <= 0:
            return False
        self.start_anyway(size)
        return True

    def start_anyway(self, size: int) -> None:
        self.spend(size)
        self.flying += size

    def end(self, size: int) -> None:
        self.flying -= size

    def spend(self, size: int) -> None:
        self.budget -= size

    def call(self, _peer: object, _op: Op, fields: list[Any], _timeout_ms: int, done: Any) -> None:
        self.asked.append((fields, done))

    def answer(self, result: object = None, error: DynafastError | None = None) -> None:
        _, done = self.asked.pop(0)
        done(result, error)


def ask(*fields: Any, size: int = 1) -> Ask:
    return Ask(cast("Any", None), Op.ROOTS, list(fields), size)


def test_questions_go_out_one_after_the_other_and_the_end_is_told_once() -> None:
    world, heard, ended = World(), [], []

    def conversation() -> Conversation:
        for number in range(3):
            heard.append((yield ask(number)))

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
            yield ask(1)
        except NotReachedError:
            yield ask(2)

    Conversations(world.node, 1).start(conversation(), ended.append)
    world.answer(error=NotReachedError("away"))
    assert [fields for fields, _ in world.asked] == [[2]]
    refusal = BadRequestError("no")
    world.answer(error=refusal)
    assert ended == [refusal]


def test_without_room_questions_wait_for_a_tick_in_their_order() -> None:
    world, ended = World(), []
    conversations = Conversations(world.node, 5)

    def conversation(number: int) -> Conversation:
        yield ask(number, size=100)

    world.budget = 0
    for number in range(3):
        conversations.start(conversation(number), ended.append)
    conversations.tick()
    assert world.asked == []
    world.budget = 150
    conversations.tick()
    assert [fields for fields, _ in world.asked] == [[0], [1]]
    world.budget = 1
    conversations.tick()
    assert [fields for fields, _ in world.asked] == [[0], [1], [2]]
    for _ in range(3):
        world.answer()
    assert ended == [None, None, None]
    assert world.flying == 0


def test_without_room_all_conversations_together_get_their_least_rate_and_no_more() -> None:
    world = World()
    world.budget = 0
    conversations = Conversations(world.node, 5, least_rate=100)

    def conversation() -> Conversation:
        yield ask(size=150)

    for _ in range(5):
        conversations.start(conversation(), lambda _error: None)
    for second in range(5):
        world.node.now_ns = second * 1_000_000_000
        conversations.tick()
        assert len(world.asked) == second // 2
    assert world.budget == -300


def test_urgent_questions_go_at_once_and_are_charged() -> None:
    world = World()
    world.budget = 0

    def conversation() -> Conversation:
        yield ask(1, size=100)

    Conversations(world.node, 1, urgent=True).start(conversation(), lambda _error: None)
    assert [fields for fields, _ in world.asked] == [[1]]
    assert world.budget == -100


def test_long_work_goes_on_after_a_gap_and_once_there_is_room() -> None:
    world, pieces = World(), []
    world.budget = 150

    def conversation() -> Conversation:
        for number in range(3):
            pieces.append(number)
            yield Rest(100)

    conversations = Conversations(world.node, 1)
    conversations.start(conversation(), lambda _error: None)
    conversations.tick()
    assert pieces == [0]
    world.pieces.pop()()
    assert pieces == [0, 1]
    assert world.budget == -50
    world.pieces.pop()()
    assert pieces == [0, 1]
    world.budget = 1
    conversations.tick()
    assert pieces == [0, 1, 2]


def test_full_counts_those_under_way() -> None:
    world = World()
    conversations = Conversations(world.node, 2)

    def conversation() -> Conversation:
        yield ask()

    assert not conversations.full
    conversations.start(conversation(), lambda _error: None)
    conversations.start(conversation(), lambda _error: None)
    assert conversations.full
    world.answer()
    assert not conversations.full
