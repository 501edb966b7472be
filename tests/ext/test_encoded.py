"""Encoded collections behave as their decoded forms do, keep the stored format, and survive malformed bytes."""

import math
import struct
from contextlib import suppress

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

import dynafast.core.redis.operations  # noqa: F401 - registers the handlers
from dynafast._ext.codec import loads
from dynafast._ext.data import encoded
from dynafast._ext.data.values import Value, run_one
from dynafast.core.redis.value import HASH, LIST, SET, ZSET
from dynafast.protocol.limits import COLLECTION_MAX, MEMBERS_MAX_COUNT
from tests.ext.leaks import assert_no_leak

# b"\x18" * 25 equals the end of the encoding of b"\x18" * 24, whose head ends with that byte.
names = st.sampled_from([b"", b"a", b"ba", b"Aa", b"1", b"10", *(b"\x18" * size for size in (23, 24, 25, 255, 256))])
scores = st.sampled_from([-math.inf, -1.0, 0.0, 1.0, 1.5, math.inf])
sizes = st.sampled_from([0, 2, 11, 22, 31, 127, 254])  # just below those at which a head grows
indexes = st.integers(-2, 30) | st.sampled_from([-(2**63), 2**63 - 1])
each_kind = pytest.mark.parametrize("kind", [HASH, LIST, SET, ZSET], ids=lambda kind: kind.name)


def in_order(kind, model):
    return sorted(model, key=lambda name: (model[name], name)) if kind is ZSET else list(model)


def stored(kind, model):
    strings = in_order(kind, model)
    if kind is HASH:
        strings = [string for pair in model.items() for string in pair]
    elif kind is ZSET:
        strings.append(b"".join(struct.pack(">d", model[name]) for name in strings))
    return kind.tag + cbor2.dumps(strings)


def filled(kind, size):
    return dict.fromkeys((b"%d" % number for number in range(size)), 1.0 if kind is ZSET else b"value")


def write(kind, view, name, value):
    if kind is LIST:
        view.replace(1, 2, [name])
    elif kind is SET:
        view.update([name])
    else:
        view[name] = value


@pytest.mark.parametrize("kind", [HASH, SET, ZSET], ids=lambda kind: kind.name)
@given(size=sizes, changes=st.lists(st.tuples(names, names, scores, st.booleans()), min_size=4))
def test_changes_give_the_bytes_of_the_changed_dictionary(kind, size, changes):
    model = filled(kind, size)
    view = kind.encoded(stored(kind, model))
    for name, text, score, deletes in changes:
        assert (name in view) == (name in model)
        assert view.index(name) == (in_order(kind, model).index(name) if name in model else None)
        assert kind is SET or view.get(name) == model.get(name)
        if deletes and name in model:
            del view[name], model[name]
        else:
            model[name] = score if kind is ZSET else text
            write(kind, view, name, model[name])
        assert (view.data, len(view)) == (stored(kind, model), len(model))


@given(size=sizes, changes=st.lists(st.tuples(indexes, indexes, st.lists(names), names)))
def test_changes_give_the_bytes_of_the_changed_list(size, changes):
    model = list(filled(LIST, size))
    view = LIST.encoded(stored(LIST, model))
    for start, stop, elements, wanted in changes:
        view.replace(start, stop, elements)
        model[max(0, start) : max(0, stop)] = elements
        assert view.data == stored(LIST, model)
        assert view.indexes(wanted) == [index for index, element in enumerate(model) if element == wanted]


@each_kind
@given(size=sizes, start=indexes, stop=indexes)
def test_ranges_are_read_and_deleted_as_far_as_they_exist(kind, size, start, stop):
    model = filled(kind, size)
    view, members = kind.encoded(stored(kind, model)), in_order(kind, model)
    assert list(map(view.member, range(size))) == members
    with pytest.raises(IndexError):
        view.member(size)
    chosen = members[max(0, start) : max(0, stop)]
    assert view.members(start, stop) == chosen
    view.delete(start, stop)
    assert view.data == stored(kind, {name: value for name, value in model.items() if name not in chosen})


