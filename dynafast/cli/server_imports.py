"""Shortens the start of a server, most of which is imports."""

import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from dynafast.cli.collector import rare_collections


@contextmanager
def importing_a_server() -> Iterator[None]:
    """Surround the imports of a server. They make many objects and no garbage."""
    with rare_collections():
        _import_structlog_alone()
        yield


def _import_structlog_alone() -> None:
    """Import structlog as if rich were not installed. It would load rich and Pygments, which our log never uses."""
    if "rich" in sys.modules:
        return
    sys.modules["rich"] = None  # type: ignore[assignment]
    try:
        importlib.import_module("structlog")
    finally:
        del sys.modules["rich"]
