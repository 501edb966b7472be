"""An update by a program with an older model keeps the fields that it does not know."""

import copy
import json
from collections.abc import Iterable
from dataclasses import dataclass, make_dataclass, replace
from random import Random
from typing import Annotated, TypedDict
from uuid import uuid4

import msgspec
import pydantic
import pytest

from dynafast.client.typed.codecs import as_codec
from dynafast.testing import Cluster
from tests.client.models import Cat, WithInit

MAKERS = {
    "dataclasses": lambda **fields: make_dataclass("Model", fields.items()),
    "msgspec": lambda **fields: msgspec.defstruct("Model", fields.items(), rename="upper", tag=True),
    "arrays": lambda **fields: msgspec.defstruct("Model", fields.items(), array_like=True, tag=True),
    "pydantic": lambda **fields: pydantic.create_model("Model", **fields),
}


@dataclass(frozen=True)
class Line:
    product: str
    count: int = 1


@dataclass
class Cart:
    lines: list[Line]


MILK, TEA = {"product": "milk", "count": 1, "price": 2}, {"product": "tea", "count": 1, "price": 5}


def rewritten(kind, data, function):
    codec = as_codec(kind)
    return codec.rewrite([data], [codec.decode(data)], lambda values: function(*values))


def updated(kind, document, function):
    return json.loads(rewritten(kind, json.dumps(document).encode(), function))


def shop(random, cart, new_line):
    """Change a cart in place or by copies. The same seed does the same to the old model and the new."""
    for step in range(3):
        index = random.randrange(len(cart.lines))
        match random.choice(["count", "copy", "remove", "save", "add", "shuffle"]):
            case "count":
                cart.lines[index].count += 1
            case "copy":
                cart = copy.deepcopy(cart)
            case "remove":
                del cart.lines[index]
            case "save":
                cart.saved[step] = cart.lines.pop(index)
            case "add":
                cart.lines.insert(index, new_line(count=50, product=f"new {step}"))
            case "shuffle":
                random.shuffle(cart.lines)
    return cart


@pytest.mark.parametrize("library", MAKERS)
def test_drawn_updates_have_the_same_result_with_the_old_model_as_with_the_new(library):
    make = MAKERS[library]
    old_line, line = make(count=int, product=str), make(count=int, product=str, price=int)
    old_cart = make(lines=list[old_line], saved=dict[int, old_line])
    lines = [line(count=1, product=f"p{price}", price=price) for price in range(5)]
    cart = make(lines=list[line], saved=dict[int, line], coupon=str)(lines=lines[1:], saved={9: lines[0]}, coupon="X")
    stored = as_codec(type(cart)).encode(cart)
    for seed in range(150):
        expected = shop(Random(seed), copy.deepcopy(cart), old_line)
        data = rewritten(old_cart, stored, lambda old, seed=seed: shop(Random(seed), old, old_line))
        assert data == msgspec.json.encode(expected, enc_hook=dict), seed


def test_a_copied_element_is_recognised_by_what_tells_the_elements_apart():
    shirt = make_dataclass("Shirt", [("product", str), ("size", str), ("count", int)])
    stored = [MILK | {"size": "S"}, MILK | {"size": "M", "price": 3}]
    assert updated(list[shirt], stored, lambda old: [replace(old[1], count=2)]) == [stored[1] | {"count": 2}]


def test_a_copy_with_another_identity_is_a_new_element():
    assert updated(list[Line], [MILK], lambda old: [replace(old[0], product="rye")]) == [{"product": "rye", "count": 1}]


def test_a_dict_and_a_tuple_inherit_from_the_model_and_the_list_that_they_replace():
    stored = {"lines": [MILK, TEA], "coupon": "X"}
    result = updated(Cart, stored, lambda old: {"lines": (old.lines[1], {"product": "milk", "count": 2})})
    assert result == {"lines": [TEA, MILK | {"count": 2}], "coupon": "X"}


class Post(pydantic.BaseModel):
    name: str
    tags: Iterable[str]
    nonce: Annotated[str, pydantic.AfterValidator(lambda _: uuid4().hex)] = ""


