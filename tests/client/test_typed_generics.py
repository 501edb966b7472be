"""A typed view reads what pydantic reads: generics, aliases, and types that msgspec lacks."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import ClassVar, Generic, NamedTuple, NewType, TypeAliasType, TypeVar

import pydantic
import pytest
from typing_extensions import TypedDict

from dynafast.client.typed import conversion
from dynafast.client.typed.codecs import as_codec

T = TypeVar("T")


@dataclass
class Line:
    name: str


@dataclass
class Gift:
    name: str


@dataclass
class Coupon:
    percent: int


@dataclass
class Box(Generic[T]):
    content: T


@dataclass
class Crate(Box[list[T]]):
    label: T


@dataclass
class Chain(Generic[T]):
    head: T
    rest: "Chain[T] | None" = None


@dataclass
class Logged:
    log: "ClassVar[OnlyForTypeCheckers]"  # noqa: F821
    line: "Line"


class Page(pydantic.BaseModel, Generic[T]):
    rows: list[T]


@dataclass
class Book(Generic[T]):
    page: Page[T] | Coupon


class Row(TypedDict):
    entry: Line | Coupon


class Pair(NamedTuple):
    entry: Line | Coupon


@dataclass
class Mount:
    path: Path
    hosts: dict[IPv4Address, int]


Entry = TypeAliasType("Entry", Line | Coupon)
Many = TypeAliasType("Many", list[T], type_params=(T,))
Either = TypeAliasType("Either", T | Gift, type_params=(T,))
TEA, SALE = Line("tea"), Coupon(5)

WITHOUT_PYDANTIC = [
    (Box[Line | Coupon], Box(SALE)),
    (Crate[Line | Coupon], Crate([TEA, SALE], SALE)),
    (Chain[Line | Coupon], Chain(SALE, Chain(TEA))),
    (Logged, Logged(TEA)),
    (Many[Entry], [SALE, TEA]),
    (Either[Coupon], SALE),
]
WITH_PYDANTIC = [
    (Book[Line], Book(Page[Line](rows=[TEA]))),
    (Row, {"entry": SALE}),
    (Pair, Pair(SALE)),
    (tuple[Entry, int], (SALE, 1)),
    (Mapping[str, Entry], {"a": SALE}),
    (NewType("Chosen", Line | Coupon), SALE),
    (deque[Line], deque([TEA])),
    (Mount, Mount(Path("/srv"), {IPv4Address("127.0.0.1"): 1})),
    (pydantic.JsonValue, {"a": [1, None]}),
]


def updated(kind, value):
    """Return a value after a put, an update that changes nothing, and a get."""
    codec = as_codec(kind, strict=True)
    stored = codec.encode(value)
    return codec.decode(codec.rewrite([stored], [codec.decode(stored)], lambda values: values[0]))


@pytest.mark.parametrize(("kind", "value"), WITH_PYDANTIC)
def test_what_only_pydantic_reads_comes_back(kind, value):
    assert updated(kind, value) == value


@pytest.mark.parametrize(("kind", "value"), WITHOUT_PYDANTIC)
def test_generics_and_aliases_come_back_without_pydantic(kind, value, monkeypatch):
    monkeypatch.setattr(conversion, "_adapter", lambda _: None)
    assert updated(kind, value) == value


@pytest.mark.parametrize(("kind", "value"), [(Either[Line], Gift("tea")), (Box[Line | Gift], Box(Gift("tea")))])
def test_a_model_with_the_json_of_its_rival_is_still_refused(kind, value):
    with pytest.raises(TypeError, match="the same JSON"):
        as_codec(kind).encode(value)


def test_a_secret_in_a_plain_dataclass_is_not_stored_as_asterisks():
    with pytest.raises(TypeError, match="asterisks"):
        as_codec(Box[pydantic.SecretStr]).encode(Box(pydantic.SecretStr("quince")))


type Nest[T] = T | Coupon | list[Nest[T]]
type Json = dict[str, Json] | list[Json] | int


def test_a_type_statement_may_contain_itself():
    assert updated(Nest[Line], [TEA, [SALE]]) == [TEA, [SALE]]
    assert updated(Json, {"a": [1]}) == {"a": [1]}
