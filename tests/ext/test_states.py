"""Pages of states: their encoding, their validation, and what restores do with them."""

import random

import pytest

from dynafast import Version
from dynafast._ext.codec import dumps, loads
from dynafast._ext.keys import item_key, position_of
from dynafast._ext.states import StatePage, merge_runs
from dynafast.client.calls.apply import State, states_in
from dynafast.protocol import ATOMIC_PREFIX, IS_COLLECTION, KEEPS_VALUE
from dynafast.protocol.limits import KEY_MAX, VALUE_MAX

LOCK = ATOMIC_PREFIX + b"lock"
ROWS = [
    (b"siblings", 0, 0, 0, [(5, b"old", 100), (6, b"", 0)]),
    (b"expires", 0, 0, 0, [(7, b"value", 50)]),
    (b"deleted", 0, 0, 0, []),
    (item_key(b"cart", b"b"), 0, 0, 0, [(2**62, b"x" * 30, 0)]),
    (item_key(b"cart", b"a"), 0, 0, 0, [(1, b"y", 0)]),
    (ATOMIC_PREFIX + b"hash", IS_COLLECTION, 9, 0, [(9, b"encoded", 0)]),
    (LOCK, 0, 10, 77, [(10, b"holder", 50)]),
    (ATOMIC_PREFIX + b"free", KEEPS_VALUE, 11, 12, []),
]
FORMAT_1 = bytes.fromhex(
    "9a0000000901874765787069726573000000074576616c75651832844764656c65746564000000874cff61746f6d69630068617368010900"
    "0947656e636f646564008a487369626c696e677300000005436f6c641864064000874cff61746f6d6963006c6f636b000a184d0a46686f6c"
    "646572183287581bff64796e61666173742d72657365727665640069636172740001610000000141790087581bff64796e61666173742d72"
    "657365727665640069636172740001620000001b4000000000000000581e7878787878787878787878787878787878787878787878787878"
    "7878787800844cff61746f6d69630066726565040b0c"
)


def in_order(rows):
    return sorted(rows, key=lambda row: (position_of(row[0]), row[0]))


def test_format_1_stays_readable():
    page = StatePage(FORMAT_1)
    assert page.rows() == in_order(ROWS)
    assert (len(page), page.deletions) == (8, 2)
    assert page.first == position_of(page.keys()[0]).to_bytes(8, "big") + page.keys()[0] < page.last


def test_a_page_is_plain_cbor():
    page = StatePage.of_rows(ROWS)
    assert loads(page.data) == [1, *([*row[:4], *sum(row[4], ())] for row in in_order(ROWS))]
    assert StatePage(dumps(loads(page.data))).rows() == page.rows()


def test_states_are_sorted_and_the_later_one_counts():
    def state(key, value):
        return State(key, [Version(0, 0, 3, b"", value, 4)], 1, 2, collection=key == LOCK)

    page = StatePage.of([state(b"key", b"first"), state(LOCK, b"value"), state(b"key", b"second")])
    assert sorted(states_in(page)) == [state(b"key", b"second"), state(LOCK, b"value")]
    assert (len(StatePage()), StatePage().first, StatePage().last) == (0, b"", b"")


@pytest.mark.parametrize(
    ("item", "cause"),
    [
        ({}, "not a page"),
        ([2], "later release"),
        ([1, [b"", 0, 0, 0]], "invalid key"),
        ([1, [ATOMIC_PREFIX, 0, 0, 0]], "invalid key"),
        ([1, [b"k" * (KEY_MAX + 1), 0, 0, 0]], "invalid key"),
        ([1, [b"key", IS_COLLECTION, 0, 0, 1, b"", 0]], "invalid flags"),
        ([1, [LOCK, KEEPS_VALUE, 0, 0, 1, b"", 0]], "invalid flags"),
        ([1, [LOCK, 0, 0, 0, 1, b"", 0, 2, b"", 0]], "too many values"),
        ([1, [b"key", 0, 0, 0, 1, "text", 0]], "malformed"),
        ([1, [b"key", 0, 0, 0], [b"key", 0, 0, 0]], "out of order"),
    ],
)
def test_an_invalid_page_is_refused(item, cause):
    with pytest.raises(ValueError, match=cause):
        StatePage(dumps(item))


def test_a_value_that_no_node_would_take_is_refused():
    with pytest.raises(ValueError, match="too large"):
        StatePage.of_rows([(b"key", 0, 0, 0, [(1, bytes(VALUE_MAX + 1), 0)])])


def test_corrupt_bytes_are_refused_or_make_a_whole_page():
    for data in [FORMAT_1 + b"\0", *(FORMAT_1[:size] for size in range(len(FORMAT_1)))]:
        with pytest.raises(ValueError, match="page"):
            StatePage(data)
    for index in range(len(FORMAT_1)):
        for byte in (0, 0x1B, 0x5B, 0x9B, 0xFF, FORMAT_1[index] ^ 1):
            try:
                page = StatePage(FORMAT_1[:index] + bytes([byte]) + FORMAT_1[index + 1 :])
            except ValueError:
                continue
            assert StatePage.of_rows(page.rows()).rows() == page.rows()


def test_filters():
    page = StatePage.of_rows(ROWS)
    atomic, others = page.split((ATOMIC_PREFIX, b"nothing"))
    assert (atomic.rows(), others.rows()) == (in_order(ROWS[5:]), in_order(ROWS[:5]))
    assert page.without({b"deleted", b"absent"}).rows() == in_order(ROWS[:2] + ROWS[3:])
    assert [len(part) for now in (49, 50) for part in page.split_live(now)] == [6, 2, 4, 4]
    assert page.current(50).rows() == in_order([ROWS[0], *ROWS[3:6], (LOCK, KEEPS_VALUE, 10, 77, []), ROWS[7]])
    assert [page.highest(limit) for limit in (8, 11, 76, 77)] == [0, 11, 12, 77]


@pytest.mark.parametrize(("count", "size"), [(1, 999), (3, 999), (99, 60), (99, 1), (99, 999)])
def test_parts_are_bounded(count, size):
    parts = StatePage.of_rows(ROWS).parts(count, size)
    assert [row for part in parts for row in part.rows()] == in_order(ROWS)
    assert all(len(part) == 1 or (len(part) <= count and len(part.data) <= size + 6) for part in parts)


@pytest.mark.parametrize("seed", range(20))
def test_a_merge_keeps_the_state_of_the_last_run(seed):
    dice = random.Random(seed)
    runs = [
        [(b"%d" % key, 0, 0, 0, [(run, b"value", 0)]) for key in dice.sample(range(40), dice.randrange(40))]
        for run in range(dice.randrange(5))
    ]
    pages = [[StatePage(), *StatePage.of_rows(run).parts(dice.randint(1, 9), 999)] for run in runs]
    merged = [row for page in merge_runs(pages, dice.choice([1, 100, 9999])) for row in page.rows()]
    assert merged == in_order({row[0]: row for run in runs for row in run}.values())


def test_a_merge_refuses_a_run_that_is_not_sorted():
    with pytest.raises(ValueError, match="out of order"):
        list(merge_runs([StatePage.of_rows(ROWS).parts(2, 999)[::-1]]))
