"""The operators of sorted maps. Only blocking maps have them, since an operator cannot be awaited."""

from collections.abc import Iterator
from typing import Any


class Operators[Name, Value, Assigned]:  # Assigned: what ``m[item] = ...`` takes
    """Gives a blocking map the operators of a dict, except ``len``. Each operator calls the map's public methods."""

    def __bool__(self: Any) -> bool:
        return bool(self.count(limit=1))

    def __reversed__(self: Any) -> Iterator[Name]:
        names: Iterator[Name] = self.keys(reverse=True)
        return names

    def __contains__(self: Any, item: Name | str) -> bool:
        return bool(self.get(item))

    def __getitem__(self: Any, item: Name | str) -> Value:
        found = self.get(item)
        value: Value = found.value
        if value is None and not found:  # a typed value may be None
            raise KeyError(item)
        return value

    def __setitem__(self: Any, item: Name | str, value: Assigned) -> None:
        if self._atomic:
            self.put(item, value)
        else:
            self.put(item, value, overwrite=True)

    def __delitem__(self: Any, item: Name | str) -> None:
        if not self.delete(item):
            raise KeyError(item)


class AsyncOperators[Name, Value, Assigned]:
    """Keeps ``if m:`` from being silently true for every asynchronous map."""

    def __bool__(self) -> bool:
        raise TypeError("an asynchronous map has no truth value: use await map.count(limit=1)")
