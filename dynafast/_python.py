"""Refuses unsupported interpreters: on import, and as a script for ``setup.py`` and the Makefile.

Any Python must be able to parse this file. The upper limit is the last version for which rocksdict has wheels.
"""

import sys

OLDEST, NEWEST = (3, 11), (3, 14)

_FOUND = (sys.implementation.name if hasattr(sys, "implementation") else "python") + " " + sys.version.split()[0]
if "t" in getattr(sys, "abiflags", ""):
    _FOUND = "free-threaded " + _FOUND

if not (_FOUND.startswith("cpython") and OLDEST <= sys.version_info[:2] <= NEWEST):
    _MESSAGE = "dynafast needs CPython {}.{} to {}.{} with the GIL, and this is ".format(*(OLDEST + NEWEST)) + _FOUND
    _MESSAGE += ". Use a supported one, as in: make PYTHON=python3.13"
    raise SystemExit(_MESSAGE) if __name__ == "__main__" else ImportError(_MESSAGE)
