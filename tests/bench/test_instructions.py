"""`bench instructions` finds compiled functions by name. After a rename it would count the wrong work."""

import fnmatch
import subprocess

import pytest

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
