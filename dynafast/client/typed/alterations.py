"""Finds the parts of a value that pydantic or msgspec would read back as other values.

A part may differ from its decoded copy because the program asks for that, in a validator, a serializer or
``__post_init__``. To tell, the part takes the way through JSON once more by itself: with its model's options, but
without its model's code. If it changes in the same way, the library is the cause. For example, with
``ser_json_temporal="milliseconds"``, 30 seconds are written as 30000, and that is read as seconds.

A part whose class the type does not declare, such as a UUID in a ``str`` field, is converted by design. One that comes
back as another member of its union is altered only if its meaning changes, as `meanings` decides.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from itertools import product
from threading import Lock
from typing import Any, NamedTuple

from dynafast.client.typed import class_changes, conversion, losses, meanings
from dynafast.client.typed.meanings import is_same
from dynafast.client.typed.models import COLLECTIONS, SEQUENCES, TYPES_MAX_COUNT, fields_of, is_pydantic, stored_fields
from dynafast.client.typed.unions import Rivals, field_types, rivals, rivals_anywhere

_Options = tuple[tuple[str, Any], ...]  # of a pydantic model
_Copier = Callable[[Any], Any]
_OPTION_PREFIXES = ("ser_json_", "val_", "url_", "coerce_", "strict")  # of those that decide how JSON is converted
_OPTIONS_LOCK = Lock()
_NO_COPY = object()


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


class Screening:
    """A fast comparison for a view's type. It must let all harmless differences pass that a model can have often.

    Attributes:
        find: finds every loss, and every part that the function `find` may object to.
        has_seen_class_change: whether it has ever compared two classes that `class_changes` tells apart.
    """

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._options: frozenset[_Options] = frozenset()  # of all pydantic models that it has seen
        self.has_seen_class_change = False
        self.find = losses.finder(self._rule)

    def _rule(self, put: Any, read: Any) -> losses.Rule:
        """The rule for a model is made before those for its parts, so these know the model's options."""
        if is_pydantic(put) or is_pydantic(read):
            with _OPTIONS_LOCK:
                self._options |= {_options(put), _options(read)}
        if class_changes.is_change(put, read):
            self.has_seen_class_change = True
        rule = losses.rule(self._kind, put, read)
        if put is not read and rivals_anywhere(self._kind, put, read):
            rule = rule.adding(meanings.check_for(put, read))
        if _are_comparable(put, read) and put.__eq__ is not object.__eq__:  # else no copy reproduces another
            return rule.adding(self._altered)
        if issubclass(put, Mapping) and issubclass(read, Mapping):
            return rule.adding(_fewer_parts)
        if issubclass(put, COLLECTIONS) and issubclass(read, set | frozenset):
            return rule.adding(_fewer_parts)
        if issubclass(put, SEQUENCES) and issubclass(read, SEQUENCES) and deque in (put, read):
            return rule._replace(parts=lambda ours, theirs: [(0, list(ours), list(theirs))])  # lists need no pairing
        return rule

    def _altered(self, put: Any, read: Any) -> str | None:
        """Whether the library alters *put*, with the options of any model. In a set, *read* may be another's copy."""
        if is_same(put, read) or not _is_another_value(put, read):
            return None
        for copier in _all_copiers(_written_as(put, read), read.__class__, self._options):
            if (copy := _copy(copier, put)) is not _NO_COPY and _is_another_value(put, copy):
                return "as another value"
        return None


def _is_another_value(put: Any, read: Any) -> bool:
    """Bytes that come back as the text that they spell are only converted."""
    return not is_same(put, read.encode() if isinstance(read, str) else read)


def _fewer_parts(put: Any, read: Any) -> str | None:
    """Members of a set and keys may have merged. That is not so for duplicates, or among only text or integers."""
    if len(read) >= len(put) or {*map(type, put), *map(type, read)} in ({str}, {int}):
        return None
    with suppress(TypeError):  # a member cannot be hashed
        if set(put).issubset(read):
            return None
    return "with fewer parts"


