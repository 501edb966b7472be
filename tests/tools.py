"""Programs that some tests need besides the Python packages."""

import os
import shutil

import pytest


def need(program):
    """Skip the test if *program* is missing. CI installs every program, so there the test fails instead."""
    if shutil.which(program) is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"this test needs the program {program}")
