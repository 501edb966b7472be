"""Whatever a model's options are, a view refuses only the values that the library would read back as others.

``DYNAFAST_TYPED_SEEDS=5000`` draws more models.
"""

import math
import os
import re
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from pathlib import Path
from random import Random
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec
import pydantic
import pydantic_core
import pytest

from dynafast.client.typed import conversion
from dynafast.client.typed.codecs import as_codec

SEEDS = range(int(os.environ.get("DYNAFAST_TYPED_SEEDS", "200")))
Size = Enum("Size", {"SMALL": "s", "LARGE": "l"})
Charge, Refund = (make_dataclass(name, [("cents", int)], frozen=True) for name in ("Charge", "Refund"))
NOON = datetime(2025, 3, 1, 12, 0, 0, 1500, tzinfo=UTC)
LEAVES = {
    str: ["", "test", "s", "7", "2025-03-01"],
    int: [0, 7, 2**62 + 1],
    float: [0.1, 30.0, math.inf],
    bytes: [b"", b"Ada", b"\xfb\xff\xfe", b"\x01\xab"],
    date: [NOON.date(), date(1970, 1, 2)],
    time: [time(0), time(0, 0, 30), NOON.timetz()],
    datetime: [NOON, NOON.replace(tzinfo=None), NOON.replace(1970), NOON.astimezone(timezone(timedelta(seconds=3208)))],
    timedelta: [timedelta(0), timedelta(seconds=30), timedelta(days=-1, microseconds=1)],
    Decimal: [Decimal("0.10")],
    UUID: [UUID(int=7)],
    Size: list(Size),
    Charge: [Charge(5)],
    Refund: [Refund(5)],
}
OPTIONS = {
    "pydantic": {
        "ser_json_bytes": ["utf8", "base64", "hex"],
        "val_json_bytes": ["utf8", "base64", "hex"],
        "ser_json_temporal": ["iso8601", "seconds", "milliseconds"],
        "ser_json_timedelta": ["iso8601", "float"],
        "val_temporal_unit": ["seconds", "milliseconds", "infer"],
        "ser_json_inf_nan": ["null", "constants", "strings"],
        "strict": [True, False],
        "coerce_numbers_to_str": [True, False],
        "alias_generator": [str.upper],
        "serialize_by_alias": [True],
        "extra": ["allow", "forbid"],
    },
    "msgspec": {
        "array_like": [True],
        "omit_defaults": [True],
        "forbid_unknown_fields": [True],
        "rename": ["upper", "pascal"],
        "tag": [True, 7],
    },
}


def draw_field(random, library, depth):
    """Return a type and a value of it."""
    leaf, other = random.sample(list(LEAVES), 2)
    values = random.choices(LEAVES[leaf], k=2)
    first, second = random.sample([leaf, other], 2)
    if not depth or random.random() < 0.5:
        shapes = [
            (leaf, values[0]),
            (leaf | None, values[0]),
            (set[leaf], set(values)),
            (dict[leaf, int], dict.fromkeys(values, 1)),
            (first | second, values[0]),
            (list[first] | list[second], values),
        ]
        return random.choice(shapes)
    kind, value = random.choice([draw_field, draw_model])(random, library, depth - 1)
    return random.choice([(kind, value), (list[kind], [value]), (dict[str, kind], {"a": value})])


def draw_model(random, library, depth):
    kind, value = draw_field(random, library, depth)
    options = {name: random.choice(choices) for name, choices in OPTIONS[library].items() if random.random() < 0.6}
    if library == "pydantic":
        if random.random() < 0.3:  # a validator that asks for no change
            kind = Annotated[kind, pydantic.AfterValidator(lambda same: same)]
        model = pydantic.create_model("Model", __config__=options, part=(kind, ...))
        return model, model.model_construct(part=value)
    if "|" in repr(kind):  # structs have few unions
        model = make_dataclass("Model", [("part", kind)])
    else:
        model = msgspec.defstruct("Model", [("part", kind, None)], **options)
    return model, model(value)


def round_trip(kind, value):
    codec = as_codec(kind)
    return codec.decode(codec.encode(value))


def is_stored(kind, value, *, strict):
    try:
        as_codec(kind, strict=strict).encode(value)
    except TypeError:
        return False
    return True


def leaves(value):
    """Return the values of `LEAVES` in a drawn value."""
    if isinstance(value, dict):
        value = [*value, *value.values()]
    elif hasattr(value, "part"):
        value = [value.part]
    return [leaf for part in value for leaf in leaves(part)] if isinstance(value, list | set) else [value]


def spellings(leaf):
    if isinstance(leaf, bytes):
        return {leaf.decode(errors="replace")}
    forms = {str(leaf), str(pydantic_core.to_jsonable_python(leaf)), str(msgspec.to_builtins(leaf))}
    return forms | {str(leaf).removesuffix(".0")}


