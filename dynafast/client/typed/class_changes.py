"""Tells the program when a part of a value comes back as another class, although it keeps its meaning."""

import inspect
import logging
import warnings
from collections.abc import Iterator, Mapping
from functools import lru_cache
from threading import Lock
from typing import Any

from dynafast.client.typed import losses
from dynafast.client.typed.models import SEQUENCES, TYPES_MAX_COUNT, is_named_tuple

_FAMILIES = (SEQUENCES, (set, frozenset), Mapping)  # JSON has one class for each, so a change within one is no news


def is_change(put: type, read: type) -> bool:
    """Whether a program would notice that its value of the class *put* has come back as the class *read*."""
    if put is read or issubclass(put, Iterator) or issubclass(read, Iterator):
        return False
    if is_named_tuple(put) and is_named_tuple(read):
        return True
    return not any(issubclass(put, family) and issubclass(read, family) for family in _FAMILIES)


def _rule(put: type, read: type) -> losses.Rule:
    if is_change(put, read):
        return losses.Rule(check=lambda _put, _read: f"as {read.__name__}")
    return losses.class_rule(put, read)._replace(check=None)


find = losses.finder(_rule)


@lru_cache(TYPES_MAX_COUNT)
def _warned(_kind: Any) -> Lock:
    return Lock()


class Warner:
    """Warns once in a process for the type of a view, however many views have it."""

    def __init__(self, kind: Any) -> None:
        try:
            self._warned = _warned(kind)
        except TypeError:  # the metadata of an annotation need not be hashable
            self._warned = _warned(repr(kind))

    @property
    def is_due(self) -> bool:
        """Whether the type has had no warning yet."""
        return not self._warned.locked()

    def warn(self, message: str) -> None:
        """Warn at the program's own line. A filter that makes warnings errors must not fail the put, so then log it."""
        if not self._warned.acquire(blocking=False):
            return
        frame, level = inspect.currentframe(), 1
        while frame is not None and frame.f_globals.get("__name__", "").startswith("dynafast."):
            frame, level = frame.f_back, level + 1
        try:
            warnings.warn(message, stacklevel=level)
        except UserWarning:
            logging.getLogger("dynafast.client").warning("%s", message)
