"""A typed view refuses a value that would lose data, and no other."""

import math
import threading
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec
import pydantic
import pytest

from dynafast.client.typed.codecs import as_codec
from tests.client.models import Cat, WithInit
from tests.upgrade.save_typed import ACCOUNT, PROFILE, Account, Login, Profile

Size = Enum("Size", {"SMALL": "s", "LARGE": "l"})
LEAVES = {
    str: ["", "test", "é\U0001f600\n", "2025-03-01"],
    int: [0, -7, 2**62],
    float: [0.1, -1e300, 3],
    bool: [False, True],
    bytes: [b"", b"Ada"],
    date: [date(2025, 3, 1)],
    datetime: [datetime(2025, 3, 1, 2, 3, 4, 5, tzinfo=UTC)],
    timedelta: [timedelta(days=-1, microseconds=1)],
    Decimal: [Decimal("0.10"), Decimal(10**30)],
    UUID: [UUID(int=7)],
    Size: list(Size),
    Any: [None, {"a": [1]}],
}
FRAGILE = [math.inf, math.nan, b"\xff", "\ud800", pydantic.SecretStr("quince")]  # no conversion keeps these
STRAYS = [*FRAGILE * 4, (1,), {1}, {1: 2}, {}, [], PROFILE]
STRAYS += [value for values in LEAVES.values() for value in values]
NAMES = ["id", "name", "login", "first_name"]


class Drawer:
    """Draws a type, with a function that draws its values. A share of their parts are strays of any type."""

    def __init__(self, seed, library):
        self.random, self.library, self.stray_share = Random(seed), library, 0

    def kind(self, depth):
        kind, draw = self._kind(depth)
        return kind, lambda: self.random.choice(STRAYS) if self.random.random() < self.stray_share else draw()

    def _kind(self, depth):
        random = self.random
        shape = random.choice(["leaf", "model", "list", "dict", "tuple", "optional"]) if depth else "leaf"
        if shape == "leaf":
            leaf = random.choice(list(LEAVES))
            return leaf, lambda: random.choice(LEAVES[leaf])
        if shape == "model":
            return self.model(depth - 1)
        inner, draw = self.kind(depth - 1)
        return {
            "list": (list[inner], lambda: [draw() for _ in range(random.randrange(3))]),
            "dict": (dict[int, inner], lambda: {key: draw() for key in range(random.randrange(3))}),
            "tuple": (tuple[inner, inner], lambda: (draw(), draw())),
            "optional": (inner | None, lambda: random.choice([None, draw()])),
        }[shape]

    def model(self, depth, *own_names):
        random = self.random
        fields = {name: self.kind(depth) for name in (*own_names, *random.sample(NAMES, random.randint(1, 3)))}
        kinds = [(name, kind) for name, (kind, _) in fields.items()]
        aliases = dict(zip(fields, [*own_names, *random.sample([*NAMES, "a", "b"], 3)], strict=False))
        if self.library == "dataclasses":
            model = make_dataclass("Model", kinds, slots=random.random() < 0.5)
        elif self.library == "msgspec":
            model = msgspec.defstruct("Model", kinds, rename=aliases, tag=random.random() < 0.5)
        else:
            way = random.choice(["alias", "validation_alias", "serialization_alias"])
            described = {name: (kind, pydantic.Field(**{way: aliases[name]})) for name, kind in kinds}
            model = pydantic.create_model("Model", **described)

        def draw():
            values = {name: draw_field() for name, (_, draw_field) in fields.items()}
            return model.model_construct().model_copy(update=values) if self.library == "pydantic" else model(**values)

        return model, draw


def fragile_parts(value):
    return [repr(value).replace("tzinfo", "").count(repr(part)) for part in FRAGILE]


def round_trip(kind, value):
    codec = as_codec(kind)
    return codec.decode(codec.encode(value))


