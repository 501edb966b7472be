"""The benchmark of pieces of work times each piece once, under the name of what it runs."""

from functools import partial

from bench.cost.pieces import rows_of
from bench.cost.timed import Timer, name_of


def test_only_the_outermost_call_is_timed():
    timer = Timer()
    assert timer.run("outer", timer.run, "inner", len, "abc") == 3
    timer.run("inner", len, "")
    assert {kind: len(times) for kind, times in timer.times.items()} == {"outer": 1, "inner": 1}


def inner():
    yield


def outer():
    yield from inner()


def test_a_conversation_is_named_after_its_innermost_step():
    conversation = outer()
    next(conversation)
    assert name_of(partial(next, conversation)) == "inner"
    assert name_of(partial(partial(outer))) == "outer"


def test_the_slowest_kind_comes_first():
    rows = rows_of({"quick": [1_000_000] * 3, "slow": [1_000_000, 3_000_000]})
    assert rows == [["slow", 2, 1.0, 3.0, 3.0, 1], ["quick", 3, 1.0, 1.0, 1.0, 0], ["all", 5, 1.0, 3.0, 3.0, 1]]
