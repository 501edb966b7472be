"""Tells whether a type offers two classes as alternatives, so that the JSON of one can be taken for the other."""

from collections.abc import Iterator
from functools import lru_cache
from types import UnionType
from typing import Annotated, Any, Literal, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

from dynafast.client.typed.generics import alias_value, is_alias
from dynafast.client.typed.models import TYPES_MAX_COUNT, is_pydantic, json_keys


class Rivals(NamedTuple):
    """Two classes from different members of a union, in its order, and how pydantic chooses between them."""

    first: Any
    second: Any
    mode: Literal["smart", "left_to_right"]

    def for_pydantic(self) -> Any:
        """Return the union of the two alone."""
        from pydantic import Field

        return Annotated[self.first | self.second, Field(union_mode=self.mode)]


def rivals(declared: Any, put: type, read: type) -> Rivals | None:
    """Look for two classes in a field's unions. They are rivals in ``A | B``, and also in ``list[A] | list[B]``."""
    return _rivals_among(_nested(declared), put, read)


def rivals_anywhere(kind: Any, put: type, read: type) -> Rivals | None:
    """Like `rivals`, but look into the fields of all models too."""
    return _rivals_among(_nested(kind, into_models=True), put, read)


def unions_in(kind: Any) -> Iterator[list[Any]]:
    """Yield the members of each union in a type, or in the fields of its models."""
    for one in _nested(kind, into_models=True):
        if get_origin(one) in (Union, UnionType):
            yield [get_args(member)[0] if get_origin(member) is Annotated else member for member in get_args(one)]


def _rivals_among(types: list[Any], put: type, read: type) -> Rivals | None:
    if issubclass(put, list | tuple) and issubclass(read, list | tuple):  # JSON has one kind of sequence
        return None
    for union in types:
        if get_origin(union) not in (Union, UnionType):
            continue
        members = [[one for one in _nested(member) if isinstance(one, type)] for member in get_args(union)]
        ours, theirs = _nearest(put, members), _nearest(read, members)
        if ours and theirs and ours[0] != theirs[0]:
            (_, first), (_, second) = sorted([ours, theirs], key=lambda found: found[0])
            is_ordered = any(getattr(one, "union_mode", None) == "left_to_right" for one in types)
            return Rivals(first, second, "left_to_right" if is_ordered else "smart")
    return None


def _nearest(kind: type, members: list[list[type]]) -> tuple[list[int], type] | None:
    """Return the nearest base of a class that a union mentions, after the indexes of the members that do."""
    for base in kind.__mro__[:-1]:
        if indexes := [index for index, classes in enumerate(members) if base in classes]:
            return indexes, base
    return None


def field_types(model: Any, declared: Any) -> dict[str, Any]:
    """Return the type of each field. A field with a type variable also gets the type *declared* for its model."""
    types = _annotations(model)
    if not getattr(model, "__parameters__", ()):
        return types
    return {
        name: [kind, declared] if any(isinstance(one, TypeVar) for one in _nested(kind)) else kind
        for name, kind in types.items()
    }


@lru_cache(TYPES_MAX_COUNT)
def _annotations(kind: Any) -> dict[str, Any]:
    if is_pydantic(kind):
        return {name: [field.annotation, *field.metadata] for name, field in kind.__pydantic_fields__.items()}
    try:
        return get_type_hints(kind, include_extras=True)
    except NameError, TypeError, AttributeError:  # its annotations are only for type checkers
        return {}


def _nested(kind: Any, *, into_models: bool = False) -> list[Any]:
    """Return a type, or a list of them, with all types and metadata in it."""
    found, seen = [kind], {id(kind)}
    for one in found:  # grows meanwhile
        for inner in _inner(one, into_models=into_models):
            if id(inner) not in seen:
                seen.add(id(inner))
                found.append(inner)
    return found


def _inner(kind: Any, *, into_models: bool) -> list[Any]:
    if isinstance(kind, list):
        return kind
    if get_origin(kind) is Literal:
        return [type(value) for value in get_args(kind)]
    if is_alias(kind):
        return [alias_value(kind)]
    if arguments := get_args(kind):
        return [get_origin(kind), *arguments]
    if not issubclass(type(kind), type):  # a NewType, or pydantic's Field
        return [getattr(kind, name) for name in ("__supertype__", "metadata") if hasattr(kind, name)]
    if issubclass(kind, dict | tuple) or (into_models and json_keys(kind) is not None):  # as TypedDict and NamedTuple
        return list(_annotations(kind).values())
    return []
