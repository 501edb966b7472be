"""A missing program skips a test, except in CI."""

import re

import pytest

from tests.sources import ROOT
from tests.tools import need


@pytest.mark.parametrize(("ci", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)])
def test_a_missing_program_fails_only_in_ci(monkeypatch, ci, outcome):
    monkeypatch.setenv("CI", ci)
    need("sh")
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="no-such-program") as raised:
        need("no-such-program")
    assert raised.type is outcome


def test_no_test_skips_by_itself_for_a_missing_program_or_package():
    by_itself = re.compile(r"skipif\(.*which\(|which\(.*\n.*pytest\.skip\(|pytest\.importorskip")
    assert [path for path in (ROOT / "tests").rglob("*.py") if by_itself.search(path.read_text())] == []
