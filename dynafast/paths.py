"""Paths as people write them in files and variables, where no shell expands them."""

import os
from pathlib import Path


def with_home(path: str | Path) -> Path:
    """Return *path* with the home directory in the place of a leading ``~``.

    A path that exists as it is written keeps its meaning: releases before 0.5 created data directories under a
    directory that is called ``~``, and a node must not come up empty beside its data.
    """
    return Path(path if os.path.lexists(path) else os.path.expanduser(path))
