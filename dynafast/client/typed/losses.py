"""Says when a value has lost data on its way through JSON.

A decoded copy may differ from its value for many harmless reasons: a validator has run, a field is private or derived,
or a tuple has become a list. Models can do anything, whereas JSON loses data in only a few ways. So this module lists
the losses, and leaves every other difference to `alterations`.

Each check returns the end of the sentence "The value would be read back ...", or None. It never quotes a value, which
may be secret.
"""

import dataclasses
import math
from base64 import b64encode
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from typing import Any, NamedTuple

import msgspec

from dynafast._ext.client import comparison as compiled
from dynafast.client.typed.models import (
    COLLECTIONS,
    TYPES_MAX_COUNT,
    fields_of,
    is_named_tuple,
    is_pydantic,
    stored_fields,
    validator_modes,
)
from dynafast.client.typed.unions import unions_in

Check = Callable[[Any, Any], str | None]
_Parts = Iterator[tuple[Any, Any, Any]]
Finding = tuple[str, Any, str]  # a path, the part there, and the result of its check
Finder = Callable[[Any, Any], Finding | None]
BYTES = (bytes, bytearray, memoryview)


class Rule(NamedTuple):
    """The arguments of the compiled ``Rule``, which says how to compare a value with its copy."""

    check: Check | None = None
    fields: Iterable[tuple[str | int, str | int]] = ()
    parts: Callable[[Any, Any], Iterable[tuple[Any, Any, Any]]] | None = None
    by_vars: tuple[bool, bool] = (False, False)

    def adding(self, further: Check | None) -> Rule:
        """Return the rule with a further check."""
        first = self.check
        if first is None or further is None:
            return self._replace(check=first or further)
        return self._replace(check=lambda put, read: first(put, read) or further(put, read))


def finder(rule_for: Callable[[Any, Any], Rule]) -> Finder:
    """Return a function that compares a value with its copy, by the rule for each pair of classes in them."""
    return compiled.Comparison(lambda put, read: compiled.Rule(*rule_for(put, read)), TYPES_MAX_COUNT).find_loss


def rule(kind: Any, put: Any, read: Any) -> Rule:
    """Return how to compare a value of the class *put* with its copy of the class *read*."""
    are_two_models = put is not read and all(
        stored_fields(one) is not None or is_named_tuple(one) for one in (put, read)
    )
    if are_two_models and any(put in members and read in members for members in unions_in(kind)):
        return Rule(check=_mistaken_class)
    return class_rule(put, read)


@lru_cache(TYPES_MAX_COUNT)
def class_rule(put: Any, read: Any) -> Rule:
    """Return the `rule` that holds in a view of any type."""
    if hasattr(put, "get_secret_value"):
        return Rule(check=_masked_secret)
    if hasattr(read, "get_secret_value"):
        return Rule(parts=lambda plain, secret: [("secret", plain, secret.get_secret_value())])
    if _is_root_model(put) != _is_root_model(read):
        return Rule(parts=_roots)
    if stored_fields(put) is not None or stored_fields(read) is not None:
        return _model_rule(put, read)
    if issubclass(put, float):
        return Rule(check=_lost_infinity)
    if issubclass(put, int) and issubclass(read, float):
        return Rule(check=_rounded_integer)
    if issubclass(put, BYTES) and issubclass(read, (str, *BYTES)):
        return Rule(check=_bytes_as_base64)
    if issubclass(put, str) and issubclass(read, BYTES):
        return Rule(check=_text_as_base64)
    if issubclass(put, Mapping) and issubclass(read, Mapping):
        return Rule(check=_merged_keys, parts=entries)
    if issubclass(put, COLLECTIONS) and issubclass(read, (*COLLECTIONS, Iterator)):
        return Rule(parts=elements)
    return Rule()


# ---- scalars


def _masked_secret(put: Any, read: Any) -> str | None:
    masks = (str(put), str(put).encode())
    found = read.get_secret_value() if hasattr(read, "get_secret_value") else read
    if found in masks and put.get_secret_value() not in masks:
        return "as asterisks. To store a secret, give its field a serializer that reveals it"
    return None


def _lost_infinity(put: float, read: Any) -> str | None:
    if math.isfinite(put) or str(read).lstrip("-").lower() in ("inf", "infinity", "nan"):
        return None
    return f"as {'None' if read is None else 'a finite value'}. JSON has no infinity or NaN: use a Decimal"


def _rounded_integer(put: int, read: float) -> str | None:
    if put != read and float(put) == read:
        return "as a rounded float. Declare it as int"
    return None


def _bytes_as_base64(put: bytes, read: str | bytes) -> str | None:
    if put and put != read and b64encode(put) == (read.encode() if isinstance(read, str) else read):
        return f"as {type(read).__name__} in base64. Decode it, or put it into a model's field of type bytes"
    return None


def _text_as_base64(put: str, read: bytes) -> str | None:
    if put and put == b64encode(read).decode():
        return "as other bytes, since it is taken for base64. Convert it to bytes"
    return None


# ---- containers


def _key_text(key: Any) -> str:
    plain = key if type(key) is str else msgspec.to_builtins(key, enc_hook=str)
    return plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()


