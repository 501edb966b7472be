"""Names stay unambiguous, and retired words only become rarer."""

import re
from collections import defaultdict
from functools import cache

import pytest

from tests.sources import ROOT

# What the source still has of each retired word: a pattern, the word to use instead, and today's count.
RETIRED = [
    (r"(un)?answer(s|ed|ing)?", "response, respond", 427),
    (r"questions?", "request", 2),
    (r"under way", "in flight", 22),
    (r"folders?", "directory", 246),
    (r"damage[ds]?", "corrupt", 30),
    (r"processors?", "core, CPU", 8),
    (r"figures", "metrics", 3),
    (r"round numbers?", "GC epoch", 4),
    (r"(a|the|each|every|one|log s) flush(es)?", "sync, unless a memtable is written", 13),
    (r"repeated (put|write|request)s?", "retry", 1),
    (r"hybrid times?", "timestamp", 18),
    (r"rooms?", "layer, budget, free space", 137),
    (r"withdr[ae]wn?s?", "revoke", 46),
    (r"fencing numbers?", "fencing token", 1),
    (r"stor(y|ies)", "scenario", 34),
    (r"broken rules?", "injected bug", 4),
    (r"live page", "dashboard", 2),
    (r"c[ao]mes? to rest", "converge", 5),
    (r"anew|for ever|for good|go(es)? on", "again, permanently, continue", 61),
]


@cache
def sources():
    """The text of each source file of the package, without those that are generated from another."""
    paths = [*(ROOT / "dynafast").rglob("*.py"), *(ROOT / "_ext").rglob("*.py"), *(ROOT / "_ext").rglob("*.p[xy][dix]")]
    return {
        path.relative_to(ROOT): path.read_text()
        for path in paths
        if path.suffix != ".pyi" and path.name != "blocking.py" and not path.is_relative_to(ROOT / "dynafast/_ext")
    }


def as_words(text):
    """Return prose and identifiers alike as lowercase words, with one space between them."""
    return " ".join(re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", text)).lower()


@cache
def all_words():
    return as_words("\n".join(sources().values()))


def repeated_classes(files):
    """Return the files that define each class name that a layer has twice. A layer is a package below the top."""
    found = defaultdict(list)
    for path, text in files.items():
        layer = path.parts[0] if path.parts[0] == "_ext" or len(path.parts) == 2 else path.parts[1]
        declarations = path.suffix == ".pxd"
        for name in [] if declarations else re.findall(r"^(?:cdef )?class (\w+).*:", text, re.MULTILINE):
            found[layer, name].append(str(path))
    return {name: paths for (_, name), paths in found.items() if len(paths) > 1}


def test_no_layer_defines_a_class_name_twice():
    assert repeated_classes(sources()) == {}


@pytest.mark.parametrize(("other", "is_repeated"), [("dynafast/core/gc/b.py", True), ("dynafast/net/b.py", False)])
def test_a_class_name_may_repeat_only_in_another_layer(other, is_repeated):
    files = {(ROOT / name).relative_to(ROOT): "class Page:\n" for name in ("dynafast/core/a.py", other)}
    assert ("Page" in repeated_classes(files)) is is_repeated


def test_words_are_found_in_names_too():
    assert as_words("def _send_answer(UNDER_WAY_MAX): RecordAnswer") == "def send answer under way max record answer"


@pytest.mark.parametrize(("pattern", "better", "allowed"), RETIRED)
def test_a_retired_word_gets_no_more_frequent(pattern, better, allowed):
    count = sum(1 for _ in re.finditer(f" (?:{pattern})(?= )", all_words()))
    assert count <= allowed, f"write {better} instead"
    assert count == allowed, f"lower its count in RETIRED to {count}"
