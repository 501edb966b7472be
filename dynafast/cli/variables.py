"""Finds environment variables that look like misspellings of ours.

Other names that begin with ``DYNAFAST_`` are not reported: Kubernetes sets several for a service called dynafast, and
applications have their own.
"""

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches

from dynafast.config import OPTIONS

PREFIX = "DYNAFAST_"

# How alike two names must be, from 0 to 1. One wrong letter in four passes.
SIMILARITY_MIN = 0.72

# People add what a value is to its name, as in DYNAFAST_DATA_DIR.
_DESCRIPTION = re.compile(r"_(DIR|FILE|PATH|ADDR|ADDRESS|URL|MB|MIB)$")

# The likeness of their letters does not reveal what these mean.
_SYNONYMS = {"KEYS": "CERTS"}

_OF_SETTINGS = [name.upper() for name in OPTIONS]
_OF_COMMANDS = ["AT", "AUTHORITY", "CA", "CONFIG", "TO", "TO_CA", "TO_TOKEN", "TOKEN"]
_OF_THE_BUILD = ["ANNOTATE", "BENCH", "BUILD_CACHE", "DEBUG", "PREBUILT", "SANITIZE"]
KNOWN = [*_OF_SETTINGS, *_OF_COMMANDS]


def near_misses(environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each variable that has no effect, but whose name is close to one that has."""
    for variable, value in sorted(environ.items()):
        if not value or variable.removeprefix(PREFIX) in _OF_THE_BUILD:
            continue
        meant = _meant(variable)
        if meant is not None and meant != variable:
            yield f"{variable} is ignored: did you mean {meant}?"


def _meant(variable: str) -> str | None:
    """Return the variable of ours that has this name, or nearly so."""
    start, _, name = variable.upper().replace("-", "_").partition("_")
    if f"{start}_" == PREFIX:
        word = _DESCRIPTION.sub("", name.strip("_"))
        near = get_close_matches(_SYNONYMS.get(word, word), KNOWN, 1, SIMILARITY_MIN)
        return PREFIX + near[0] if near else None
    # Other programs have similar prefixes, so a misspelt one counts only before one of our names.
    if name in KNOWN and get_close_matches(f"{start}_", [PREFIX], 1, 0.85):
        return PREFIX + name
    return None