@pytest.mark.parametrize("kind", [Post, Cat | Post])
def test_an_iterator_and_a_validator_with_varying_results_cost_no_field(kind):
    stored = {"name": "draft", "tags": ["a", "b"], "x": 1}
    result = updated(kind, stored, lambda post: post.model_copy(update={"name": "final"}))
    assert result == stored | {"name": "final", "nonce": ""}


def test_the_elements_of_a_set_keep_their_own_fields():
    stored = [MILK | {"count": count, "price": count} for count in range(20)]
    result = updated(set[Line], stored, lambda old: old - {Line("milk", 0)})
    assert sorted(result, key=lambda line: line["count"]) == stored[1:]


class Renamed(pydantic.BaseModel):
    name: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, fields):
        return {"name": fields["title"]} if "title" in fields else fields


class Sparse(msgspec.Struct, omit_defaults=True):
    count: int = 0


class Entry(TypedDict, total=False):
    note: str


@pytest.mark.parametrize(
    ("kind", "stored", "value", "expected"),
    [
        (Renamed, {"title": "old", "x": 1}, Renamed(name="new"), {"name": "new", "x": 1}),
        (WithInit, {"firstName": "Ada", "x": 1}, WithInit(), {"first_name": None, "x": 1}),
        (Sparse, {"count": 3, "x": 1}, Sparse(), {"x": 1}),
        (Entry, {"note": "old", "x": 1}, {}, {"x": 1}),
        (dict[str, Line], {"a": MILK, "b": TEA}, {"b": Line("tea")}, {"b": TEA}),
        (pydantic.RootModel[list[Line]], [MILK, TEA], pydantic.RootModel[list[Line]]([Line("tea")]), [TEA]),
        (Cat | Line, MILK, Line("milk", 2), MILK | {"count": 2}),
        (Cat | Line, MILK, Cat("Tom"), {"name": "Tom"}),
        (Line | None, MILK, None, None),
    ],
)
def test_what_the_update_has_removed_does_not_come_back(kind, stored, value, expected):
    assert updated(kind, stored, lambda _: value) == expected


def test_unknown_numbers_keep_their_digits():
    stored = b'{"name":"Tom","x":[0.12345678901234567890123,1e400,123456789012345678901234567890]}'
    assert rewritten(Cat, stored, copy.copy) == stored


def test_every_call_that_writes_back_keeps_unknown_fields():
    def merge(carts):
        return Cart([line for cart in carts for line in cart.lines])

    with Cluster(1, partitions=8, durability="interval") as cluster, cluster.client(timeout=30) as client:
        views = client.typed("cart/", Cart, resolver=merge), client.typed("cart/")
        for owners in (views, [view.atomic for view in views]):
            for old, new in (owners, [owner.sorted_map("all") for owner in owners]):
                new.put("ada", {"lines": [MILK, TEA], "coupon": "X"})
                old.update("ada", lambda cart: Cart(cart.lines[1:]))
                assert new.get("ada").value == {"lines": [TEA], "coupon": "X"}
        old, new = views
        new.put("bob", {"lines": [MILK], "coupon": "X", "gift": True})
        new.put("bob", {"lines": [TEA], "coupon": "Y"})
        old.update("bob", copy.deepcopy)
        assert new.get("bob").values == [{"lines": [MILK, TEA], "coupon": "Y", "gift": True}]


def saved(kind, documents, edit, *, chosen=0):
    """Return what a put with a context stores, after *edit* has changed the chosen sibling in place."""
    codec = as_codec(kind)
    stored = [json.dumps(document).encode() for document in documents]
    value = codec.decode(stored[chosen])
    edit(value)
    return json.loads(codec.replace(stored, codec.encode(value)))


@pytest.mark.parametrize("library", MAKERS)
def test_a_drawn_put_has_the_result_of_the_new_model_or_is_refused(library):
    make = MAKERS[library]
    old_line, line = make(count=int, product=str), make(count=int, product=str, price=int)
    old_codec = as_codec(make(lines=list[old_line], saved=dict[int, old_line]))
    lines = [line(count=1, product=f"p{price}", price=price) for price in range(5)]
    cart = make(lines=list[line], saved=dict[int, line], coupon=str)(lines=lines[1:], saved={9: lines[0]}, coupon="X")
    stored = as_codec(type(cart)).encode(cart)
    refused = 0
    for seed in range(100):
        expected = shop(Random(seed), copy.deepcopy(cart), old_line)
        data = old_codec.encode(shop(Random(seed), old_codec.decode(stored), old_line))
        try:
            assert old_codec.replace([stored], data) == msgspec.json.encode(expected, enc_hook=dict), seed
        except TypeError:
            refused += 1
            products = {one.product for one in (*expected.lines, *expected.saved.values())}
            assert not products >= {one.product for one in lines}, seed
            assert any(one.product.startswith("new") for one in expected.lines), seed
    assert 0 < refused < 25


