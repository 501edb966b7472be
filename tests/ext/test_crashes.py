"""No argument of a public function or constructor crashes Python.

``python -m tests.ext.wrong_arguments --seed 2 --count 50`` searches longer.
"""

import subprocess
import sys
from pathlib import Path

import pytest

from dynafast._ext.client.comparison import Comparison, Rule, has_mixed_keys
from dynafast._ext.data.listing import StatePacker
from dynafast._ext.data.replica import Replica
from dynafast._ext.data.values import Value, time_left
from dynafast._ext.dynamodb.values import value_size
from dynafast._ext.request.coordinator import Coordinator
from dynafast._ext.request.counting import Quorums
from dynafast._ext.request.view import View
from dynafast._ext.states import StatePage
from dynafast.storage.interface import Batch
from tests.core.harness import ColdStore
from tests.ext.wrong_arguments import surface
from tests.ext.wrong_arguments.values import RECORD

ROOT = Path(__file__).resolve().parents[2]
CRASHING = """
import os
from tests.ext.wrong_arguments.calls import Caller
from tests.ext.wrong_arguments.isolation import crash_of
from dynafast import errors

def fragile(first, second):
    if second == -1:
        os.abort()

fragile.__module__ = errors.__name__
print(crash_of(lambda announce: Caller(announce, {}, {}, "").exercise(fragile, 1)))
"""


def python(*arguments):
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_wrong_arguments_crash_nothing():
    done = python("-m", "tests.ext.wrong_arguments", "--share", "0.15")
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_search_names_a_call_that_crashes():
    assert python("-c", CRASHING).stdout == "SIGABRT in dynafast.errors.fragile(second=-1)\n"


def test_the_search_finds_compiled_functions_and_inherited_methods():
    assert {value_size, Replica} <= set(surface.compiled())
    assert "scan" in surface.members(Replica)
    assert [each.name for each in surface.parameters(Replica, "scan")] == ["partition", "after", "limit"]


def test_a_coordinator_that_is_not_set_up_raises():
    with pytest.raises(AttributeError):
        Coordinator.__new__(Coordinator).at(1, 1)


def test_a_list_that_shrinks_during_a_typed_put_raises():
    put, read = ([object() for _ in range(100)] for _ in range(2))
    comparison = Comparison(lambda *_: Rule(check=lambda *_: put.clear()), 10)
    with pytest.raises(IndexError):
        comparison.find_loss(put, read)


def nested(depth, leaf, wrap=lambda inner: [inner]):
    for _ in range(depth):
        leaf = wrap(leaf)
    return leaf


def test_a_typed_put_finds_a_deep_loss_and_survives_an_endless_value():
    deep = Comparison(lambda *_: Rule(check=lambda *_: "lost"), 10)
    assert deep.find_loss(nested(3000, 1), nested(3000, None)) is not None
    endless = Comparison(lambda *_: Rule(parts=lambda *_: [(0, object(), object())]), 10)
    assert endless.find_loss(object(), object()) is None


def test_deep_nesting_raises_recursion_error():
    def in_list(inner):
        return {"L": [inner]}

    assert has_mixed_keys(nested(500, {1: 1, "1": 1}))
    assert value_size(nested(500, {"S": "a"}, in_list)) == 1 + 4 * 500
    endless = {}
    endless["L"] = [endless]
    for function in (has_mixed_keys, value_size):
        with pytest.raises(RecursionError):
            function(endless)


def test_numbers_that_c_would_not_check_are_checked():
    replica = Replica(ColdStore(), partitions=8)
    assert replica.put_clearance(Batch(), 7) == 0
    for partition in (-1, 8):
        with pytest.raises(IndexError, match=r"not in 0\.\.7"):
            replica.put_clearance(Batch(), partition)
    assert time_left(Value(b"", 3, 1), [], 1, False) == 2
    with pytest.raises(ValueError, match="unit"):
        time_left(Value(b"", 3, 1), [], 0, False)


def test_an_object_key_needs_a_position():
    packer = StatePacker(0)
    packer.add([(bytes(8) + b"k", RECORD)])
    assert StatePage(packer.encoded()).keys() == [b"k"]
    with pytest.raises(ValueError, match="object key"):
        StatePacker(0).add([(bytes(7), RECORD)])


def test_a_view_takes_only_peers():
    with pytest.raises(TypeError, match="expected a Peer"):
        View(partitions=1, quorums=Quorums(n=1, r=1, w=1)).set_row(0, [], [None], [])
