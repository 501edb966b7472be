"""Converts between typed values and JSON. msgspec does the work, and leaves to pydantic what only pydantic knows.

Some JSON has several readings: as each model of a union, or by field names and by aliases. `_read_closest` chooses.
"""

import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache, partial
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

from dynafast.client.typed.generics import alias_value, field_type, is_alias
from dynafast.client.typed.models import TYPES_MAX_COUNT, count_parts, is_pydantic

Reader = Callable[[bytes], Any]

_BY_NAME = msgspec.json.Encoder(enc_hook=lambda part: _dump_part(part, by_alias=False))
_BY_ALIAS = msgspec.json.Encoder(enc_hook=lambda part: _dump_part(part, by_alias=True))


def dump(value: Any, *, by_alias: bool = False) -> bytes:
    """Return a value as JSON. *by_alias* applies to pydantic's models."""
    if is_pydantic(type(value)):
        return _dump_pydantic(value, by_alias=by_alias)
    return (_BY_ALIAS if by_alias else _BY_NAME).encode(value)


def stored_reader(kind: Any, read: Reader) -> Reader:
    """Extend the `reader` of a type to stored values in which a field with ``init=False`` does not fit its type."""

    def read_stored(data: bytes) -> Any:
        try:
            return read(data)
        except ValueError:
            return reader(kind, lenient=True)(data)

    return read_stored


def reader(kind: Any, *, lenient: bool = False) -> Reader:
    """Return a function that reads JSON as a type. Raises TypeError for an unsupported type.

    With *lenient*, a dataclass that has a union of models ignores a field with ``init=False`` that does not fit.
    """
    if is_pydantic(kind):
        return partial(_read_pydantic, kind)
    try:
        decoder = msgspec.json.Decoder(kind, dec_hook=lambda of, part: _read_pydantic(of, dump(part)))
    # msgspec also fails at a name that only type checkers know, and at an alias that contains itself.
    except TypeError, NameError, RecursionError:
        if (composed := _composed_reader(kind, lenient=lenient)) is not None:
            return composed
        if _adapter(kind) is None:
            raise
        return _pydantic_reader(kind)
    if isinstance(msgspec.inspect.type_info(kind), msgspec.inspect.CustomType) and _adapter(kind) is None:
        raise TypeError(f"{kind!r} has no JSON form")
    return decoder.decode


# ---- unions


def _composed_reader(kind: Any, *, lenient: bool) -> Reader | None:
    """Return the reader of a type that is or contains a union of models. msgspec has only unions of tagged structs."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return reader(arguments[0], lenient=lenient)
    if origin in (Union, UnionType):
        return partial(_read_closest, [reader(member, lenient=lenient) for member in arguments])
    if origin in (list, set, frozenset) or (origin is tuple and arguments[1:] == (...,)):
        read, elements = reader(arguments[0], lenient=lenient), reader(list[msgspec.Raw])
        return lambda data: origin(read(bytes(part)) for part in elements(data))
    if origin is dict and arguments[1] is not msgspec.Raw:  # else msgspec has refused the type of the keys
        read, entries = reader(arguments[1], lenient=lenient), reader(origin[arguments[0], msgspec.Raw])
        return lambda data: {key: read(bytes(part)) for key, part in entries(data).items()}
    if dataclasses.is_dataclass(origin or kind):
        return partial(_read_dataclass, kind, lenient=lenient)
    if is_alias(kind):
        return lambda data: _alias_reader(kind, lenient=lenient)(data)
    return None


@lru_cache(TYPES_MAX_COUNT)
def _field_reader(kind: Any, name: str, *, lenient: bool) -> Reader:
    """It is made at the first read, since a dataclass may contain itself."""
    return reader(field_type(kind, name), lenient=lenient)


@lru_cache(TYPES_MAX_COUNT)
def _alias_reader(kind: Any, *, lenient: bool) -> Reader:
    """It is made at the first read, since an alias may contain itself."""
    try:
        return reader(alias_value(kind), lenient=lenient)
    except TypeError:  # only pydantic resolves a name in quotes there
        return _pydantic_reader(kind)


def _read_dataclass(kind: Any, data: bytes, *, lenient: bool) -> Any:
    parts = msgspec.json.decode(data, type=dict[str, msgspec.Raw])
    model = get_origin(kind) or kind
    stored = [field for field in dataclasses.fields(model) if field.name in parts]

    def read(name: str) -> Any:
        return _field_reader(kind, name, lenient=lenient)(bytes(parts[name]))

    arguments = {field.name: read(field.name) for field in stored if field.init}
    try:
        value = model(**arguments)
    except TypeError as error:  # a field is missing
        raise ValueError(str(error)) from error
    for name in [field.name for field in stored if not field.init and not _is_derived(value, field)]:
        try:
            object.__setattr__(value, name, read(name))
        except (ValueError, TypeError) as error:
            has_it_already = hasattr(value, name) and dump(getattr(value, name)) == bytes(parts[name])
            if not (has_it_already or lenient):
                raise ValueError(f"{error} in the field {name!r}") from error
    return value


def _is_derived(value: Any, field: dataclasses.Field[Any]) -> bool:
    """Whether the class has computed a field with ``init=False``, so that the stored one does not count."""
    default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
    return hasattr(value, "__post_init__") and getattr(value, field.name, default) != default


def _read_closest(readers: list[Reader], data: bytes) -> Any:
    """Return the reading that loses the least of *data*, and then adds the fewest defaults. The first wins a tie.

    A dump consumes the iterators in a value. So each dump gets a reading of its own, and so does the caller.
    """
    values, errors = {}, []
    for read in readers:
        try:
            values[read] = read(data)
        except ValueError as error:
            errors.append(str(error))
    if not values:
        raise ValueError("no alternative fits: " + "; ".join(errors))
    if len(values) == 1:
        return values.popitem()[1]
    closest = [read for read, value in values.items() if dump(value) == data] or list(values)
    if len(closest) == 1:
        return closest[0](data)
    stored = set(_leaves(json.loads(data)))

    def distance(read: Reader) -> tuple[int, int]:
        dumps = (json.loads(dump(read(data), by_alias=by_alias)) for by_alias in (False, True))
        return min(len(stored.difference(_leaves(dumped))) for dumped in dumps), count_parts(values[read])

    return min(closest, key=distance)(data)


def _leaves(document: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield each scalar or empty container of parsed JSON, after the keys that lead to it."""
    if document and isinstance(document, dict):
        for key, part in document.items():
            yield from _leaves(part, (*path, key))
    elif document and isinstance(document, list):
        for part in document:  # without indexes, since a set has no order
            yield from _leaves(part, path)
    else:
        yield *path, repr(document)