@pytest.mark.parametrize("library", ["dataclasses", "pydantic", "msgspec"])
@pytest.mark.slow
def test_drawn_values_come_back_and_only_those_with_strays_are_refused(library):
    outcomes = Counter()
    for seed in range(100):
        drawer = Drawer(seed, library)
        (first, draw_first), (second, draw_second) = drawer.model(2, "one"), drawer.model(1, "two")
        for kind, draw in ((first, draw_first), (first | second, draw_first), (first | second, draw_second)):
            codec = as_codec(kind)
            for share in (0, 0, 0.1, 0.1, 0.2, 0.3):
                drawer.stray_share = share
                value = draw()
                try:
                    data = codec.encode(value)
                except TypeError:
                    assert share, (seed, value)
                    outcomes["refused"] += 1
                else:
                    read = codec.decode(data)
                    assert read == value or (share and fragile_parts(read) == fragile_parts(value)), seed
                    outcomes["returned"] += 1
    assert min(outcomes["refused"], outcomes["returned"]) > 300


@dataclass
class Kitten(Cat):
    weeks: int = 0


class Dog(msgspec.Struct):
    name: str


@dataclass
class Home:
    pets: dict[int, tuple[Cat | Kitten, ...]]
    neighbour: "Home | None" = None


class Card(pydantic.BaseModel):
    by: Literal["card"] = "card"


class Cash(pydantic.BaseModel):
    by: Literal["cash"] = "cash"


class Swapped(WithInit):
    left: int = pydantic.Field(alias="right")
    right: int = pydantic.Field(alias="left")
    first_name: None = None


class Revealed(Login):
    @pydantic.field_serializer("password", when_used="json")
    def reveal(self, secret):
        return secret.get_secret_value()


class Reading(pydantic.BaseModel, ser_json_inf_nan="constants"):
    level: float = 0
    note: str = pydantic.Field("", exclude=True)
    _lock: Any = pydantic.PrivateAttr(default_factory=threading.Lock)


@dataclass
class Uncompared:
    note: str = field(compare=False)


class Autumn(tzinfo):
    """A zone in the hour that repeats."""

    def utcoffset(self, time):
        return timedelta(hours=2 - time.fold)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Account, ACCOUNT),
        (list[WithInit], [WithInit(firstName="Ada")]),
        (Swapped, Swapped(left=1, right=2)),
        (Revealed, Revealed(password="quince")),
        (list[Cat | Kitten], [Cat("Tom"), Kitten("Tim")]),
        (list[Kitten | Cat], [Cat("Tom"), Kitten("Tim")]),
        (list[Profile | Dog | Kitten | int | None], [PROFILE, Dog("Rex"), Kitten("Tim"), 7, None]),
        (Annotated[Card | Cash, pydantic.Field(discriminator="by")], Cash()),
        (Home, Home({}, Home({1: (Kitten("Tim"), Cat("Tom"))}))),
    ],
)
def test_these_come_back(kind, value):
    assert round_trip(kind, value) == value


def test_so_do_values_that_equal_no_copy_of_themselves():
    plain = make_dataclass("Plain", [("name", str)], eq=False)
    assert round_trip(plain, plain("Ada")).name == "Ada"
    assert math.isnan(round_trip(Reading, Reading(level=math.nan)).level)
    repeated = datetime(2025, 10, 26, 2, 30, fold=1, tzinfo=Autumn())
    assert round_trip(datetime, repeated).isoformat() == "2025-10-26T02:30:00+01:00"


class Open(pydantic.BaseModel, extra="allow"):
    email: Annotated[str, pydantic.AfterValidator(str.lower)] = pydantic.Field("", alias="eMail", deprecated=True)


class Lazy(WithInit):
    tags: Iterable[str]


@dataclass
class Litter:
    cats: list[Cat]

    def __post_init__(self):
        self.cats = self.cats[::-1]


@dataclass
class Job:
    pet: Cat | Kitten | None = None
    state: str = field(init=False, default="new")


