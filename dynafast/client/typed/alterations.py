"""Finds the parts of a value that pydantic or msgspec would read back as other values.

A part may differ from its decoded copy because the program asks for that, in a validator, a serializer or
``__post_init__``. To tell, the part takes the way through JSON once more by itself: with its model's options, but
without its model's code. If it changes in the same way, the library is the cause. For example, with
``ser_json_temporal="milliseconds"``, 30 seconds are written as 30000, and that is read as seconds.

A part whose class the type does not declare, such as a UUID in a ``str`` field, is converted by design.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import lru_cache, partial
from itertools import product
from typing import Any, NamedTuple

from dynafast._ext.client.comparison import Comparison, Rule
from dynafast.client.typed import conversion, losses
from dynafast.client.typed.models import COLLECTIONS, TYPES_MAX_COUNT, fields_of, is_pydantic, stored_fields
from dynafast.client.typed.unions import Rivals, field_types, rivals, rivals_anywhere

Alteration = tuple[str, Any, str]  # as `Comparison.find_loss` returns it: a path, the part, and how it is read back
_Options = tuple[tuple[str, Any], ...]  # of a pydantic model
_OPTION_PREFIXES = ("ser_json_", "val_", "url_", "coerce_", "strict")  # of those that decide how JSON is converted


class _Place(NamedTuple):
    """Where a part stands in a value.

    Attributes:
        path: the way to it, for messages.
        declared: the type of the nearest field around it.
        options: for each pydantic model around it, the options with which that is written, and those to read it.
    """

    path: str
    declared: Any
    options: tuple[tuple[_Options, _Options], ...] = ()


def screening(kind: Any) -> Comparison:
    """Return a fast comparison that finds every loss, and every part that `find` may object to."""
    return Comparison(partial(_screening_rule, kind), TYPES_MAX_COUNT)


def _screening_rule(kind: Any, put: type, read: type) -> Rule:
    if put is not read and rivals_anywhere(kind, put, read):
        return Rule(check=lambda _put, _read: "as another class")
    if _are_comparable(put, read):
        return Rule(check=_another_value)
    if issubclass(put, Mapping) and issubclass(read, Mapping):
        return Rule(check=_fewer_parts, parts=losses.entries)
    if issubclass(put, COLLECTIONS) and issubclass(read, set | frozenset):
        return Rule(check=_fewer_parts, parts=losses.elements)
    return losses.rule(kind, put, read)


def _another_value(put: Any, read: Any) -> str | None:
    """Bytes that come back as the text that they spell are only converted."""
    return None if _is_same(put, read.encode() if isinstance(read, str) else read) else "as another value"


def _fewer_parts(put: Any, read: Any) -> str | None:
    return "with fewer parts" if len(read) < len(put) else None


def find(kind: Any, value: Any, decoded: Any, find_suspect: Callable[[Any, Any], object]) -> Alteration | None:
    """Return a part of *value* that the library has altered in *decoded*, or None.

    *find_suspect* is the `screening`. It keeps this slow walk out of the parts that have not changed.
    """
    pending = [(_Place("", kind), value, decoded)]
    seen = set()  # against cycles
    for place, put, read in pending:  # grows meanwhile
        if (id(put), id(read)) in seen or find_suspect(put, read) is None:
            continue
        seen.add((id(put), id(read)))
        if (outcome := _outcome(place, put, read)) is not None:
            return place.path, put, outcome
        pending += _parts(place, put, read)
    return None


def _outcome(place: _Place, put: Any, read: Any) -> str | None:
    """Return the end of the sentence "The value would be read back ...", or None."""
    if type(put) is not type(read) and not _is_same(put, read):
        union = rivals(place.declared, type(put), type(read))
        if union and any(type(copy) is type(read) for copy in _plain_copies(place, put, union, union)):
            return (
                f"as {type(read).__name__}, which its union prefers for that JSON. "
                "Convert it, declare only one of the two, or give each model a Literal field"
            )
    if _are_comparable(put.__class__, read.__class__) and _another_value(put, read):
        written_as = bytes if isinstance(put, losses.BYTES) else type(read)
        if any(_is_same(copy, read) for copy in _plain_copies(place, put, written_as, type(read))):
            return "as another value. Check the model's ser_json_* and val_* options, or give the field a serializer"
    return None


def _parts(place: _Place, put: Any, read: Any) -> Iterator[tuple[_Place, Any, Any]]:
    if any(is_pydantic(type(one)) for one in (put, read)):
        place = place._replace(options=(*place.options, (_options(put), _options(read))))
    if stored_fields(put.__class__) is not None or stored_fields(read.__class__) is not None:
        ours, theirs = fields_of(put) or {"root": put}, fields_of(read) or {"root": read}  # for pydantic's RootModel
        types = field_types(read.__class__, place.declared)
        for name in ours:
            if name in theirs:
                yield _Place(f"{place.path}.{name}", types.get(name), place.options), ours[name], theirs[name]
        return
    if isinstance(put, Mapping) and isinstance(read, Mapping):
        pairs = [*losses.entries(put, read), *_unmatched(put, read), *_in_order(put.values(), read.values())]
    elif isinstance(put, COLLECTIONS) and isinstance(read, COLLECTIONS):
        pairs = [*_in_order(put, read), *losses.elements(put, read), *_unmatched(put, read)]
    else:
        return
    for key, part, copy in pairs:
        yield place._replace(path=f"{place.path}[{key!r}]"), part, copy


def _in_order(put: Any, read: Any) -> Iterator[tuple[int, Any, Any]]:
    """A wrong pair does no harm, here and below, since its difference cannot be reproduced."""
    return zip(range(len(put)), put, read, strict=False)


def _unmatched(put: Any, read: Any) -> Iterator[tuple[int, Any, Any]]:
    """Members of a set and keys can move or merge, so pair the first that is gone with all that are there."""
    if isinstance(put, set | frozenset | Mapping) and isinstance(read, set | frozenset | Mapping):
        for index, part in enumerate(put):
            if part not in read:
                yield from ((index, part, copy) for copy in read)
                return


# ---- scalars


@lru_cache(TYPES_MAX_COUNT)
def _are_comparable(put: Any, read: Any) -> bool:
    """Whether both are scalars of one kind, so that a difference is no conversion to the declared class."""
    if issubclass(put, losses.BYTES):
        return issubclass(read, (str, *losses.BYTES))
    if issubclass(put, str | float):  # JSON has these exactly, and `losses` looks after infinities
        return False
    if issubclass(put, (Mapping, Iterator, *COLLECTIONS)) or stored_fields(put) is not None:
        return False
    return issubclass(put, read) and issubclass(put, datetime) == issubclass(read, datetime)


def _is_same(put: Any, read: Any) -> bool:
    try:
        if put == read:
            return True
        if isinstance(put, datetime):  # in the hour that repeats, a time equals none of another zone
            return not put - read
        return bool(put != put and read != read)
    except Exception:  # noqa: BLE001 - the program's own comparison can raise anything
        return False


# ---- the way through JSON, without the program's code


def _options(model: Any) -> _Options:
    config = getattr(type(model), "model_config", None) or getattr(type(model), "__pydantic_config__", {})
    return tuple((name, value) for name, value in config.items() if name.startswith(_OPTION_PREFIXES))


def _plain_copies(place: _Place, part: Any, written_as: Any, read_as: Any) -> Iterator[Any]:
    """Yield what the library makes of a part. Pydantic applies some options of outer models too, so each is tried."""
    combinations = product(*zip(*place.options, strict=True)) if place.options else [None]
    for options in dict.fromkeys(combinations):
        try:
            if options is None:
                copy = _reader(read_as)(conversion.dump(part))
            else:
                data = _adapter(written_as, options[0]).dump_json(part, by_alias=False, round_trip=True, warnings=False)
                copy = _adapter(read_as, options[1]).validate_json(data, by_name=True)
        except Exception:  # noqa: BLE001, S112 - then only the program's code can have converted it
            continue
        yield copy


@lru_cache(TYPES_MAX_COUNT)
def _reader(kind: Any) -> conversion.Reader:
    return conversion.reader(kind.first | kind.second if isinstance(kind, Rivals) else kind)


@lru_cache(TYPES_MAX_COUNT)
def _adapter(kind: Any, options: _Options) -> Any:
    from pydantic import TypeAdapter

    config: Any = dict(options)
    if isinstance(kind, Rivals):
        return TypeAdapter(kind.for_pydantic(), config=config)
    if hasattr(kind, "__get_pydantic_core_schema__") and kind.__module__.partition(".")[0] != "pydantic":
        raise TypeError("the class brings its own validator")
    return TypeAdapter(kind, config=config | {"strict": False})  # a strict model too reads its dicts' keys laxly
