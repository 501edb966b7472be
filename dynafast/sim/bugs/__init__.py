"""Injected bugs, which prove that the checks notice a missing safeguard.

`patches` says what a bug is. The bugs themselves test the simulator, so they lie among the tests, and are in no wheel.
In a checkout, the modules of `CATALOG` count as modules of this package.
"""

from pathlib import Path

CATALOG = Path(__file__).parents[3] / "tests/bugs/catalog"

__path__.append(str(CATALOG))