# ---- pydantic


@lru_cache(TYPES_MAX_COUNT)
def _adapter(kind: Any) -> Any:
    """Return pydantic's adapter for a type; None if pydantic is not installed, or does not know the type."""
    try:
        from pydantic import PydanticUserError, TypeAdapter
    except ImportError:
        return None
    try:
        adapter = TypeAdapter(kind)
    except PydanticUserError:
        return None
    # An adapter stays incomplete if a name is undefined. A model may complete itself later.
    return adapter if adapter.pydantic_complete or is_pydantic(kind) else None


def _required_adapter(kind: Any) -> Any:
    if (adapter := _adapter(kind)) is None:
        name = getattr(kind, "__name__", kind)
        raise TypeError(f"{name} has no JSON form: pass a pair of functions, (encode, decode), as the codec")
    return adapter


def _dump_pydantic(value: Any, *, by_alias: bool) -> bytes:
    adapter = _required_adapter(value.__class__)
    data: bytes = adapter.dump_json(value, by_alias=by_alias, round_trip=True, warnings=False)
    return data


def _dump_part(part: Any, *, by_alias: bool) -> Any:
    """Return a part that msgspec does not know as one that it does. Text stays text, since it may be a dict's key."""
    data = _dump_pydantic(part, by_alias=by_alias)
    return msgspec.json.decode(data) if data.startswith(b'"') else msgspec.Raw(data)


def _read_pydantic(kind: Any, data: bytes) -> Any:
    return _pydantic_reader(kind)(data)


@lru_cache(TYPES_MAX_COUNT)
def _pydantic_reader(kind: Any) -> Reader:
    """Accept both names and aliases. Pydantic prefers the alias, which is wrong if it is another field's name."""
    adapter = _required_adapter(kind)
    read = partial(adapter.validate_json, by_name=True)
    if _has_ambiguous_alias(adapter.core_schema):
        return partial(_read_closest, [partial(read, by_alias=False), read])
    return read


def _has_ambiguous_alias(schema: Any) -> bool:
    """Whether, anywhere in a core schema of pydantic, a field has the name of another field as an alias."""
    if not isinstance(schema, Mapping):
        return isinstance(schema, list | tuple) and any(map(_has_ambiguous_alias, schema))
    match schema:
        case {"type": "model-fields" | "typed-dict", "fields": named}:
            fields = named
        case {"type": "dataclass-args", "fields": listed}:
            fields = {field["name"]: field for field in listed}
        case _:
            fields = {}
    for name, field in fields.items():
        if (fields.keys() - {name}).intersection(_steps(field.get("validation_alias", []))):
            return True
    return any(map(_has_ambiguous_alias, schema.values()))


def _steps(alias: Any) -> list[str | int]:
    """Flatten an alias, which is a name, a path, or a list of paths."""
    return [step for part in alias for step in _steps(part)] if isinstance(alias, list) else [alias]
