"""Each row of docs/internals/reactions.md links to a test in which its reaction must not fire."""

import re

import pytest

from tests.docs.document import ROOT

ROWS = re.findall(r"^\| (.+?) \|.*\| (.*) \|$", (ROOT / "docs/internals/reactions.md").read_text("utf-8"), re.M)[1:]


@pytest.mark.parametrize(("reaction", "harmless"), ROWS, ids=[reaction for reaction, _ in ROWS])
def test_a_reaction_names_tests_that_exist(reaction, harmless):
    links = re.findall(r'\(\.\./\.\./(\S+) "(\w+)"\)', harmless)
    assert links, reaction
    for path, name in links:
        assert f"def {name}(" in (ROOT / path).read_text("utf-8")