def _merged_keys(put: Mapping[Any, Any], read: Mapping[Any, Any]) -> str | None:
    if len(read) < len(put) and len(set(map(_key_text, put))) < len(put):
        return "with fewer entries, since two of its keys are the same in JSON. Use keys of one type"
    return None


def entries(put: Mapping[Any, Any], read: Mapping[Any, Any]) -> _Parts:
    """Pair the keys and values of a mapping with their copies."""
    for _, key, read_key in elements(put, read, likenesses=(_key_text,)):
        yield key, key, read_key
        yield key, put[key], read[read_key]


def elements(put: Iterable[Any], read: Iterable[Any], likenesses: Iterable[Any] = (repr, type)) -> _Parts:
    """Pair elements with their copies. A set or a validator may reorder them, so similar ones are paired first."""
    parts, copies = dict(enumerate(put)), dict(enumerate(read))
    for likeness in likenesses:
        waiting = defaultdict[Any, deque[int]](deque)
        for index, copy in copies.items():
            waiting[likeness(copy)].append(index)
        for index, part in list(parts.items()):
            if alike := waiting[likeness(part)]:
                yield index, parts.pop(index), copies.pop(alike.popleft())
    yield from zip(parts, parts.values(), copies.values(), strict=False)


# ---- models


def _is_root_model(kind: Any) -> bool:
    return bool(getattr(kind, "__pydantic_root_model__", False))


def _roots(put: Any, read: Any) -> _Parts:
    yield ("root", put.root, read) if _is_root_model(type(put)) else ("root", put, read.root)


def _model_rule(put: Any, read: Any) -> Rule:
    """Pair the fields of two classes, of which at least one is a model, by their keys in JSON."""
    ours, theirs = stored_fields(put) or {}, stored_fields(read) or {}
    readers = {key: name for name, keys in theirs.items() for key in keys}
    readers |= {keys[0]: name for name, keys in theirs.items()}  # a name counts for more than an alias
    fields: list[tuple[str | int, str | int]]
    check: Check | None = None
    if issubclass(put, dict):  # it is the model's input, so the model decides which keys count
        fields = list(readers.items())
    elif issubclass(read, dict):
        fields = [(name, keys[0]) for name, keys in ours.items()]
    elif stored_fields(put) is None or stored_fields(read) is None:  # a serializer or a validator converts it
        return Rule()
    else:
        fields = [(name, readers[keys[0]]) for name, keys in ours.items() if keys[0] in readers]
        lacking = [name for name, keys in ours.items() if keys[0] not in readers]
        if lacking and not validator_modes(read) & {"before", "wrap"}:  # these may read keys that are no fields
            check = partial(_dropped_field, lacking)
        elif doubtful := [name for name in _may_be_skipped(read) if name in ours and name in theirs]:
            overlapping = any(key != name and key in theirs for name, keys in theirs.items() for key in keys)
            may_swap = overlapping and getattr(read, "__pydantic_custom_init__", False)
            check = partial(_changed_field if may_swap else _skipped_field, doubtful)
    has_extras = getattr(read, "model_config", {}).get("extra") == "allow"
    by_vars = hasattr(put, "model_fields_set"), hasattr(read, "model_fields_set")  # a deprecated attribute would warn
    return Rule(check=check, fields=fields, parts=_extras if has_extras else None, by_vars=by_vars)


def _extras(put: Any, read: Any) -> _Parts:
    if extras := read.__pydantic_extra__:
        ours = getattr(put, "__pydantic_extra__", None) or fields_of(put) or {}
        yield from ((name, ours[name], copy) for name, copy in extras.items() if name in ours)


def _mistaken_class(_put: Any, read: Any) -> str:
    return f"as {type(read).__name__}, which has the same JSON. In a union, give each model a Literal field"


def _dropped_field(names: list[str], _put: Any, read: Any) -> str | None:
    kept = fields_of(read) or {}
    for name in names:
        if name not in kept:
            return f"as {type(read).__name__}, without its field {name!r}. Convert it, or declare its type"
    return None


def _may_be_skipped(kind: Any) -> list[str]:
    """Return the fields that pydantic writes, but may not read.

    It reads no field of a dataclass that has ``init=False``, which is harmless if the class derives it. And behind a
    custom ``__init__`` or a wrap validator, it looks for a field only under its alias.
    """
    if not is_pydantic(kind):
        return []
    if not dataclasses.is_dataclass(kind):
        return [name for name, field in kind.__pydantic_fields__.items() if field.validation_alias not in (None, name)]
    if hasattr(kind, "__post_init__") or validator_modes(kind):
        return []
    return [field.name for field in dataclasses.fields(kind) if not field.init]


def _skipped_field(names: list[str], put: Any, read: Any) -> str | None:
    found: frozenset[str] = getattr(read, "__pydantic_fields_set__", frozenset())
    return None if found.issuperset(names) else _changed_field(names, put, read)


def _changed_field(names: list[str], put: Any, read: Any) -> str | None:
    ours, theirs = fields_of(put) or {}, fields_of(read) or {}
    for name in names:
        if ours[name] != theirs[name]:
            return f"without its field {name!r}, which pydantic does not read. Check its aliases, or remove init=False"
    return None
