"""How dynafast starts its child processes."""

import sys
from pathlib import Path


def python_command(module: str) -> tuple[str, ...]:
    """Return the command that runs a module of dynafast, without importing from the current directory.

    That directory may hold anybody's files. It is searched only if this process has imported dynafast itself from it.
    """
    home = Path(__file__).parents[2]
    try:
        from_here = sys.path[0] in ("", str(home)) and home.samefile(".")
    except OSError:  # this user may not search the current directory
        from_here = False
    return (sys.executable, *(() if from_here else ("-P",)), "-m", module)
