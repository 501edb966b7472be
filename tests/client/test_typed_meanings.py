"""A value may come back as another class with the same meaning. A view warns of that once, or if strict refuses it."""

import pickle
import warnings
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from pathlib import Path
from typing import Annotated, Any, NamedTuple
from unittest.mock import patch
from uuid import UUID

import pydantic
import pytest

from dynafast.client.typed import alterations
from dynafast.client.typed.codecs import as_codec
from tests.client.models import Cat

NOON = datetime(2025, 3, 1, 12, 0, 0, 1500, tzinfo=UTC)
Plan, Price = Enum("Plan", {"FREE": "free"}), Enum("Price", {"FREE": "free"})
State, Door = StrEnum("State", ["OPEN"]), StrEnum("Door", {"AJAR": "open"})
Priority, Urgency, Colour = IntEnum("Priority", "HIGH"), IntEnum("Urgency", "HIGH"), IntEnum("Colour", "RED")


class Charge(NamedTuple):
    cents: int


class Refund(NamedTuple):
    cents: int


class Address(pydantic.BaseModel):
    city: str
    zip: int = 0


class CheckedAddress(Address):
    pass


class Site(pydantic.BaseModel):
    address: Address


def in_order(kind):
    return Annotated[kind, pydantic.Field(union_mode="left_to_right")]


def order(kind, value, **options):
    """Return an instance of a new model, which has had no warning yet."""
    return pydantic.create_model("Order", __config__=options, part=(kind, ...)).model_construct(part=value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Path | str, "receipts/7.pdf"),
        (str | Path, Path("receipts/7.pdf")),
        (UUID | str, UUID(int=2**100).hex.upper()),
        (date | str, "2025-03-01"),
        (datetime | str, NOON.isoformat()),
        (dict[str, str | int | datetime], {"paid": NOON}),
        (Plan | str, Plan.FREE),
        (str | State, State.OPEN),
        (State | Door, Door.AJAR),
        (Priority | Urgency, Urgency.HIGH),
        (int | Priority, Priority.HIGH),
        (Decimal | str, "0.00000010"),
        (in_order(float | str), "0.00001"),
        (Charge, Refund(5)),  # the program has declared what it wants back
        (pydantic.HttpUrl | str, pydantic.HttpUrl("https://shop.example/7")),
        (in_order(int | str), "7"),
        (str | bytes, b"Ada"),
        (list[int] | set[int], {1, 2}),
        (dict[str, Any] | Address, Address(city="Oslo")),
        (in_order(Site | dict), {"address": {"city": "Oslo"}}),
        (Address, {"city": "Oslo"}),
        (Address, CheckedAddress(city="Oslo")),
        (Any, NOON),
    ],
)
def test_the_same_meaning_is_stored_with_one_warning_unless_the_view_is_strict(kind, value):
    value = order(kind, value)
    with pytest.raises(TypeError, match=r"at `\$\.part.* would be read back as .*strict=True forbids"):
        as_codec(type(value), strict=True).encode(value)
    with pytest.warns(UserWarning, match=r"at `\$\.part.* would be read back as") as caught:
        stored = {as_codec(type(value)).encode(value) for _ in range(3)}
    assert [warning.filename for warning in caught] == [__file__]
    assert stored == {value.model_dump_json(warnings=False).encode()}


@pytest.mark.parametrize(
    "value",
    [
        order(float | timedelta, timedelta(seconds=30), ser_json_temporal="milliseconds"),
        order(in_order(datetime | str), "4712345678"),
        order(in_order(float | str), "1.10"),
        order(Path | str, "https://shop.example/7"),
        order(Plan | Price, Price.FREE),
        order(Priority | Colour, Colour.RED),
        order(Decimal | str, "00.0000001"),
        order(Decimal | str, "12e45"),
        order(in_order(datetime | date), NOON.date()),
        order(in_order(Address | dict), {"city": "Oslo", "street": "Storgata"}),
        order(in_order(Site | dict), {"address": {"city": "Oslo", "street": "Storgata"}}),
        order(in_order(Site | dict), {"address": {"city": "Oslo", "zip": "0150"}}),
    ],
    ids=repr,
)
def test_another_meaning_is_refused(value):
    with pytest.raises(TypeError, match="which its union prefers"):
        as_codec(type(value)).encode(value)