@dataclass
class Place:
    city: str
    number: int = 1


@dataclass
class Person:
    home: Place | None
    work: Place | None
    visits: list[Place]


ROME, OSLO = {"city": "Rome", "number": 1, "floor": 2}, {"city": "Oslo", "number": 1, "floor": 5}
PERSON = {"home": ROME, "work": OSLO, "visits": [ROME, OSLO], "age": 36}


@pytest.mark.parametrize(
    "edit",
    [
        lambda person: vars(person).update(home=person.work, work=person.home),
        lambda person: vars(person).update(home=replace(person.work, number=7), work=person.home),
        lambda person: vars(person).update(home=None, work=person.home),
        lambda person: setattr(person.visits[0], "city", "Roma"),
    ],
)
def test_a_put_that_might_lose_or_misplace_a_field_is_refused(edit):
    with pytest.raises(TypeError, match=r"stored Place has fields .* update\(\)"):
        saved(Person, [PERSON], edit)
    known = {"home": {"city": "Rome"}, "work": {"city": "Oslo"}, "visits": [{"city": "Rome"}], "age": 36}
    assert saved(Person, [known], edit)["age"] == 36


@pytest.mark.parametrize(
    ("edit", "changed"),
    [
        (lambda person: setattr(person.home, "city", "Oslo"), {"home": ROME | {"city": "Oslo"}}),
        (lambda person: setattr(person, "work", None), {"work": None}),
        (lambda person: person.visits.reverse(), {"visits": [OSLO, ROME]}),
        (lambda person: person.visits.pop(0), {"visits": [OSLO]}),
        (lambda person: person.visits.append(Place("Bern")), {"visits": [ROME, OSLO, {"city": "Bern", "number": 1}]}),
        (
            lambda person: vars(person).update(home=Place("Bern"), work=Place("Bern")),
            {"home": ROME | {"city": "Bern"}, "work": OSLO | {"city": "Bern"}},
        ),
    ],
)
def test_a_put_keeps_the_fields_of_what_it_recognises(edit, changed):
    assert saved(Person, [PERSON], edit) == PERSON | changed


def test_an_id_tells_a_new_element_from_an_edited_one():
    row = make_dataclass("Row", [("id", int)])
    assert saved(list[row], [[{"id": 1, "x": 1}]], lambda rows: setattr(rows[0], "id", 2)) == [{"id": 2}]


def test_the_chosen_sibling_gives_its_fields_and_a_bad_one_none():
    siblings = [{"lines": [MILK], "coupon": "X"}, {"lines": [TEA], "coupon": "Y", "gift": True}, {"bad": 1}]
    assert saved(Cart, siblings, id) == siblings[0] | {"gift": True}


def test_a_put_keeps_unknown_fields_unless_it_is_unconditional():
    with Cluster(2, partitions=8, durability="interval") as cluster, cluster.client(timeout=30) as client:
        views = client.typed("cart/", Cart), client.typed("cart/")
        for owners, name in ((views, "context"), ([view.atomic for view in views], "version")):
            for old, new in (owners, [owner.sorted_map("all") for owner in owners]):
                new.put("ada", {"lines": [MILK, TEA], "coupon": "X"})
                found = old.get("ada")
                condition = {"context": found.context} if name == "context" else {"if_version": found.version}
                old.put("ada", Cart(found.value.lines[1:]), **condition)
                assert new.get("ada").value == {"lines": [TEA], "coupon": "X"}
        old, new = views
        context = old.get("ada").context
        cluster.nodes[1].stop()
        old.put("ada", Cart([]), context=context, w=1)
        assert new.get("ada", r=1).value == {"lines": [], "coupon": "X"}
        old.put("ada", Cart([]), overwrite=True, w=1)
        assert new.get("ada", r=1).value == {"lines": []}
