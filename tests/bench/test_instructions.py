"""`bench instructions` finds compiled functions by name. After a rename it would count the wrong work."""

import cProfile
import fnmatch
import subprocess

import pytest

from bench.cost import callgrind, counted
from bench.cost.instructions import TOGGLES
from dynafast._ext.request import coordinator
from dynafast._ext.wire import connection, reactor
from tests.tools import need


@pytest.mark.parametrize("pattern", TOGGLES)
def test_each_pattern_matches_one_function(pattern):
    need("nm")
    files = [module.__file__ for module in (coordinator, connection, reactor)]
    symbols = [line.split() for line in subprocess.check_output(["nm", *files], text=True).splitlines()]
    functions = [words[2] for words in symbols if words[1:2] == ["t"]]
    assert len(fnmatch.filter(functions, pattern)) == 1


def test_a_function_counts_as_often_as_its_first_instruction_ran():
    profile = """
        fn=_PyObject_Malloc
        0x110 7
        0x100 5
        cfn=malloc
        calls=900 0x900
        0x100 4000
        fn=_PyObject_Malloc'2
        0x100 1
        fn=_PyObject_Realloc
        0x200 2
        fn=_PyObject_MallocLater
        0x300 50
        fn=_Py_dict_lookup
        0x400 0
        totals: 4065
    """
    counts = callgrind.read(line.strip() for line in profile.splitlines())
    assert dict(counts) == {"instructions": 4065, "allocations": 8, "dictionary lookups": 0}


def test_calls_of_compiled_functions_are_no_python_calls():
    def python_calls(function):
        with cProfile.Profile() as profile:
            for _ in range(1000):
                function("text")
        return counted.python_calls_in(profile)

    # Other threads of the test run may add a few.
    assert python_calls(len) < 500 < python_calls(lambda text: text)
