"""The suite of each test. `make lint`, `make test` and `make test-bugs` run one each, and `make test-slow` the rest."""

from functools import cache
from pathlib import Path

TESTS = Path(__file__).parent

# These read the source instead of running it.
LINT = ["bugs/test_patches.py", "test_layers.py", "test_names.py"]

# The tests in these that have the mark `compiled_bugs` run on the copy with those bugs.
BUGS = ["bugs", "sim", "core/test_hinted_handoff.py", "ext/test_replica.py"]

# These need no system packages. Their tests are quick unless they have one of `SLOW_MARKS`.
QUICK = [
    *("client", "copies", "core", "ext", "scripts", "shell"),
    *("test_address.py", "test_backoff.py"),
    # A sample of each other layer.
    *("cli/test_members.py", "dynamodb/test_expressions.py", "net/test_transport.py", "sim/test_history.py"),
    *("storage/test_conformance.py", "web/test_view.py", "load/test_verdicts.py"),
]
SLOW_MARKS = {"slow", "alone", "hypothesis"}  # Hypothesis marks its property tests itself

# The slow tests in these run in virtual time, so a busy machine cannot fail them. All other slow tests are `real`.
VIRTUAL = ["bugs", "core", "corpus", "mutants", "sim", "dynamodb/test_simulation.py"]

# These files take longest, mostly by waiting. They start first, so that no worker is left alone with one at the end.
LONG = [
    *("cluster/test_full_disk.py", "upgrade/test_upgrade.py", "docs/test_procedures.py", "docs/test_regions.py"),
    *("packaging/test_kubernetes.py", "packaging/test_distribution.py", "cluster/test_serve.py", "docs/test_guide.py"),
]

ENTRIES = {"lint": LINT, "quick": QUICK, "bugs": BUGS, "virtual": VIRTUAL}
NAMES = [*ENTRIES, "alone", "real"]


@cache
def has_tests(suite, path):
    """Whether a file or a directory is an entry of a suite, lies in such a directory, or contains an entry."""
    return any(path.is_relative_to(TESTS / name) or (TESTS / name).is_relative_to(path) for name in ENTRIES[suite])


def may_have_tests(suite, path):
    """Whether a suite must import a file, or look into a directory."""
    if suite == "real":
        return not any(path.is_relative_to(TESTS / name) for name in (*LINT, *VIRTUAL))
    return suite not in ENTRIES or has_tests(suite, path)


def rank(item):
    """Return a key that sorts long files first and short ones last."""
    return item.path.relative_to(TESTS).as_posix() not in LONG, has_tests("quick", item.path)


def suite_of(item):
    if has_tests("lint", item.path):
        return "lint"
    marks = {mark.name for mark in item.iter_markers()}
    if "compiled_bugs" in marks and has_tests("bugs", item.path):
        return "bugs"
    if has_tests("quick", item.path) and marks.isdisjoint(SLOW_MARKS):
        return "quick"
    if "alone" in marks:
        return "alone"
    return "virtual" if has_tests("virtual", item.path) else "real"
