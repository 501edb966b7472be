"""Names several nodes, so that its commands work while one of them is down."""

import sys

from dynafast.cli.main import main

up, _, down = sys.argv[1:]

assert main(["put", "listed", "x", "--overwrite", "--at", f"{up},{down}"]) == 0
assert main(["get", "listed", "--at", up, "--at", down]) == 0
assert main(["delete", "listed", "--at", down, "--at", up]) == 0
