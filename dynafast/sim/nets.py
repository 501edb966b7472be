"""Takes the safety nets away. Anti-entropy and read repair hide a lost copy, mostly before a client looks."""

from collections.abc import Iterator
from contextlib import contextmanager

from dynafast._ext.bugs import inject
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.sim.bugs import wrong
from dynafast.sim.bugs.patches import ACTIVE, applied, instead, nothing


@contextmanager
def without_repair() -> Iterator[None]:
    """Let no node compare its replicas or repair them after a read, during a ``with`` block."""
    inject(frozenset({*ACTIVE, "skip-repair"}), wrong)
    try:
        with applied(instead(AntiEntropy, "_compare", nothing)):
            yield
    finally:
        inject(frozenset(ACTIVE), wrong)