@pydantic.dataclasses.dataclass
class Strict:
    state: str = field(init=False, default="new")


def done(job):
    job.state = "done"
    return job


Reversed = pydantic.RootModel[Annotated[list[Card | Cash], pydantic.AfterValidator(lambda ways: ways[::-1])]]


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (Open, Open().model_copy(update={"email": "ADA"}), Open(eMail="ada")),
        (Open, Cat("Tom"), Open(name="Tom")),
        (Reversed, [Card(), Cash()], Reversed([Card(), Cash()])),
        (Cat, Dog("Rex"), Cat("Rex")),
        (Cat, {"name": "Tom", "ignored": 1}, Cat("Tom")),
        (Job, done(Job()), done(Job())),
        (Strict, Strict(), Strict()),
        (Login, {"password": "quince"}, Login(password="quince")),
        (Login, Login(password=""), Login(password="")),
        (set[int], [1, 1], {1}),
        (dict, {1: (date(2025, 3, 1), Cat("Tom"))}, {"1": ["2025-03-01", {"name": "Tom"}]}),
        (None, {1: (2,), "2": 3}, {"1": [2], "2": 3}),
    ],
)
def test_what_a_model_or_json_does_by_design_is_accepted(kind, value, expected):
    before = repr(value)
    assert round_trip(kind, value) == expected
    assert repr(value) == before


class Looped(pydantic.BaseModel):
    me: Annotated[Any, pydantic.PlainSerializer(lambda _: None)] = None

    def model_post_init(self, _):
        self.me = [self, self]


def test_the_check_ends_for_cycles_and_deep_values():
    assert as_codec(Looped).encode(Looped()) == b'{"me":null}'
    deep = math.inf
    for _ in range(100):
        deep = [deep]
    with pytest.raises(TypeError, match="no infinity"):
        as_codec(list).encode(deep)


@pytest.mark.parametrize(
    ("kind", "value", "cause"),
    [
        (list[Login], [Login(password="quince")], r"SecretStr at `\$\[0\].password`.*asterisks.*serializer"),
        (float | None, math.inf, "no infinity"),
        (Login, {"password": b"quince"}, "base64"),
        (dict, Login(password="quince"), "asterisks"),
        (Open, Open(token=pydantic.SecretStr("quince")), "asterisks"),
        (set[float | None], {1.5, math.inf}, "no infinity"),
        (pydantic.RootModel[list[float | None]], [math.inf], "no infinity"),
        (Litter, Litter([Cat("Tom"), Kitten("Al")]), "Kitten at .* without its field 'weeks'"),
        (float, 2**62 + 1, "rounded"),
        (bytes, "test", "base64"),
        (Lazy, Lazy(firstName="Ada", tags=["a"]), "first_name"),
        (Strict, done(Strict()), "init=False"),
        (Uncompared, Uncompared(b"quince"), "bytes at .* as str"),
        (Cat, Kitten("Tim"), "Kitten at .* as Cat"),
        (Cat | Dog, Dog("Rex"), "Literal field"),
        (Cat | Dog, 7, "no alternative fits"),
        (dict, {1: 2, "1": 3}, "same in JSON"),
        (None, [{"a": {1: 2, "1": 3}}], "same in JSON"),
    ],
)
def test_a_refusal_names_its_cause_and_no_value(kind, value, cause):
    with pytest.raises(TypeError, match=cause) as refused:
        as_codec(kind).encode(value)
    assert "quince" not in str(refused.value)


@pytest.mark.parametrize("value", [ACCOUNT, Profile(nickName="Ada")])
@pytest.mark.parametrize("by_alias", [False, True])
def test_another_program_may_store_names_or_aliases(value, by_alias):
    data = value.model_dump_json(by_alias=by_alias, indent=2).encode()
    assert as_codec(type(value)).decode(data) == as_codec(Card | Profile | Account).decode(data) == value
