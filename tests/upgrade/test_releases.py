"""The table of earlier releases agrees with their source, and with the branches that serve them."""

import re
import subprocess

import pytest

from dynafast.protocol import Op
from dynafast.releases import RELEASES, UNLISTED_OPS, ops_of
from tests.upgrade.releases import ROOT


def source(commit, *paths):
    """Return the text of those of *paths* that a commit has."""
    shown = subprocess.run(
        ["git", "-c", "safe.directory=*", "-C", ROOT, "grep", "-h", "", commit, "--", *paths],
        capture_output=True,
        text=True,
        check=False,
    )
    if shown.returncode != 0:
        pytest.skip(f"this checkout lacks commit {commit}")
    return shown.stdout


@pytest.mark.parametrize("name", RELEASES)
def test_a_row_has_the_operations_and_the_format_of_its_commit(name):
    commit, store_format, _ = RELEASES[name]
    table = source(commit, "dynafast/protocol.py").split("\nclass Op(")[1].split("\nclass ")[0]
    numbers = {op: int(number) for op, number in re.findall(r"(?m)^    ([A-Z_]+) = (\d+)", table)}
    assert numbers == {op.name: op.value for op in ops_of(name)}
    storage = source(commit, "dynafast/limits.py", "dynafast/storage/interface.py", "dynafast/storage/opening.py")
    assert max(map(int, re.findall(r"(?m)^\w*FORMAT = (\d+)", storage))) == store_format


def test_branches_ask_only_for_operations_that_some_release_lacks():
    text = "".join(path.read_text() for path in (ROOT / "dynafast/core").rglob("*.py"))
    asked = {Op[name] for name in re.findall(r"\.(?:knows|lacks)\(.*?Op\.([A-Z_]+)\)", text)}
    assert {Op.STREAM, Op.MATCH} <= asked
    assert asked & UNLISTED_OPS == set()