@each_kind
def test_truncated_and_extended_bytes_are_refused(kind):
    data = stored(kind, filled(kind, 30))
    for malformed in [*(data[:size] for size in range(len(data))), data + b"\x40"]:
        with pytest.raises(encoded.CorruptCollectionError):
            kind.encoded(malformed).index(b"missing")


@each_kind
def test_no_wrong_byte_makes_a_method_read_beyond_the_collection(kind):
    data, value = stored(kind, filled(kind, 4)), 1.0 if kind is ZSET else b"v"
    uses = [
        lambda view: view.indexes(b"3") if kind is LIST else view.index(b"3") if kind is SET else view.get(b"3"),
        lambda view: write(kind, view, b"2", value),
        lambda view: view.delete(1, 3),
    ]
    for at in range(len(data)):
        for byte in range(256):
            malformed = data[:at] + bytes([byte]) + data[at + 1 :]
            for use in uses:
                with suppress(encoded.CorruptCollectionError):
                    view = kind.encoded(malformed)
                    use(view)
                    assert len(view.data) < len(data) + 16
                    assert all(member in view.data for member in view.members(0, 99))


def run(value, *words):
    return run_one(value, list(words))


def test_a_command_on_malformed_bytes_fails_and_changes_nothing():
    value = Value(stored(HASH, filled(HASH, 3))[:-1], 0, 0, collection=True)
    assert run(value, b"HSET", b"0", b"v", b"new", b"v") == "-ERR the encoded collection is corrupt"
    assert not value.written


def loaded(data):
    value = Value(None, 0, 0)
    reply = run(value, b"LOAD", b"collection", data, b"0")
    return value.data if reply == "OK" else None


def encoded_again(kind, data):
    with suppress(ValueError, struct.error):
        items = loads(data[1:])
        if isinstance(items, list) and set(map(type, items)) == {bytes} and (members := kind.unpack(items)):
            return kind.tag + cbor2.dumps(kind.pack(members))
    return None


@each_kind
@pytest.mark.parametrize("size", [1, 23, 24, MEMBERS_MAX_COUNT])
def test_a_canonical_collection_is_loaded_without_decoding(kind, size):
    data = stored(kind, filled(kind, size - 1) | {bytes(3000): 2.0 if kind is ZSET else b"value"})
    assert loaded(data) is data


@each_kind
def test_loading_stores_what_decoding_and_encoding_would(kind):
    data = stored(kind, filled(kind, 4))
    changed = [data[:at] + bytes([byte]) + data[at + 1 :] for at in range(1, len(data)) for byte in range(256)]
    long_heads = [data.replace(b"\x412", b"\x58\x012"), kind.tag + bytes([0x98, data[1] - 0x80]) + data[2:]]
    for given_data in [*changed, *long_heads, data[:-1], data + b"\x40"]:
        assert loaded(given_data) == encoded_again(kind, given_data)


@each_kind
@pytest.mark.parametrize("size", [MEMBERS_MAX_COUNT + 1, 5000])
def test_loading_keeps_to_the_limit_of_members(kind, size):
    assert loaded(stored(kind, filled(kind, size))) is None


def test_the_limits_hold_to_the_member_and_to_the_byte():
    value = Value(stored(SET, filled(SET, MEMBERS_MAX_COUNT - 1)), 0, 0, collection=True)
    assert "at most" in run(value, b"SADD", b"a", b"b")
    assert run(value, b"SADD", b"a") == 1
    value, largest = Value(None, 0, 0), bytes(COLLECTION_MAX - 7)
    assert "at most" in run(value, b"RPUSH", largest + b"x")
    assert (run(value, b"RPUSH", largest), len(value.data)) == (1, COLLECTION_MAX)


def test_commands_on_the_two_forms_see_each_others_changes():
    value = Value(None, 0, 0)
    assert run(value, b"SADD", *filled(SET, 50)) == 50
    assert run(value, b"SREM", b"49") == 1
    assert run(value, b"SMEMBERS") == list(filled(SET, 49))


@pytest.mark.slow
def test_changes_do_not_leak():
    data = stored(ZSET, filled(ZSET, 4))

    def turn(number):
        view = ZSET.encoded(data)
        view[b"2"] = number % 3
        view.members(0, 2)
        del view[b"1"]

    assert_no_leak(turn, per_turn=4)
