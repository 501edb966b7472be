"""The patches fit the source, and the shipped code has no injected bug. This compiles nothing."""

import re

import pytest

from dynafast.sim.registry import bugs
from tests.bugs.patches import SWITCHES, PatchError, patched_sources, read_patches
from tests.sources import ROOT

SIMULATOR = (ROOT / "dynafast/sim", ROOT / "dynafast/cli/sim.py", ROOT / "dynafast/cli/explore.py")
SOURCE = '''
class Vote:
    def count(self, seats, log):
        """Return the count."""
        log.append("begun")  # a remark
        for seat in seats:
            log.append(seat)
        return min(
            len(seats),
            3,
        )
'''


def test_each_patch_fits_the_source():
    try:
        assert patched_sources(ROOT, read_patches())
    except PatchError as error:
        raise pytest.fail.Exception(error.message, pytrace=False) from None


def test_the_simulator_lists_just_these_bugs_as_compiled():
    listed = {name for name, bug in bugs().items() if bug.is_compiled}
    patched = {patch.bug for patch in read_patches()}
    assert listed - patched == set(), "these need a patch in tests/bugs"
    assert patched - listed == set(), "these need a Bug in tests/bugs/catalog, with compiled=True if it has patches"


def test_the_package_has_no_table_of_bugs():
    tables = [path for path in (ROOT / "dynafast").rglob("*.py") if re.search(r"(?m)^BUGS\b", path.read_text("utf-8"))]
    assert tables == [], "move these to tests/bugs/catalog"


def test_the_shipped_code_names_no_bug():
    for path in [*(ROOT / "dynafast").rglob("*.py"), *(ROOT / "_ext").rglob("*.p[xy][dix]")]:
        if not any(map(path.is_relative_to, SIMULATOR)):
            text = path.read_text("utf-8")
            assert "injected(" not in text, path
            assert bugs().keys().isdisjoint(re.findall(r'"([a-z-]+)"', text)), path


def patched(directory, **entries):
    """Return `SOURCE` with a patch for each of the *entries*, which are lines of TOML."""
    (directory / "vote.pyx").write_text(SOURCE)
    place = 'path = "vote.pyx"\nfunction = "Vote.count"'
    (directory / "some.toml").write_text("".join(f"[[{bug}]]\n{place}\n{lines}\n" for bug, lines in entries.items()))
    return patched_sources(directory, read_patches(directory))["vote.pyx"]


@pytest.mark.parametrize(
    ("active", "result", "logged"),
    [
        (None, 2, ["begun", 7, 8]),
        ("start", 2, ["bug", "begun", 7, 8]),
        ("after", 2, ["begun", "bug", 7, 8]),
        ("inside", 2, ["begun", 8]),
        ("behind", 2, ["begun", 7, 8, "bug"]),
        ("before", 2, ["begun", 7, 8, "bug"]),
        ("outer", -1, ["begun", 7, 8]),
        ("inner", 3, ["begun", 7, 8]),
    ],
)
def test_a_patch_takes_effect_only_at_its_place_and_behind_its_switch(tmp_path, active, result, logged):
    source = patched(
        tmp_path,
        start="insert = 'log.append(\"bug\")'",
        after="after = 'begun'\ninsert = 'log.append(\"bug\")'",
        inside="before = 'append(seat)'\ninsert = '''\nif seat == 7:\n    continue\n'''",
        behind="after = 'for seat in'\ninsert = 'log.append(\"bug\")'",
        before="before = 'return'\ninsert = 'log.append(\"bug\")'",
        outer="old = 'min(len(seats), 3,)'\nnew = '-1'",
        inner="old = 'len(seats)'\nnew = '9'",
    )
    module = {"injected": lambda name: name == active}
    exec(source.replace(SWITCHES, ""), module)
    log = []
    assert module["Vote"]().count([7, 8], log) == result
    assert log == logged


def test_each_patch_that_does_not_fit_is_named(tmp_path):
    with pytest.raises(PatchError) as raised:
        patched(
            tmp_path,
            fits="before = 'return'\ninsert = 'pass'",
            missing="before = 'sea'\ninsert = 'pass'",
            ambiguous="after = 'log.append('\ninsert = 'pass'",
        )
    assert raised.value.message.splitlines()[1:] == [
        "some.toml, [[missing]]: Vote.count has 'sea' 0 times instead of once",
        "some.toml, [[ambiguous]]: Vote.count has 'log.append(' 2 times instead of once",
    ]
    (tmp_path / "vote.pyx").unlink()
    with pytest.raises(PatchError, match=r"\[\[fits\]\]: there is no function Vote.count in vote.pyx"):
        patched_sources(tmp_path, read_patches(tmp_path))


@pytest.mark.parametrize("lines", ["befor = 'return'\ninsert = 'pass'", "old = '3'", "insert = 'pass'\nnew = '4'"])
def test_a_malformed_patch_is_named(tmp_path, lines):
    with pytest.raises(PatchError, match=r"some.toml: write \[\[odd\]\] with"):
        patched(tmp_path, odd=lines)
