"""The keys of items, and positions."""

from itertools import product

from xxhash import xxh3_64_intdigest

from dynafast._ext.keys import item_key, item_start, items_prefix, position_of, split_item
from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX

STRINGS = [bytes(each) for size in range(4) for each in product(b"\0\1\xffa", repeat=size)]


def test_an_item_key_splits_into_its_parts_and_its_name_does_not_move_it() -> None:
    for key, name, mark in product(STRINGS, STRINGS, (b"", ATOMIC_PREFIX)):
        stored = mark + item_key(key, name)
        assert split_item(stored) == (key, name)
        assert item_start(bytes(8) + stored, 8) == 8 + len(stored) - len(name)
        assert position_of(stored) == xxh3_64_intdigest(item_key(key, b""))


def test_prefixes_of_keys_stay_prefixes() -> None:
    for key, prefix in product(STRINGS, STRINGS):
        assert item_key(key, b"\xff\0").startswith(items_prefix(prefix)) == key.startswith(prefix)


def test_other_keys_are_hashed_whole() -> None:
    unfinished = [ITEM_PREFIX + rest for rest in (b"", b"k", b"k\0", b"k\0\xff", b"k\0\2\0\1")]
    twice = ATOMIC_PREFIX * 2 + item_key(b"k", b"name")
    for key in (*STRINGS, *unfinished, twice, ATOMIC_PREFIX, ATOMIC_PREFIX + b"k\0\1"):
        assert (position_of(key), split_item(key), item_start(key)) == (xxh3_64_intdigest(key), None, 0)
