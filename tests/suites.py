"""Which tests `make lint` and `make test` run. `make test-slow` runs all others, so no test can be left out."""

from functools import cache
from pathlib import Path

TESTS = Path(__file__).parent

# These read the source instead of running it.
LINT = ["test_fault_points.py", "test_layers.py", "test_names.py"]

# These need no system packages. Their tests are quick unless they have one of `SLOW_MARKS`.
QUICK = [
    *("client", "copies", "core", "ext", "scripts", "shell"),
    *("test_address.py", "test_backoff.py"),
    # A sample of each other layer.
    *("cli/test_members.py", "dynamodb/test_expressions.py", "net/test_transport.py", "sim/test_history.py"),
    *("storage/test_conformance.py", "web/test_view.py", "load/test_verdicts.py"),
]
SLOW_MARKS = {"slow", "alone", "hypothesis"}  # Hypothesis marks its property tests itself


@cache
def has_quick_tests(path):
    """Whether a file or a directory is in `QUICK`, lies in such a directory, or contains an entry of it."""
    return any(path.is_relative_to(TESTS / name) or (TESTS / name).is_relative_to(path) for name in QUICK)


def is_lint(path):
    return any(path == TESTS / name for name in LINT)


def suite_of(item):
    if is_lint(item.path):
        return "lint"
    marks = {mark.name for mark in item.iter_markers()}
    return "quick" if has_quick_tests(item.path) and marks.isdisjoint(SLOW_MARKS) else "slow"
