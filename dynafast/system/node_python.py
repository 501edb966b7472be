"""Which Python runs nodes. On one for which rocksdict has no build, ``setup.py`` leaves their compiled modules out."""

import os
import platform
import shutil
from importlib.util import find_spec

from dynafast._python import FOR_NODES
from dynafast.errors import ConfigError
from dynafast.system.children import python_command

VARIABLE = "DYNAFAST_NODE_PYTHON"


def runs_nodes() -> bool:
    """Whether this installation can run a node itself."""
    return find_spec("dynafast._ext.storage.submit") is not None


def refusal(what: str, remedy: str = "run it there") -> str:
    """Return the sentence with which an installation without nodes refuses *what*."""
    return (
        f"{what} needs CPython {FOR_NODES}, since RocksDB has no build for {platform.python_version()}: "
        f"install this package in an environment with {FOR_NODES} too, and {remedy}"
    )


def require_nodes(what: str) -> None:
    """Raise ConfigError unless this installation can run a node, which *what* needs."""
    if not runs_nodes():
        raise ConfigError(refusal(what))


def node_command() -> tuple[str, ...]:
    """Return the command ``dynafast`` for the nodes of a local cluster.

    Raises:
        ConfigError: `VARIABLE` names no program, or it is needed and not set.
    """
    if given := os.environ.get(VARIABLE):
        python = shutil.which(os.path.expanduser(given))
        if python is None:
            raise ConfigError(f"{VARIABLE} must name the python of an environment with dynafast, got {given!r}")
        # A link must not be followed, since it leads out of its virtual environment.
        return os.path.abspath(python), "-P", "-m", "dynafast"
    if not runs_nodes():
        raise ConfigError(refusal("a node", f"set {VARIABLE} to that environment's python"))
    return python_command("dynafast")
