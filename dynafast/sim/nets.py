"""Takes the safety nets away. Anti-entropy and read repair hide a lost copy, mostly before a client looks."""

from collections.abc import Iterator
from contextlib import contextmanager

from dynafast._ext.request import get
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.sim.bugs.patches import applied, instead, nothing

WITHOUT_READ_REPAIR = instead(get, "READ_REPAIR", False)


@contextmanager
def without_repair() -> Iterator[None]:
    """Let no node compare its replicas or repair them after a read, during a ``with`` block."""
    with applied(WITHOUT_READ_REPAIR), applied(instead(AntiEntropy, "_compare", nothing)):
        yield
