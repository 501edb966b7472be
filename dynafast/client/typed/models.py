"""One way to look into dataclasses, attrs classes, pydantic models and msgspec structs."""

import dataclasses
from collections import deque
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

TYPES_MAX_COUNT = 1024  # in each cache
SCALARS = frozenset({str, int, float, bool, bytes, type(None)})
SEQUENCES = (list, tuple, deque)
COLLECTIONS = (*SEQUENCES, set, frozenset)

_UNSET = object()


def is_pydantic(kind: object) -> bool:
    """Whether a type is a model or dataclass of pydantic."""
    return hasattr(kind, "__pydantic_validator__")


def is_named_tuple(kind: type) -> bool:
    """Whether a class is a named tuple. Its JSON is an array, which tells neither its class nor its fields."""
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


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
    own = getattr(value, "__dict__", {})  # comes first, since the attribute of a deprecated field warns
    fields = {name: own[name] if name in own else getattr(value, name, _UNSET) for name in names}
    fields.update(getattr(value, "__pydantic_extra__", None) or ())
    return fields


@lru_cache(TYPES_MAX_COUNT)
def stored_fields(kind: Any) -> dict[str, tuple[str | int, ...]] | None:
    """Return `json_keys` without the fields that the model excludes from its JSON."""
    fields = json_keys(kind)
    if fields is None or not is_pydantic(kind):
        return fields
    return {name: keys for name, keys in fields.items() if not kind.__pydantic_fields__[name].exclude}


def validator_modes(kind: Any) -> set[str]:
    """Return the modes, such as "before", of the validators that pydantic runs on a whole model."""
    if not is_pydantic(kind):
        return set()
    return {validator.info.mode for validator in kind.__pydantic_decorators__.model_validators.values()}


def count_parts(value: Any) -> int:
    """Return how many fields and elements a value has, at any depth."""
    parts = value if isinstance(value, SEQUENCES) else (fields_of(value) or {}).values()
    return len(parts) + sum(map(count_parts, parts))
