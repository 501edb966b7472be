"""Tunes Python's cycle collector for commands that move many keys."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

GC_COUNT = 100_000  # above the number of objects in flight: visiting those would take a quarter of the time


@contextmanager
def rare_collections() -> Iterator[None]:
    """Look for cycles only after `GC_COUNT` new objects."""
    before = gc.get_threshold()
    gc.set_threshold(GC_COUNT)
    try:
        yield
    finally:
        gc.set_threshold(*before)
