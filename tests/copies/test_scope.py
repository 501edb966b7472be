"""Which keys a restore takes, the names that they get, and how a dry run groups them."""

import pytest

from dynafast import BadRequestError
from dynafast._ext.keys import item_key
from dynafast.copies.preview import NAMES_MAX_COUNT, PREFIXES_MAX_COUNT, Preview
from dynafast.copies.scope import Scope
from dynafast.protocol import ATOMIC_PREFIX, database_prefix


def of_every_kind(name):
    items = [item_key(name, b"a/item"), item_key(b"", name)]
    return [name, *items, *(ATOMIC_PREFIX + key for key in (name, database_prefix(3) + name, *items))]


def test_every_kind_of_key_is_chosen_and_renamed_by_its_name():
    scope = Scope(b"a/", (b"a/secret", b"\0/taken"), (b"a/", b"\0/"))
    for name in (b"a/key", b"a/secret", b"a/taken", b"b/key"):
        assert {scope.has_key(key) for key in of_every_kind(name)} == {name == b"a/key"}
        assert scope.in_target().has_key(name.replace(b"a/", b"\0/")) == (name == b"a/key")
    assert list(map(scope.new_key, of_every_kind(b"a/key"))) == of_every_kind(b"\0/key")


def test_a_prefix_does_not_match_the_mark_of_a_kind():
    assert all(map(Scope(excluded=(b"\xff",)).has_key, of_every_kind(b"key")))
    with pytest.raises(BadRequestError, match="reserved"):
        Scope(renaming=(b"", ATOMIC_PREFIX)).new_key(b"key")


def test_a_preview_counts_every_key_in_a_bounded_number_of_rows():
    preview = Preview(b"t")
    for number in range(1000):
        preview.count(b"t/%d" % number, "added")
    for number in range(1000):
        preview.count(b"t/%d/key" % (number % 500), "deleted")
    *rows, others = preview.changes()
    assert rows[:2] == [(b"t/0", 1, 0, 0), (b"t/0/", 0, 0, 2)]
    assert len(rows) == NAMES_MAX_COUNT + PREFIXES_MAX_COUNT
    assert others == (None, 1000 - NAMES_MAX_COUNT, 0, 1000 - 2 * PREFIXES_MAX_COUNT)
