"""Stores values that come back a little different, but without any loss."""

import enum
import sys
import uuid
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

from pydantic import BaseModel, Field, HttpUrl, PrivateAttr

import dynafast

State = enum.Enum("State", {"OPEN": "open"})


class User(BaseModel):
    name: str
    password_again: str | None = Field(None, exclude=True)
    _loaded_at: datetime = PrivateAttr(default_factory=datetime.now)
    _cached: str | None = None


class CheckedUser(User):
    pass


class Ticket(BaseModel, use_enum_values=True):
    """Pydantic does not validate defaults, so each of these changes its class when it is read."""

    state: State = State.OPEN
    link: HttpUrl = "https://shop.example/help"
    id: str = Field(default_factory=uuid.uuid4)


class Post(BaseModel):
    title: str
    tags: Iterable[str]


@dataclass
class Cart:
    prices: Sequence[int] = ()
    total: int = field(init=False, compare=False)

    def __post_init__(self):
        self.total = sum(self.prices)

    def add(self, price):
        self.prices.append(price)
        return self


@dataclass(frozen=True)
class Task:
    text: str
    done: bool = False


def stored(kind, value):
    client.typed("", kind).put("key", value, overwrite=True)
    return client.typed("", kind).get("key").value


def updated(kind, change):
    client.typed("", kind).update("key", change)
    return client.typed("", kind).get("key").value


with dynafast.Client(sys.argv[1], timeout=30) as client:
    ada = User(name="Ada", password_again="quince")
    ada._cached = "ADA"
    for user in (ada, {"name": "Ada"}, CheckedUser(name="Ada")):
        assert dict(stored(User, user)) == {"name": "Ada", "password_again": None}

    ticket = stored(Ticket, Ticket())
    assert (ticket.state, ticket.link.host, len(ticket.id)) == ("open", "shop.example", 36)

    assert stored(None, [("a", 1)]) == [["a", 1]]
    assert stored(Cart, Cart((1,))).prices == [1]
    assert updated(Cart, lambda cart: cart.add(2)).total == 3

    stored(None, [{"text": "a", "done": False, "retired": 1}])
    assert updated(list[Task], lambda tasks: [replace(tasks[0], text="b")]) == [Task("b")]

    stored(Post, Post(title="draft", tags=["a", "b"]))
    assert list(updated(Post, lambda post: post.model_copy(update={"title": "final"})).tags) == ["a", "b"]
