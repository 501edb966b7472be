"""Sorted maps of the asynchronous client. The module `blocking` documents the methods."""

# ruff: noqa: D102

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from typing import Generic, TypeVar, Unpack

from dynafast._ext.client.arguments import check_value
from dynafast.client import changes
from dynafast.client.calls import Call, batches
from dynafast.client.calls.items import Items, RangeReader, pair_batches
from dynafast.client.maps.options import (
    AtomicPutOptions,
    ChangeOptions,
    Conditions,
    DeleteRangeOptions,
    PutOptions,
    RangeOptions,
    ReadOptions,
    Timeout,
    UpdateOptions,
    WriteOptions,
    check_names,
)
from dynafast.client.paging import AsyncRuns, async_entries
from dynafast.client.results import AtomicValue, GetResult, Page, PutResult
from dynafast.errors import DynafastError

_Found = TypeVar("_Found", GetResult, AtomicValue)


class AsyncBaseMap(Generic[_Found]):
    """What the maps of ordinary and of atomic items have in common."""

    def __init__(self, items: Items, run: AsyncRuns) -> None:
        self._items, self._run = items, run

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._items.key!r}>"

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self.keys()

    def __bool__(self) -> bool:
        raise TypeError("an asynchronous map has no truth value: use await map.count(limit=1)")

    def range(self, **options: Unpack[RangeOptions]) -> AsyncIterator[tuple[bytes, _Found]]:
        check_names("a range", options, RangeOptions)
        return async_entries(self._run, RangeReader(self._items, **options).page)

    async def page(self, *, cursor: bytes | None = None, **options: Unpack[RangeOptions]) -> Page[tuple[bytes, _Found]]:
        check_names("page()", options, RangeOptions)
        return await self._run(lambda call: call.range_page(self._items, cursor, **options))

    def keys(self, **options: Unpack[RangeOptions]) -> AsyncIterator[bytes]:
        return (item async for item, _ in self.range(**options))

    def values(self, **options: Unpack[RangeOptions]) -> AsyncIterator[bytes]:
        return (value async for _, value in self.items(**options))

    def items(self, **options: Unpack[RangeOptions]) -> AsyncIterator[tuple[bytes, bytes]]:
        return ((item, found.value or b"") async for item, found in self.range(**options))

    async def count(self, **options: Unpack[RangeOptions]) -> int:
        return await _length(self.range(**options))

    async def put_many(
        self, pairs: Iterable[tuple[bytes, bytes]] | Mapping[bytes, bytes], **options: Unpack[PutOptions]
    ) -> dict[bytes, DynafastError]:
        check_names("put_many()", options, PutOptions)
        failed: dict[bytes, DynafastError] = {}
        for batch, size in pair_batches(pairs):
            begin = partial(Call.put_items, items=self._items, pairs=batch, failed=failed, **options)
            await self._run(begin, size=size)
        return failed

    async def delete_many(self, names: Iterable[bytes], **options: Unpack[WriteOptions]) -> dict[bytes, DynafastError]:
        check_names("delete_many()", options, WriteOptions)
        failed: dict[bytes, DynafastError] = {}
        for batch, _ in batches(names):
            await self._run(partial(Call.delete_items, items=self._items, names=batch, failed=failed, **options))
        return failed

    async def delete_range(self, **options: Unpack[DeleteRangeOptions]) -> int:
        check_names("delete_range()", options, DeleteRangeOptions)
        return await _length(
            async_entries(self._run, lambda call, cursor: call.delete_page(self._items, cursor, **options))
        )


class AsyncSortedMap(AsyncBaseMap[GetResult]):
    """The ordinary items of one key, from `AsyncClient.sorted_map`.

    It has the methods of `SortedMap`, with ``await`` and ``async for``, but not its operators.
    """

    def __init__(self, key: bytes, run: AsyncRuns) -> None:
        super().__init__(Items(key, atomic=False), run)

    async def get(self, item: bytes, **options: Unpack[ReadOptions]) -> GetResult:
        key = self._items.wire_key(item)
        return await self._run(lambda call: call.get(key, **options))

    async def put(
        self, item: bytes, value: bytes, *, context: bytes | None = None, **options: Unpack[PutOptions]
    ) -> PutResult:
        key = self._items.wire_key(item)
        return await self._run(lambda call: call.put(key, value, context=context, **options), size=check_value(value))

    async def delete(
        self, item: bytes, *, context: bytes | None = None, **options: Unpack[ChangeOptions]
    ) -> PutResult | None:
        key = self._items.wire_key(item)
        return await self._run(lambda call: call.delete(key, context=context, overwrite=False, **options))

    async def update(
        self, item: bytes, function: Callable[[bytes | None], bytes], **options: Unpack[UpdateOptions]
    ) -> PutResult:
        key = self._items.wire_key(item)
        return await self._run(lambda call: call.update(key, function, **options))

    async def touch(self, item: bytes, ttl: float | None, **options: Unpack[ChangeOptions]) -> PutResult | None:
        key = self._items.wire_key(item)
        return await self._run(lambda call: call.touch(key, ttl, **options))


class AsyncAtomicSortedMap(AsyncBaseMap[AtomicValue]):
    """The atomic items of one key, from `AsyncClient.atomic.sorted_map`.

    It has the methods of `AtomicSortedMap`, with ``await`` and ``async for``, but not its operators.
    """

    def __init__(self, key: bytes, run: AsyncRuns) -> None:
        super().__init__(Items(key, atomic=True), run)

    async def get(self, item: bytes, **options: Unpack[Timeout]) -> AtomicValue:
        key = self._items.wire_key(item)
        return await self._run(lambda call: changes.read(call, key, **options))

    async def put(self, item: bytes, value: bytes, **options: Unpack[AtomicPutOptions]) -> int:
        key = self._items.wire_key(item)
        return await self._run(lambda call: changes.put(call, key, value, **options), size=check_value(value))

    async def delete(self, item: bytes, **options: Unpack[Conditions]) -> bool:
        key = self._items.wire_key(item)
        return bool(await self._run(lambda call: changes.delete(call, key, **options)))

    async def increment(self, item: bytes, by: int = 1, *, ttl: float | None = None, **options: Unpack[Timeout]) -> int:
        key = self._items.wire_key(item)
        return await self._run(lambda call: changes.increment(call, key, by, ttl=ttl, **options))

    async def expire(self, item: bytes, ttl: float | None, **options: Unpack[Timeout]) -> bool:
        key = self._items.wire_key(item)
        return bool(await self._run(lambda call: changes.change(call, key, "expire", ttl=ttl, **options)))

    async def update(
        self,
        item: bytes,
        function: Callable[[bytes | None], bytes],
        *,
        ttl: float | None = None,
        **options: Unpack[Timeout],
    ) -> bytes:
        key = self._items.wire_key(item)
        return await self._run(lambda call: changes.update(call, key, function, ttl=ttl, **options))


async def _length(entries: AsyncIterator[object]) -> int:
    count = 0
    async for _ in entries:
        count += 1
    return count
