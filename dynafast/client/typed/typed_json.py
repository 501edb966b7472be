"""The codec of a view that has a type. It reads back whatever it is about to store, and refuses to lose data."""

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from dynafast.client.typed import alterations, class_changes, conversion, doubts, losses, unknown_fields
from dynafast.client.typed.formats import Format
from dynafast.client.typed.models import fields_of
from dynafast.client.typed.unknown_fields import Part


class TypedJson(Format[Any]):
    """Converts between the values of one type and JSON. Raises `TypeError` if the type has no JSON form.

    With *strict*, it refuses a value of which any part would come back as another class. Otherwise it warns once.
    """

    def __init__(self, kind: Any, *, strict: bool = False) -> None:
        self._read = conversion.reader(kind)
        super().__init__(self.encode, conversion.stored_reader(kind, self._read))
        self._kind, self._strict = kind, strict
        self._screening = alterations.Screening(kind)
        self._find_loss = losses.finder(partial(losses.rule, kind))
        self._warner = class_changes.Warner(kind)

    def __reduce__(self) -> tuple[Any, ...]:
        return partial(type(self), strict=self._strict), (self._kind,)

    def encode(self, value: Any) -> bytes:
        """See `Format`. Fields are stored by name, because an alias may hold in one direction only.

        Aliases are the second choice: pydantic accepts nothing else for a model that has its own ``__init__``.
        """
        data = _dump(value)
        if (fault := self._fault(value, data)) is None:
            return data
        if len(_dump(value)) >= len(data):  # else the first dump has consumed an iterator
            data = _dump(value, by_alias=True)
            if self._fault(value, data) is None:
                return data
        raise TypeError(f"the value does not match the view's type, {self._kind}: {fault}")

    def _fault(self, value: Any, data: bytes) -> str | None:
        """Say why *data* does not decode, or what it loses of *value*; None: it can be stored."""
        try:
            decoded, screening = self._read(data), self._screening
            if screening.find(value, decoded) is not None:
                decoded = self._read(data)  # the comparison may have consumed an iterator
                if loss := self._find_loss(value, decoded) or alterations.find(
                    self._kind, value, decoded, screening.find
                ):
                    return _describe(loss)
        except ValueError as error:
            return str(error)
        is_wanted = screening.has_seen_class_change and (self._strict or self._warner.is_due)
        if is_wanted and (change := class_changes.find(value, decoded)):
            if self._strict:
                return f"{_describe(change)}, which strict=True forbids. Convert it, or declare only its class"
            self._warner.warn(
                f"in a view of {self._kind}, {_describe(change)}. It was accepted, since it means the same. "
                "Convert it first, or pass strict=True to typed() to refuse such values"
            )
        return None

    def rewrite(self, stored: list[bytes], values: list[Any], change: Callable[[list[Any]], Any], /) -> bytes:
        """See `Format`. The result keeps the stored fields that the type lacks."""
        if list(map(self._as_read, stored)) == stored:  # there are none
            return self.encode(change(values))
        olds = list(map(Part.of, values, stored, strict=True))
        value = change(values)
        data = self.encode(value)
        new = Part.of(value, data)
        new.take_classes(self.decode(data))
        return unknown_fields.keep(olds, new, partial(self._reads_alike, data))

    def may_hide_fields(self, data: bytes, /) -> bool:
        """See `Format`. Only an object can inherit fields."""
        return any(fields_of(part.value) is not None for part in Part.of(self.decode(data), data).walk())

    def replace(self, stored: list[bytes], data: bytes, /) -> bytes:
        """See `Format`. The result keeps the stored fields that the type lacks. Raises `TypeError` if it cannot."""
        known = {}
        for old in stored:
            # A value that does not decode may be replaced. Validators can raise anything.
            with suppress(Exception):
                known[old] = self._as_read(old)
        if all(old == read for old, read in known.items()):
            return data
        # If the program has chosen one of the siblings, its fields win.
        chosen = self._as_read(data)
        olds = [Part.of(self.decode(old), old) for old in sorted(known, key=lambda old: known[old] == chosen)]
        new = Part.of(self.decode(data), data)
        if doubtful := doubts.find(olds, new):
            raise TypeError(
                f"a stored {type(doubtful.value).__name__} has fields that this model lacks, and a put cannot tell "
                "whether it was edited, moved or replaced. Nothing was written: make the change with update()"
            )
        return unknown_fields.keep(olds, new, partial(self._reads_alike, data))

    def _as_read(self, data: bytes) -> bytes:
        """Return the JSON of what *data* decodes to. This dumps a copy of its own, since a dump consumes iterators."""
        return conversion.dump(self.decode(data))

    def _reads_alike(self, plain: bytes, extended: bytes) -> bool:
        """Whether the further members of *extended* leave the decoded value as it is without them."""
        try:
            readings = [self._as_read(data) for data in (plain, extended, plain)]
        except ValueError:
            return False
        return readings[0] == readings[1] or _agrees(*(json.loads(data, parse_constant=str) for data in readings))


def _describe(finding: losses.Finding) -> str:
    path, part, outcome = finding
    return f"the {type(part).__name__} at `${path}` would be read back {outcome}"


def _dump(value: Any, *, by_alias: bool = False) -> bytes:
    try:
        return conversion.dump(value, by_alias=by_alias)
    except (ValueError, OverflowError, RecursionError) as error:
        raise TypeError(f"the value has no JSON form: {error}") from error


def _agrees(before: Any, found: Any, after: Any) -> bool:
    """Whether *found* equals two other documents wherever these are equal. They differ if a validator reads a clock."""
    if before == after:
        return bool(found == before)
    match before, found, after:
        case dict(), dict(), dict():
            return all(_agrees(part, found.get(key), after.get(key)) for key, part in before.items())
        case list(), list(), list():
            return all(map(_agrees, before, found, after, strict=False))
    return True
