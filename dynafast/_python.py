"""Refuses unsupported interpreters: on import, and as a script for ``setup.py`` and the Makefile.

Any Python must be able to parse this file.
"""

import sys

SUPPORTED = ("3.14", "3.15")

# The version that messages recommend for nodes. The marker of rocksdict in pyproject.toml decides which run them.
FOR_NODES = "3.14"

_FOUND = (sys.implementation.name if hasattr(sys, "implementation") else "python") + " " + sys.version.split()[0]
if "t" in getattr(sys, "abiflags", ""):
    _FOUND = "free-threaded " + _FOUND

if not (_FOUND.startswith("cpython") and ".".join(map(str, sys.version_info[:2])) in SUPPORTED):
    _MESSAGE = "dynafast needs CPython " + " or ".join(SUPPORTED) + " with the GIL, and this is " + _FOUND
    _MESSAGE += ". Use such a version, as in: make PYTHON=python" + FOR_NODES
    raise SystemExit(_MESSAGE) if __name__ == "__main__" else ImportError(_MESSAGE)
