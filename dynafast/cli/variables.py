"""Finds environment variables that look like misspellings of ours.

Other names that begin with ``DYNAFAST_`` are not reported: Kubernetes sets several for a service called dynafast, and
applications have their own.
"""

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches

PREFIX = "DYNAFAST_"

# How alike two names must be, from 0 to 1. One wrong letter in four passes.
SIMILARITY_MIN = 0.72
PREFIX_SIMILARITY_MIN = 0.85

# People add what a value is to its name, as in DYNAFAST_DATA_DIR.
_DESCRIPTION = re.compile(r"_(DIR|FILE|PATH|ADDR|ADDRESS|URL|MB|MIB)$")

# The likeness of their letters does not reveal what these mean.
_SYNONYMS = {"KEYS": "CERTS"}

_OF_COMMANDS = ["AT", "AUTHORITY", "CA", "CONFIG", "NODE_PYTHON", "TO", "TO_CA", "TO_TOKEN", "TOKEN"]
_OF_THE_BUILD = ["ANNOTATE", "BENCH", "BUILD_CACHE", "DEBUG", "PREBUILT", "SANITIZE"]


def known_names() -> list[str]:
    """Return the names of our variables, without `PREFIX`."""
    from dynafast.config import OPTIONS  # here: they take long to load, and most commands have no suspect variable

    return [*(name.upper() for name in OPTIONS), *_OF_COMMANDS]


def near_misses(environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each variable that has no effect, but whose name is close to one that has."""
    parts = {
        variable: variable.upper().replace("-", "_").partition("_")
        for variable, value in sorted(environ.items())
        if value and variable.removeprefix(PREFIX) not in (*_OF_COMMANDS, *_OF_THE_BUILD)
    }
    prefixes = {f"{start}_" for start, _, _ in parts.values()}
    like_ours = get_close_matches(PREFIX, prefixes, len(prefixes) + 1, PREFIX_SIMILARITY_MIN)
    for variable, (start, _, name) in parts.items():
        meant = _meant(f"{start}_", name) if f"{start}_" in like_ours else None
        if meant is not None and meant != variable:
            yield f"{variable} is ignored: did you mean {meant}?"


def _meant(prefix: str, name: str) -> str | None:
    """Return the variable of ours that has this name, or nearly so. *prefix* is ours, or like it."""
    if prefix == PREFIX:
        word = _DESCRIPTION.sub("", name.strip("_"))
        near = get_close_matches(_SYNONYMS.get(word, word), known_names(), 1, SIMILARITY_MIN)
        return PREFIX + near[0] if near else None
    # Other programs have similar prefixes, so a misspelt one counts only before one of our names.
    return PREFIX + name if name in known_names() else None
