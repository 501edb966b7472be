"""The store counts each write that lowers the highest rank or floor of its key, and no other."""

import pytest

from dynafast._ext.data.record import Record, name_of
from dynafast._ext.data.replica import Replica
from dynafast.storage.interface import object_key
from dynafast.storage.memory import MemoryStore

KEY, OLD, NEW = object_key(0, b"k"), b"o" * 16, b"n" * 16
APPLIED = (7 << 64 | 2).to_bytes(16, "big")
RANKED = (100, 50, 0, 3)


def lowered(old_marks, new_marks, *, old_dot=(7, 2), old_id=OLD, new_dot=(8, 1)):
    replica = Replica(MemoryStore(), partitions=1)
    replica.start(b"\1")
    old, new = (*old_dot, 10, old_id, b"old", (), 0, old_marks), (*new_dot, 20, NEW, b"new", (), 0, new_marks)
    replica.merge(KEY, Record([old[:3]], [old]))
    replica.merge(KEY, Record({entry[0]: entry[:3] for entry in (old, new)}.values(), [new]))
    assert replica.read(KEY).versions == (new[:5],)
    return replica.lowered


@pytest.mark.parametrize(
    ("marks", "count"),
    [((0, 0, 0), 1), ((99, 50, 0, 3), 1), ((101, 49, 0, 3), 1), ((101, 50, 0, 3), 0), ((101, 101, 0, name_of(NEW)), 0)],
    ids=["no rank", "a lower rank", "a lower floor", "a put", "an overwrite"],
)
def test_a_replacement_must_keep_rank_and_floor(marks, count):
    assert lowered(RANKED, marks) == count


def test_format_4_is_not_held_to_that():
    assert lowered((100, 50, 0), (0, 0, 0)) == 0
    assert lowered(RANKED, (52, 50, 0)) == 0


def test_a_retry_may_go_with_its_first_copy():
    assert lowered(RANKED, (20, 0, 0, 0), old_dot=(name_of(OLD), 1)) == 0


def test_an_applied_version_may_go_unseen_only_for_its_own_writer():
    assert lowered(RANKED, (20, 0, 0, 0), old_id=APPLIED, new_dot=(7, 3)) == 0
    assert lowered(RANKED, (20, 0, 0, 0), old_id=APPLIED) == 1
    assert lowered(RANKED, (20, 0, 0, 0), new_dot=(7, 3)) == 1
