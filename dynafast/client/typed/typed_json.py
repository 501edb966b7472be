"""The codec of a view that has a type. It reads back whatever it is about to store, and refuses what would change."""

from collections.abc import Callable
from typing import Any

from dynafast.client.typed import conversion, unknown_fields
from dynafast.client.typed.formats import Format
from dynafast.client.typed.models import difference
from dynafast.client.typed.unknown_fields import Part


class TypedJson(Format[Any]):
    """Converts between the values of one type and JSON. Raises `TypeError` if the type has no JSON form."""

    def __init__(self, kind: Any) -> None:
        super().__init__(self._checked_dump, conversion.reader(kind))
        self._kind = kind

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._kind,)

    def _checked_dump(self, value: Any) -> bytes:
        """Fields are stored by name, because an alias may hold in one direction only.

        Aliases are the second choice: pydantic accepts nothing else for a model that has its own ``__init__``.
        """
        faults = []
        for by_alias in (False, True):
            try:
                data = conversion.dump(value, by_alias=by_alias)
            except (ValueError, OverflowError, RecursionError) as error:
                raise TypeError(f"the value has no JSON form: {error}") from error
            if (fault := self._fault(value, data)) is None:
                return data
            faults.append(fault)
        raise TypeError(f"the value does not match the view's type, {self._kind}: {faults[0]}")

    def _fault(self, value: Any, data: bytes) -> str | None:
        """Say why *data* does not decode to *value*; None: it does."""
        try:
            found = difference(value, self.decode(data))
        except conversion.MISFITS as error:
            return str(error)
        return None if found is None else str(found)

    def rewrite(self, stored: list[bytes], values: list[Any], change: Callable[[list[Any]], Any], /) -> bytes:
        """See `Format`. The result keeps the stored fields that the type lacks."""
        if list(map(conversion.dump, values)) == stored:  # there are none
            return self.encode(change(values))
        olds = list(map(Part.of, values, stored))
        new = change(values)
        return unknown_fields.keep(olds, Part.of(new, self.encode(new)), lambda data: self._fault(new, data) is None)
