"""One way to look into dataclasses, attrs classes, pydantic models and msgspec structs, and to compare them."""

import dataclasses
from collections import deque
from collections.abc import Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any, NamedTuple

TYPES_MAX_COUNT = 1024  # in each cache
SCALARS = frozenset({str, int, float, bool, bytes, type(None)})
SEQUENCES = (list, tuple, deque)

_UNSET = object()


def is_pydantic(kind: object) -> bool:
    """Whether a type is a model or dataclass of pydantic."""
    return hasattr(kind, "__pydantic_validator__")


@lru_cache(TYPES_MAX_COUNT)
def json_keys(kind: Any) -> dict[str, tuple[str | int, ...]] | None:
    """Return the fields of a model class, each with the keys that it may have in JSON; None for any other class."""
    if is_pydantic(kind):
        return {name: (name, *_aliases(field)) for name, field in kind.__pydantic_fields__.items()}
    if (config := getattr(kind, "__struct_config__", None)) is not None:
        if config.array_like:
            first = 0 if config.tag is None else 1
            return {name: (index,) for index, name in enumerate(kind.__struct_fields__, first)}
        return {name: (key,) for name, key in zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)}
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", None)
    return None if fields is None else {field.name: (field.name,) for field in fields}


def _aliases(field: Any) -> list[str]:
    choices = getattr(field.validation_alias, "choices", [field.validation_alias])
    return [alias for alias in (*choices, field.serialization_alias) if isinstance(alias, str)]


def derived_keys(value: Any) -> list[str | int]:
    """Return the keys of a model's JSON that follow from its class or its fields: a tag, and computed fields."""
    if (config := getattr(value, "__struct_config__", None)) is not None and config.tag is not None:
        return [0 if config.array_like else config.tag_field]
    return list(getattr(value, "__pydantic_computed_fields__", ()))


def fields_of(value: Any) -> Mapping[Any, Any] | None:
    """Return the fields of a model or the entries of a mapping; None for any other value."""
    if (names := json_keys(value.__class__)) is None:
        return value if isinstance(value, Mapping) else None
    fields = {name: getattr(value, name, _UNSET) for name in names}
    fields.update(getattr(value, "__pydantic_extra__", None) or ())
    return fields


class Difference(NamedTuple):
    """The first part of a value that is read back as something else."""

    put: Any
    read: Any
    path: str = ""

    def __str__(self) -> str:
        """Name only the types, because the values may be secret."""
        put, read = type(self.put).__name__, type(self.read).__name__
        if isinstance(self.put, Mapping) and isinstance(self.read, Mapping):
            outcome = "with other keys. Use str keys, or declare their type"
        elif isinstance(self.put, float) and self.read is None:
            outcome = "as None. JSON has no infinity or NaN: use a Decimal"
        elif hasattr(self.put, "get_secret_value"):
            outcome = "as asterisks. To store a secret, give its field a serializer that reveals it"
        elif put == read:
            outcome = "with another value. Look for an excluded or private field, or a validator that changes it"
        else:
            outcome = f"as {read}. Convert it, or declare its type. In a union, give each model a Literal field"
        return f"the {put} at `${self.path}` would be read back {outcome}"


def difference(put: Any, read: Any, outer: tuple[int, ...] = ()) -> Difference | None:
    """Compare two values field by field. A model's own ``==`` may skip fields, or compare identities.

    *outer* has the ids of the values that contain *put*. A private attribute may refer back to one of them.
    """
    if put is read or _is_flat_copy(put, read) or id(put) in outer:
        return None
    if type(put) is not type(read) and put != read:  # an int may come back as the equal float
        return Difference(put, read)
    ours, theirs = _parts(put), _parts(read)
    if ours is None or theirs is None:
        return None if _is_same(put, read) else Difference(put, read)
    if ours.keys() != theirs.keys():
        return Difference(put, read)
    outer = (*outer, id(put))
    for name, part in ours.items():
        if type(part) in SCALARS and part == theirs[name]:
            continue
        if (found := difference(part, theirs[name], outer)) is not None:
            step = f".{name}" if json_keys(put.__class__) is not None else f"[{name!r}]"
            return found._replace(path=step + found.path)
    return None


def count_parts(value: Any) -> int:
    """Return how many fields and elements a value has, at any depth."""
    parts = value if isinstance(value, SEQUENCES) else (fields_of(value) or {}).values()
    return len(parts) + sum(map(count_parts, parts))


def _is_flat_copy(put: Any, read: Any) -> bool:
    """Whether both are dataclasses with the same scalars, and nothing else. This is a shortcut for the usual case."""
    declared = getattr(put, "__dataclass_fields__", None)
    if not declared or type(put) is not type(read):
        return False
    fields = getattr(put, "__dict__", {})
    return fields.keys() == declared.keys() and SCALARS.issuperset(map(type, fields.values())) and fields == vars(read)


def _parts(value: Any) -> Mapping[Any, Any] | None:
    if isinstance(value, SEQUENCES):
        return dict(enumerate(value))
    fields = fields_of(value)
    if fields is not None and (private := getattr(value, "__pydantic_private__", None)):
        return {**fields, **private}
    if fields is None and value.__class__.__eq__ is object.__eq__:
        return getattr(value, "__dict__", {})
    return fields


def _is_same(put: Any, read: Any) -> bool:
    if isinstance(put, datetime) and put.utcoffset() == read.utcoffset():
        # JSON keeps the offset, not the zone. In the hour that repeats in autumn, `==` is false between any two zones.
        return bool(put.replace(tzinfo=None) == read.replace(tzinfo=None))
    if hasattr(put, "tolist") and hasattr(read, "tolist"):  # the `==` of arrays is not a bool
        return difference(put.tolist(), read.tolist()) is None
    return bool(put == read or (put != put and read != read))  # NaN is not equal to itself
