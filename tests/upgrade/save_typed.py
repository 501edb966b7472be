"""Prints what typed views store. Run it with the Python of the commit whose values are to be saved."""

import json
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import msgspec
import pydantic

from dynafast.testing import Cluster


@dataclass
class Order:
    id: UUID
    at: datetime
    prices: dict[int, Decimal]
    receipt: bytes
    limit: float | None = None


class Click(msgspec.Struct, tag=True, rename="camel", omit_defaults=True):
    page_name: str
    count: int = 1


class Scroll(msgspec.Struct, tag=True):
    took: timedelta


class Profile(pydantic.BaseModel):
    nick_name: str = pydantic.Field("", alias="nickName")
    age: int = pydantic.Field(0, serialization_alias="years")
    photo: bytes = b""


class Account(pydantic.BaseModel):
    login: str = pydantic.Field(alias="name")
    name: str = pydantic.Field(alias="displayName")


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class WithInit(pydantic.BaseModel):
    first_name: str | None = pydantic.Field(None, alias="firstName")

    def __init__(self, **fields):
        super().__init__(**fields)


ORDER = Order(UUID(int=7), datetime(2025, 3, 1, tzinfo=UTC), {1: Decimal("0.10")}, b"\xff")
PROFILE, ACCOUNT = Profile(nickName="Zoë", age=36, photo=b"png"), Account(name="ada", displayName="Ada L")
VALUES = {
    "dataclass": (Order, ORDER),
    "structs": (list[Click | Scroll], [Click("home"), Scroll(timedelta(seconds=1.5))]),
    "aliases": (Profile, PROFILE),
    "optional model": (Profile | None, PROFILE),
    "overlapping aliases": (Account, ACCOUNT),
    "nested models": (dict[str, list[Account]], {"all": [ACCOUNT]}),
    "stored by alias": (WithInit, WithInit(firstName="Ada")),
    "union of models": (list[Order | Profile | Account], [ACCOUNT, PROFILE, ORDER]),
    "secret": (Login, Login(password="quince")),
    "infinity": (list[float | None], [float("inf")]),
    "any JSON": (None, {1: ("é", 2.5)}),
}

if __name__ == "__main__":
    with Cluster(1, partitions=8) as cluster, cluster.client() as client:
        for name, (kind, value) in VALUES.items():
            with suppress(TypeError):  # this commit refuses the type or the value
                client.typed("", kind).put(name, value)
        stored = {name: found.value.decode() for name in VALUES if (found := client.get(name))}
        print(json.dumps(stored, indent=2, ensure_ascii=False))
