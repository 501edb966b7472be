"""A wrapper passes the address of the usual cluster, and its user overrides that with a second ``--at``."""

import sys

import dynafast
from dynafast.cli.main import main

usual, meant, down = sys.argv[1:]
wrapper = ["delete", "--prefix", "old/", "--yes", "--at", usual]

with dynafast.Client(usual, timeout=30) as spared, dynafast.Client(meant, timeout=30) as cleared:
    spared.put("old/1", "x", overwrite=True)
    cleared.put("old/1", "x", overwrite=True)
    assert main([*wrapper, "--at", meant]) == 0
    assert main([*wrapper, "--at", down]) == 6
    assert (spared.get("old/1").found, cleared.get("old/1").found) == (True, False)
