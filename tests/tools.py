"""What some tests need besides the Python packages."""

import os
import shutil

import pytest


def need(program):
    """Skip the test if *program* is missing. CI installs every program, so there the test fails instead."""
    if shutil.which(program) is None:
        _give_up(f"this test needs the program {program}")


def need_compiled_bugs():
    """Skip the test unless it runs on the copy that has the bugs of compiled code. In CI it fails instead."""
    from dynafast.sim.registry import HAS_COMPILED_BUGS  # here: most runs need no simulator

    if not HAS_COMPILED_BUGS:
        _give_up("this test needs python -m tests.bugs -m pytest, and its file must be in BUGS of tests/suites.py")


def _give_up(reason):
    (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)
