"""Generates the blocking client: from each ``aio.py`` under ``dynafast/client``, the ``blocking.py`` beside it.

Run it as ``make client``. It drops ``async`` and ``await``, and renames what `_blocking_name` says. That includes a
quoted return type; other strings and comments are copied unchanged. Code that differs between the clients goes into a
pair of hand-written classes or functions, named ``AsyncThing`` and ``Thing``, or ``async_thing`` and ``thing``.
"""

import io
import re
import subprocess
import sys
import tokenize
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
HEADER = '''\
# Generated from aio.py by `make client`. Do not edit.
"""The blocking counterpart of the module `aio`."""
'''
RENAMED = {
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__aiter__": "__iter__",
    "aio": "blocking",
    "streams": "sockets",
    "_streams": "_sockets",
    "Streams": "Sockets",
}
_MODULE_DOCSTRING = re.compile(r'\A""".*?"""\n', re.DOTALL)
_QUOTED_RETURN_TYPE = re.compile(r'(?<=\) -> ")\w+(?=":$)', re.MULTILINE)
_YIELD_EACH = re.compile(r"^( +)for (\w+) in (.+):\n\1    yield \2\n(?!\1 )", re.MULTILINE)


def _blocking_name(name: str) -> str:
    return RENAMED.get(name) or re.sub(r"^(Async(?=[A-Z])|async_)", "", name)


def unasync(source: str) -> str:
    """Return the blocking counterpart of a module, unformatted."""
    lines = source.splitlines(keepends=True)
    for token in reversed(list(tokenize.generate_tokens(io.StringIO(source).readline))):
        if token.type == tokenize.NAME:
            (row, start), (_, end) = token.start, token.end
            before, after = lines[row - 1][:start], lines[row - 1][end:]
            if token.string in ("async", "await"):
                lines[row - 1] = before + after.lstrip(" ")
            else:
                lines[row - 1] = before + _blocking_name(token.string) + after
    text = _QUOTED_RETURN_TYPE.sub(lambda name: _blocking_name(name[0]), "".join(lines))
    return HEADER + _YIELD_EACH.sub(r"\1yield from \3\n", _MODULE_DOCSTRING.sub("", text))


def modules() -> dict[Path, str]:
    """Return the path and the unformatted text of each generated module."""
    sources = sorted((ROOT / "dynafast/client").rglob("aio.py"))
    return {path.with_name("blocking.py"): unasync(path.read_text(encoding="utf-8")) for path in sources}


if __name__ == "__main__":
    generated = modules()
    for path, text in generated.items():
        path.write_text(text, encoding="utf-8")
    for command in (["check", "--select", "I", "--fix"], ["format"]):  # sort the imports, then lay out the rest
        subprocess.run([sys.executable, "-m", "ruff", *command, "--quiet", *generated], check=True)
