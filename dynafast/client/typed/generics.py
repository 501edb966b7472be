"""Puts the arguments of a generic type in the place of its type variables."""

import sys
from functools import lru_cache
from types import UnionType
from typing import Annotated, Any, TypeVar, Union, get_args, get_origin, get_type_hints

from dynafast.client.typed.models import TYPES_MAX_COUNT, is_pydantic


def is_alias(kind: Any) -> bool:
    """Whether a type is from a ``type`` statement, with or without arguments."""
    return not isinstance(kind, type) and hasattr(get_origin(kind) or kind, "__value__")


@lru_cache(TYPES_MAX_COUNT)
def alias_value(kind: Any) -> Any:
    """Return what an alias stands for. After ``type Many[T] = list[T]``, ``Many[int]`` stands for ``list[int]``."""
    alias = get_origin(kind) or kind
    return _substituted(alias.__value__, dict(zip(alias.__type_params__, get_args(kind), strict=False)))


def field_type(kind: Any, name: str) -> Any:
    """Return the type of a field of a dataclass, such as ``Box[int]``, with the arguments of it or of its bases."""
    origin = get_origin(kind) or kind
    field = origin.__dataclass_fields__[name]
    owner = next(base for base in origin.__mro__[::-1] if getattr(base, "__dataclass_fields__", {}).get(name) is field)
    return _substituted(_evaluated(field.type, owner), _arguments_of(kind, owner))


def _evaluated(annotation: Any, owner: type) -> Any:
    """Resolve the names in one annotation of a class. Its others may have names that only type checkers know."""
    parameters = {parameter.__name__: parameter for parameter in getattr(owner, "__type_params__", ())}
    names = {**vars(owner), **getattr(sys.modules.get(owner.__module__), "__dict__", {}), **parameters}
    holder = type(owner.__name__, (), {"__annotations__": {"field": annotation}})
    return get_type_hints(holder, {}, names, include_extras=True)["field"]


def _arguments_of(kind: Any, base: type) -> dict[Any, Any]:
    """Return what the type variables of *base* stand for in *kind*, which is that class or derives from it."""
    origin = get_origin(kind) or kind
    arguments = dict(zip(getattr(origin, "__parameters__", ()), get_args(kind), strict=False))
    for parent in vars(origin).get("__orig_bases__", origin.__bases__):
        if issubclass(get_origin(parent) or parent, base):
            return _arguments_of(_substituted(parent, arguments), base)
    return arguments


def _substituted(kind: Any, arguments: dict[Any, Any]) -> Any:
    if isinstance(kind, TypeVar):
        return arguments.get(kind, kind)
    origin, parts = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return Annotated[_substituted(parts[0], arguments), *parts[1:]]
    # Pydantic makes a class even of ``Model[T]``, which then has no arguments, but parameters.
    if origin is None and is_pydantic(kind):
        origin, parts = kind, getattr(kind, "__parameters__", ())
    filled = tuple(_substituted(part, arguments) for part in parts)
    if origin is None or filled == parts:
        return kind
    return (Union if origin is UnionType else origin)[filled if len(filled) > 1 else filled[0]]
