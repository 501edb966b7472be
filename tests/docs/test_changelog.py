"""CHANGELOG.md tells operators what to do for each release, and tests/upgrade knows the last one."""

import re

from dynafast import __version__
from tests.docs.document import ROOT
from tests.upgrade.releases import RELEASES

SECTIONS = re.split(r"^## (?=Unreleased|\d)", (ROOT / "CHANGELOG.md").read_text(encoding="utf-8"), flags=re.M)[1:]


def test_each_release_says_what_an_operator_must_do() -> None:
    assert [section.splitlines()[0] for section in SECTIONS if "\n### What you must do\n\n- " not in section] == []


def test_the_upgrade_test_knows_the_last_release() -> None:
    names = [re.split(r"[,\n]", section)[0] for section in SECTIONS]
    assert [name for name in names if name not in ("Unreleased", __version__)][:1] == list(RELEASES)
