"""The gateway's compiled loops over values and receipts, against plain models."""

import json
from base64 import b64encode
from contextlib import suppress
from decimal import Decimal
from unittest.mock import patch

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.dynamodb.bodies import count_values
from dynafast._ext.dynamodb.receipts import split_receipts
from dynafast._ext.dynamodb.sized import PARSED_MAX, Sized, checked_json, forget_parsed
from dynafast._ext.dynamodb.values import covers, is_normal, item_size, key_bytes, value_size
from dynafast.dynamodb.data import numbers, values
from dynafast.dynamodb.errors import ApiError
from tests.oracle import dynamodb as plain

TEXT = st.text('aé😀"\\[],*', max_size=4)
DIGITS = st.text("-.0019e+٣", max_size=7) | st.text("019", min_size=36, max_size=40)
BINARY = st.binary(max_size=4).map(lambda data: b64encode(data).decode())
SCALARS = {"S": TEXT, "N": DIGITS, "B": BINARY}
VALUES = st.recursive(
    st.one_of(
        *(st.fixed_dictionaries({kind: content}) for kind, content in SCALARS.items()),
        *(st.fixed_dictionaries({kind + "S": st.lists(content, max_size=3)}) for kind, content in SCALARS.items()),
        st.dictionaries(st.sampled_from(["S", "BOOL", "NULL", "L", "X"]), st.sampled_from([True, False, None, 1, "1"])),
    ),
    lambda inner: (
        st.fixed_dictionaries({"L": st.lists(inner, max_size=3)})
        | st.fixed_dictionaries({"M": st.dictionaries(TEXT, inner, max_size=3)})
    ),
    max_leaves=4,
)


def slowly_normal(value):
    with patch.object(values, "is_normal", lambda *_: False):
        return values.normal_value(value)


@given(VALUES)
def test_what_passes_as_normal_is_so_and_has_the_size_of_the_model(value):
    if is_normal(value, 1):
        assert slowly_normal(value) == value
    with suppress(ApiError):
        normal = slowly_normal(value)
        assert value_size(normal) == plain.value_size(normal)
        assert item_size({"é": normal, "b": normal}) == plain.item_size({"é": normal, "b": normal})


def test_every_short_number_is_normal_exactly_if_it_is_canonical():
    texts = [""]
    for text in texts:
        texts += [text + digit for digit in "-.05"] * (len(text) < 6)
        try:
            is_canonical = numbers.canonical(text) == text
        except ApiError:
            is_canonical = False
        assert is_normal({"N": text}, 1) == is_canonical, text


def test_nesting_is_normal_up_to_its_limit():
    value = {"S": "a"}
    for depth in range(1, 40):
        assert is_normal(value, 1) == (depth <= values.DEPTH_MAX)
        value = {"L": [value]} if depth % 2 else {"M": {"a": value}}


@given(st.integers(-(10**38) + 1, 10**38 - 1), st.integers(-130, 88))
def test_numbers_have_the_stored_key_and_the_size_of_the_model(digits, exponent):
    text = numbers.canonical(f"{digits}e{exponent}")
    assert key_bytes({"N": text}) == plain.number_key(Decimal(text))
    assert value_size({"N": text}) == plain.number_size(text)


@pytest.mark.parametrize("text", ["1e5", "1" * 300, "0." + "0" * 200 + "1", "0." + "1" * 300, "\ud800", None])
def test_a_number_that_is_not_canonical_gets_no_key(text):
    with pytest.raises((ValueError, TypeError)):
        key_bytes({"N": text})


@given(st.dictionaries(st.sampled_from("abc"), st.dictionaries(st.sampled_from("SN"), TEXT, min_size=1, max_size=1)))
def test_a_key_is_covered_if_its_attributes_have_their_types_and_fit(item):
    sizes = {name: len(item.get(name, {}).get("S", "").encode()) for name in "abc"}
    expected = all(sizes.values()) and sizes["a"] + sizes["b"] <= 8 and sizes["c"] <= 3
    assert covers(item, ((("a", "b"), 8), (("c",), 3)), dict.fromkeys("abc", "S")) == expected


def test_an_item_passes_unparsed_and_no_corruption_of_it_does_unless_it_is_json():
    text = orjson.dumps(
        {'a\x01\n"\\': {"L": [{"BOOL": True}, {"M": {}}, {"L": []}]}, "": {"SS": ["}", ""], "N": False}}
    )
    assert checked_json(text) is text
    for at in range(len(text) + 1):
        for junk in (b"", *(bytes([byte]) for byte in b'\0\n ",:[]{}\\u0dt')):
            for corrupt in (text[:at] + junk, text[:at] + junk + text[at:], text[:at] + junk + text[at + 1 :]):
                try:
                    checked = checked_json(corrupt)
                except ValueError:
                    continue
                assert type(orjson.loads(checked)) is dict
    with pytest.raises(orjson.JSONDecodeError):
        checked_json(b'{"a":' + b"[" * 10**6)


TIMES = st.sampled_from([-1, 1e-7, 9.99, 10, 10.0, 10.01, 1800000000.25, 1e22])
RESPONSES = st.none() | st.dictionaries(TEXT, TEXT | st.lists(st.lists(TEXT, max_size=2), max_size=2), max_size=2)
RECEIPTS = st.lists(st.tuples(st.sampled_from(["*", "*abc", "a+/", "b"]), TIMES, RESPONSES).map(list), max_size=8)


def as_json(listed):
    return json.dumps(listed, separators=(",", ":"), ensure_ascii=False).encode()


@given(RECEIPTS, st.integers(1, 5))
def test_receipts_are_divided_as_by_the_model(listed, count):
    listed.sort(key=lambda receipt: not receipt[0].startswith("*"))
    assert tuple(map(json.loads, split_receipts(as_json(listed), 10, count))) == plain.split_receipts(listed, 10, count)


@given(RECEIPTS, st.integers(0, 60), st.integers(0, 60), st.sampled_from([b"", b"\\", b'"', b"[", b"]"]))
def test_corrupt_receipts_raise_nothing_but_value_errors(listed, start, stop, junk):
    with suppress(ValueError):
        split_receipts(as_json(listed)[:start] + junk + as_json(listed)[start + stop :], 10, 2)


@given(st.lists(st.sampled_from([*'{}[],"\\ N:', '"N"']), max_size=24).map(lambda parts: "".join(parts).encode()))
def test_any_text_has_as_many_values_as_in_the_model(text):
    assert count_values(text) == plain.count_values(text)


def test_only_the_last_two_large_items_stay_parsed():
    given = [{"text": {"S": letter * PARSED_MAX}} for letter in "abc"]
    first, second, third = [Sized(item, item_size(item)) for item in given]
    assert third.attributes is given[2]
    assert second.attributes is given[1]
    assert first.attributes == given[0]
    assert first.attributes is not given[0]
    assert second.attributes is given[1]
    forget_parsed()
    assert second.attributes == given[1]
    assert second.attributes is not given[1]
