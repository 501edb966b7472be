"""Says whether a value and its copy of another class mean the same.

Text means the same as the value that it spells, a dictionary as its model, and a member of an enum as its value. Two
different models never do: a refund is no charge, although both have the same JSON.
"""

import re
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from numbers import Number
from pathlib import PurePath
from typing import Any

from dynafast.client.typed import losses
from dynafast.client.typed.losses import Check
from dynafast.client.typed.models import COLLECTIONS, TYPES_MAX_COUNT, fields_of, json_keys

_OTHER = "with another meaning"
_is_numeral = re.compile(r"\s*[-+]?([\d_]*\.?[\d_]*(e[-+]?\d+)?|inf|infinity|nan)\s*", re.IGNORECASE).fullmatch


@lru_cache(TYPES_MAX_COUNT)
def check_for(put: Any, read: Any) -> Check | None:
    """Return what tells that a value of the class *put* differs in meaning from its copy; None: it never does."""
    if issubclass(put, Mapping) and json_keys(read) is not None:
        return _find_in_parts
    return _shallow_check(put, read)


def _shallow_check(put: Any, read: Any) -> Check | None:
    if put is read or (issubclass(read, Mapping) and (issubclass(put, Mapping) or json_keys(put) is not None)):
        return None
    if issubclass(put, Mapping) and json_keys(read) is not None:
        return partial(_dropped_key, {key for keys in (json_keys(read) or {}).values() for key in keys})
    if issubclass(put, COLLECTIONS) and issubclass(read, COLLECTIONS):
        return _lost_order if issubclass(read, set | frozenset) and not issubclass(put, set | frozenset) else None
    if issubclass(put, Enum) or issubclass(read, Enum):
        return _another_member if issubclass(put, Enum) and issubclass(read, Enum) else _another_enum_value
    if issubclass(put, str):
        return _text_check(read)
    if issubclass(read, str):
        check = _text_check(put)
        return None if check is None else lambda value, text: check(text, value)
    return _another_number if issubclass(put, Number) and issubclass(read, Number) else _unequal


def is_same(put: Any, read: Any) -> bool:
    """Whether two values are equal, or are both NaN."""
    try:
        if put == read:
            return True
        if isinstance(put, datetime):  # in the hour that repeats, a time equals none of another zone
            return not put - read
        return bool(put != put and read != read)
    except Exception:  # noqa: BLE001 - the program's own comparison can raise anything
        return False


def _unequal(put: Any, read: Any) -> str | None:
    return None if is_same(put, read) else _OTHER


def _another_member(put: Enum, read: Enum) -> str | None:
    """Compare members of two enums. Numbers say nothing: ``Priority.HIGH`` equals ``Colour.RED`` if both are 1."""
    return _unequal(put, read) if isinstance(put, str) or put.name == read.name else _OTHER


def _another_enum_value(put: Any, read: Any) -> str | None:
    put, read = (one.value if isinstance(one, Enum) else one for one in (put, read))
    check = check_for(put.__class__, read.__class__)
    return None if check is None else check(put, read)


def _another_number(put: Any, read: Any) -> str | None:
    return None if str(put) == str(read) else _unequal(put, read)


# ---- containers


def _lost_order(put: Any, _read: Any) -> str | None:
    return _OTHER if len(put) > 1 else None


def _dropped_key(known: set[str | int], put: Mapping[Any, Any], read: Any) -> str | None:
    return None if known.issuperset(put) or known.union(fields_of(read) or ()).issuperset(put) else _OTHER


def _find_in_parts(put: Any, read: Any) -> str | None:
    """A model converts the values of a dictionary, so each of them must keep its meaning too."""
    return None if _find(put, read) is None else _OTHER


_find = losses.finder(lambda put, read: losses.class_rule(put, read).adding(_shallow_check(put, read)))


# ---- text


def _text_check(kind: Any) -> Check | None:
    """Return what tells that text does not spell a value of a class, although the library takes it for that."""
    if issubclass(kind, losses.BYTES):
        return lambda text, data: None if text.encode() == data else _OTHER
    if issubclass(kind, Number | date | time | timedelta):
        return _another_numeral
    if issubclass(kind, PurePath):  # a URL loses one of its slashes, and empty text becomes "."
        return lambda text, _path: None if text and "://" not in text else _OTHER
    return None


def _another_numeral(text: str, value: Any) -> str | None:
    """A number is spelled by its own digits only. "007" is not 7, and a telephone number is not a time."""
    if not _is_numeral(text) or str(value) in (text, f"{text}.0"):
        return None
    is_written_out = isinstance(value, float | Decimal) and "e" not in text.lower()  # as 0.0000001, which `str` is not
    return None if is_written_out and f"{Decimal(str(value)):f}" == text else _OTHER