@pytest.mark.parametrize("holder", [order, lambda kind, part: make_dataclass("Order", [("part", kind)])(part)])
def test_a_named_tuple_is_not_taken_for_another_of_its_union(holder):
    value = holder(list[Charge | Refund], [Charge(5)])
    codec = as_codec(type(value), strict=True)
    assert type(codec.decode(codec.encode(value)).part[0]) is Charge
    value.part.append(Refund(5))
    with pytest.raises(TypeError, match=r"the Refund at `\$\.part\[1\]` would be read back as Charge, which has"):
        as_codec(type(value)).encode(value)


def test_keys_that_msgspec_cannot_tell_apart_are_refused_with_the_cause():
    with pytest.raises(TypeError, match=r"UUID \| str` is not supported"):
        as_codec(dict[UUID | str, int])
    assert as_codec(dict[UUID, Address | Site]).encode({}) == b"{}"


class Stop:
    """A class of the program, whose instances equal no copy of themselves."""

    def __init__(self, number):
        self.number = getattr(number, "number", number)


class ComparedStop(Stop):
    __hash__ = None

    def __eq__(self, other):
        return self is other


def own(kind):
    return Annotated[kind, pydantic.PlainValidator(kind), pydantic.PlainSerializer(lambda stop: stop.number)]


@pytest.mark.parametrize(
    "value",
    [
        order(Path | str, Path("a")),
        order(date | str, "soon"),
        order(Sequence[float], (1, 2.5)),
        order(Charge, (5,)),
        order(Priority | Colour, Priority.HIGH),
        order(own(Stop), Stop(1)),
        order(
            Annotated[list[Address | Site], pydantic.AfterValidator(lambda parts: parts[::-1])],
            [Address(city="Oslo"), Site(address=Address(city="Oslo"))],
        ),
    ],
)
def test_a_value_that_keeps_its_classes_gets_no_warning_and_passes_a_strict_view(value):
    with warnings.catch_warnings(record=True, action="always") as caught:
        assert as_codec(type(value)).encode(value) == as_codec(type(value), strict=True).encode(value)
    assert not caught


def test_a_filter_that_makes_warnings_errors_does_not_fail_the_put(caplog):
    @dataclass
    class Receipt:
        id: str

    with warnings.catch_warnings(action="error"):
        as_codec(Receipt).encode(Receipt(UUID(int=7)))
    assert "the UUID at `$.id` would be read back as str" in caplog.text


def test_strict_survives_pickling_and_needs_a_type():
    with pytest.raises(TypeError, match="strict=True forbids"):
        pickle.loads(pickle.dumps(as_codec(Cat, strict=True))).encode({"name": "Tom"})
    for codec in (None, (str, bytes.decode)):
        with pytest.raises(TypeError, match="strict=True needs a type"):
            as_codec(codec, strict=True)


@pytest.mark.parametrize(
    "value",
    [
        order(list[own(Stop)], [Stop(1)]),
        order(list[own(ComparedStop)], [ComparedStop(1)]),
        order(list[Annotated[datetime, pydantic.PlainSerializer(lambda at: int(at.timestamp()))]], [NOON]),
        order(list[date | str], ["2025-03-01"]),
        order(list[in_order(Address | dict)], [{"city": "Oslo"}]),
        order(deque[Address], deque([Address(city="Oslo")])),
        order(set[date], [NOON.date()] * 2),
        order(Annotated[dict[str, int], pydantic.AfterValidator(lambda _: {})], {"a": 0}),
    ],
)
def test_a_harmless_difference_needs_no_slow_walk_and_no_new_adapter(value):
    codec = as_codec(type(value))
    data = codec.encode(value)
    with patch.object(alterations, "find") as walk, patch.object(alterations, "_adapter") as adapter:
        assert codec.encode(value) == data
    assert (walk.call_count, adapter.call_count) == (0, 0)
