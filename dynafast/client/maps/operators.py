"""The operators of sorted maps. Only blocking maps have them, since an operator cannot be awaited."""

from collections.abc import Iterator
from typing import Any


class Operators:
    """Makes a blocking map behave like a dict. Each operator calls the map's public methods."""

    def __bool__(self: Any) -> bool:
        return bool(self.count(limit=1))

    def __reversed__(self: Any) -> Iterator[bytes]:
        names: Iterator[bytes] = self.keys(reverse=True)
        return names

    def __contains__(self: Any, item: bytes) -> bool:
        return bool(self.get(item))

    def __getitem__(self: Any, item: bytes) -> bytes:
        value: bytes | None = self.get(item).value
        if value is None:
            raise KeyError(item)
        return value

    def __setitem__(self: Any, item: bytes, value: bytes) -> None:
        if self._items.atomic:
            self.put(item, value)
        else:
            self.put(item, value, overwrite=True)

    def __delitem__(self: Any, item: bytes) -> None:
        if not self.delete(item):
            raise KeyError(item)


class AsyncOperators:
    """Keeps ``if m:`` from being silently true for every asynchronous map."""

    def __bool__(self) -> bool:
        raise TypeError("an asynchronous map has no truth value: use await map.count(limit=1)")