def find(kind: Any, value: Any, decoded: Any, find_suspect: losses.Finder) -> losses.Finding | None:
    """Return a part of *value* that the library has altered in *decoded*, or None.

    *find_suspect* is that of the `Screening`. It keeps this slow walk out of the parts that have not changed.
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
    check = meanings.check_for(put.__class__, read.__class__)
    if check is not None and check(put, read):
        union = rivals(place.declared, type(put), type(read))
        if union and any(type(_copy(copier, put)) is type(read) for copier in _copiers_at(place, union, union)):
            return (
                f"as {type(read).__name__}, which its union prefers for that JSON. "
                "Convert it, declare only one of the two, or give each model a Literal field"
            )
    if _are_comparable(put.__class__, read.__class__) and _is_another_value(put, read):
        copiers = _copiers_at(place, _written_as(put, read), type(read))
        if any(is_same(_copy(copier, put), read) for copier in copiers):
            return "as another value. Check the model's ser_json_* and val_* options, or give the field a serializer"
    return None


def _parts(place: _Place, put: Any, read: Any) -> Iterator[tuple[_Place, Any, Any]]:
    if any(is_pydantic(type(one)) for one in (put, read)):
        place = place._replace(options=(*place.options, (_options(type(put)), _options(type(read)))))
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


def _written_as(put: Any, read: Any) -> type:
    return bytes if isinstance(put, losses.BYTES) else type(read)


# ---- the way through JSON, without the program's code


def _options(kind: type) -> _Options:
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    return tuple((name, value) for name, value in config.items() if name.startswith(_OPTION_PREFIXES))


def _copy(copier: _Copier, part: Any) -> Any:
    try:
        return copier(part)
    except Exception:  # noqa: BLE001 - then only the program's code can have converted it
        return _NO_COPY


def _copiers_at(place: _Place, written_as: Any, read_as: Any) -> Iterator[_Copier]:
    """Yield the ways of a part through JSON. Pydantic applies some options of outer models too, so each is tried."""
    combinations = product(*zip(*place.options, strict=True)) if place.options else [None]
    return filter(None, (_copier(written_as, read_as, options) for options in dict.fromkeys(combinations)))


@lru_cache(TYPES_MAX_COUNT)
def _all_copiers(written_as: Any, read_as: Any, options: frozenset[_Options]) -> list[_Copier]:
    """Return what `_copiers_at` can yield at any place among models with these options."""
    return list(filter(None, (_copier(written_as, read_as, pair) for pair in (None, *product(options, options)))))


@lru_cache(TYPES_MAX_COUNT)
def _copier(written_as: Any, read_as: Any, options: tuple[_Options, _Options] | None) -> _Copier | None:
    """Return the way through pydantic with these options, or else through msgspec; None: a class is unknown to it."""
    try:
        if options is None:
            read = conversion.reader(read_as.first | read_as.second if isinstance(read_as, Rivals) else read_as)
            return lambda part: read(conversion.dump(part))
        dump = _adapter(written_as, options[0]).serializer.to_json
        validate = _adapter(read_as, options[1]).validator.validate_json
    except Exception:  # noqa: BLE001 - the libraries have many errors for that
        return None
    return lambda part: validate(dump(part, by_alias=False, round_trip=True, warnings=False), by_name=True)


def _adapter(kind: Any, options: _Options) -> Any:
    from pydantic import TypeAdapter

    config: Any = dict(options)
    if isinstance(kind, Rivals):
        return TypeAdapter(kind.for_pydantic(), config=config)
    if hasattr(kind, "__get_pydantic_core_schema__") and kind.__module__.partition(".")[0] != "pydantic":
        raise TypeError("the class brings its own validator")
    return TypeAdapter(kind, config=config | {"strict": False})  # a strict model too reads its dicts' keys laxly