def are_spellings(one, other):
    """Whether two leaves are equal, or one is the other as text."""
    one, other = (leaf.value if isinstance(leaf, Size) else leaf for leaf in (one, other))
    return one == other or any(type(a) is str and a in spellings(b) for a, b in ((one, other), (other, one)))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("library", OPTIONS)
@pytest.mark.slow
def test_exactly_the_values_that_would_change_their_meaning_are_refused(library):
    outcomes, wrong = Counter(), []
    for seed in range(4 * len(SEEDS)):  # few models of msgspec are refused
        kind, value = draw_model(Random(seed), library, 2)
        try:
            unchecked = conversion.reader(kind)(conversion.dump(value))
        except TypeError, ValueError:
            continue
        outcome = "stored" if is_stored(kind, value, strict=False) else "refused"
        outcomes[outcome] += 1
        if is_stored(kind, value, strict=True) != (unchecked == value):
            wrong.append(f"seed {seed}: strict is wrong about {value!r}, which is read as {unchecked!r}")
        means_the_same = unchecked == value or all(map(are_spellings, leaves(value), leaves(unchecked), strict=False))
        if (outcome == "stored") != means_the_same:
            wrong.append(f"seed {seed}: {outcome} {value!r}, which is read as {unchecked!r}")
    assert not wrong, "\n".join(wrong)
    assert outcomes["stored"] > outcomes["refused"] > 2


def holding(kind, value, **options):
    """Return a model with a value that it has not validated, as after an assignment."""
    model = pydantic.create_model("Model", __config__=options, part=(kind, ...), other=(str | UUID, ""))
    return model.model_construct(part=value)


def after(kind, function):
    return Annotated[kind, pydantic.AfterValidator(function)]


LIMIT, IN_MS = timedelta(seconds=30), {"ser_json_temporal": "milliseconds"}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (holding(after(timedelta, lambda limit: limit * 1000), LIMIT), LIMIT * 1000),
        (holding(after(timedelta, lambda limit: limit / 1000), LIMIT, **IN_MS), LIMIT),
        (holding(after(datetime, lambda at: at.replace(tzinfo=UTC)), NOON.replace(tzinfo=None)), NOON),
        (holding(Annotated[float, pydantic.PlainSerializer(lambda part: round(part, 1))], 1.26), 1.3),
        (holding(after(str | date, date.fromisoformat), "2025-03-01"), NOON.date()),
        (holding(after(str | Path, lambda path: Path(path).with_suffix(".txt")), "a"), Path("a.txt")),
        (holding(str, UUID(int=7)), str(UUID(int=7))),
        (holding(Size | None, Size.SMALL, use_enum_values=True), "s"),
        (holding(Any, b"Ada"), "Ada"),
    ],
)
def test_a_change_that_the_program_asks_for_is_accepted(value, expected):
    assert round_trip(type(value), value).part == expected


@pytest.mark.parametrize(
    "value",
    [
        holding(timedelta, LIMIT, **IN_MS),
        holding(Any, b"\xfb\xff", ser_json_bytes="hex"),
        holding(re.Pattern, re.compile("a", re.IGNORECASE)),
        holding(Annotated[int | str, pydantic.Field(union_mode="left_to_right")], "007"),
        holding(str | bytes, b"\x01", ser_json_bytes="hex"),
        holding(set[datetime], {NOON, NOON.replace(tzinfo=None)}, **IN_MS),
        holding(dict[datetime, int], {NOON: 1, NOON.replace(tzinfo=None): 2}, strict=True, **IN_MS),
        holding(Annotated[set[int] | list[int], pydantic.Field(union_mode="left_to_right")], [2, 1]),
        holding(set[bytes], {b"%d" % number for number in range(50)}, ser_json_bytes="hex"),
        holding(list[Charge] | list[Refund], [Refund(5)]),
    ],
)
def test_a_refusal_names_the_part(value):
    with pytest.raises(TypeError, match=r"at `\$\[0\]\.part.* would be read back as"):
        round_trip(list[type(value)], [value])


@dataclass(slots=True)
class Order:
    payment: Charge | Refund
    kind: Literal["order"] = field(init=False, default="order")
    note: str = field(init=False, default=None)
    size: Path = field(init=False)

    def __post_init__(self):
        self.size = self.payment.cents


@dataclass(slots=True)
class Offer(Order):
    kind: Literal["offer"] = field(init=False, default="offer")


def test_no_field_outside_init_makes_a_stored_value_unreadable():
    offer = Offer(Charge(5))
    assert round_trip(Order | Offer, offer) == offer
    offer.note = 7
    assert as_codec(list[Order | Offer]).decode(conversion.dump([offer])) == [Offer(Charge(5))]
    with pytest.raises(TypeError, match="field 'note'"):
        round_trip(Offer, offer)
