"""Refuses unsupported interpreters: on import, and as a script for ``setup.py`` and the Makefile.

Any Python must be able to parse this file. dynafast needs the latest version for which rocksdict has wheels.
"""

import sys

REQUIRED = (3, 14)

_FOUND = (sys.implementation.name if hasattr(sys, "implementation") else "python") + " " + sys.version.split()[0]
if "t" in getattr(sys, "abiflags", ""):
    _FOUND = "free-threaded " + _FOUND

if not (_FOUND.startswith("cpython") and sys.version_info[:2] == REQUIRED):
    _VERSION = ".".join(map(str, REQUIRED))
    _MESSAGE = "dynafast needs CPython " + _VERSION + " with the GIL, and this is " + _FOUND
    _MESSAGE += ". Use that version, as in: make PYTHON=python" + _VERSION
    raise SystemExit(_MESSAGE) if __name__ == "__main__" else ImportError(_MESSAGE)
