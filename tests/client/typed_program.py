"""A user's program, which `test_types` gives to mypy. Strict mypy reports an ``ignore`` that hides no error."""

import json
from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Any, assert_type

import dynafast


@dataclass
class User:
    name: str

    def dump(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def load(cls, data: bytes) -> User:
        return cls(**json.loads(data))


def untyped(client: dynafast.Client, names: dict[str, str], raw: dict[bytes, bytes]) -> None:
    client.put("key", "value", ttl=timedelta(hours=1), timeout=timedelta(seconds=1))
    assert_type(client.get("key").value, bytes | None)
    assert_type(client.put_many(names), dict[bytes, dynafast.DynafastError])
    client.put_many(raw)
    client.put_many(names.items())
    client.sorted_map("key")["name"] = "value"
    assert_type(client.sorted_map("key")["name"], bytes)
    client.put("key", 1)  # type: ignore[arg-type]


def typed(client: dynafast.Client) -> None:
    assert_type(client.typed("any/").get("key").value, Any | None)
    carts: dynafast.TypedView[list[str]] = client.typed("cart/")
    carts.put("ada", [1])  # type: ignore[list-item]

    users = client.typed("user/", (User.dump, User.load), resolver=dynafast.lww)
    assert_type(users, dynafast.TypedView[User])
    one_line = client.typed("user/", (lambda user: json.dumps(asdict(user)), lambda data: User(**json.loads(data))))
    assert_type(one_line, dynafast.TypedView[User])
    assert_type(users.get("ada").value, User | None)
    assert_type(users.get("ada").values, list[User])
    assert_type(next(users.items()), tuple[str, dynafast.TypedResult[User]])
    assert_type(users.sorted_map("team")["ada"], User)
    assert_type(list(users.sorted_map("team")), list[str])
    assert_type(dict(users.atomic.sorted_map("team").items()), dict[str, User])
    assert_type(next(users.atomic.sorted_map("team").range())[1].value, User | None)
    assert_type(users.atomic.update("ada", lambda old: old or User("Ada")), User)

    assert_type(client.typed("user/", User, w=3), dynafast.TypedView[User])
    either: dynafast.TypedView[User | int] = client.typed("either/", User | int)
    assert_type(either.get("key").value, User | int | None)
    assert_type(client.typed("team/", list[User]), dynafast.TypedView[list[User]])
    assert_type(client.typed("level/", int, resolver=max), dynafast.TypedView[int])
    assert_type(client.typed("level/", int, resolver=sum), dynafast.TypedView[int])
    assert_type(next(users.changes()).value, User | None)

    users.put("ada", "not a user")  # type: ignore[arg-type]
    users.put_many({"ada": 1})  # type: ignore[arg-type]
    users.get(b"ada")  # type: ignore[arg-type]
    users.get("ada", quorum=2)  # type: ignore[call-arg]
    users.update("ada", lambda old: User(old.name))  # type: ignore[union-attr]
    users.sorted_map("team")["ada"] = 1  # type: ignore[assignment]
    users.atomic.put("ada", 1)  # type: ignore[arg-type]


async def asynchronous(client: dynafast.AsyncClient) -> None:
    users = client.typed("user/", (User.dump, User.load))
    assert_type((await users.get("ada")).value, User | None)
    assert_type([pair async for pair in users.sorted_map("team").items()], list[tuple[str, User]])
    async with users.atomic.lock("lock", 10) as token:
        assert_type(token, int)
    await users.put("ada", 1)  # type: ignore[arg-type]
