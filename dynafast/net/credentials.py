"""Loads a node's certificates. A node without TLS never imports their libraries, which take about 10 MB."""

from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from dynafast.security.keys import NodeKeys

Credentials: TypeAlias = "NodeKeys | None"


def load_credentials(directory: Path | None, *, trusted: bool) -> Credentials:
    """Return the certificates in *directory*, or None without one. Raises as `NodeKeys` does."""
    if directory is None:
        return None
    from dynafast.security.keys import NodeKeys

    return NodeKeys(directory, trusted=trusted)
