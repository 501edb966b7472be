# Generated from aio.py by `make client`. Do not edit.
"""The blocking counterpart of the module `aio`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Unpack, cast, overload

from dynafast._ext.client.arguments import ttl_ms
from dynafast._ext.keys import item_key, items_prefix
from dynafast.client.calls import Call
from dynafast.client.calls.bulk import each_pair
from dynafast.client.calls.items import PAGE_WRITE_SIZE
from dynafast.client.feed import Change
from dynafast.client.maps.blocking import length
from dynafast.client.maps.operators import Operators
from dynafast.client.maps.options import (
    AtomicPutOptions,
    ChangeOptions,
    Conditions,
    DeleteOptions,
    DeleteRangeOptions,
    FeedOptions,
    Fenced,
    MapDeleteOptions,
    MapPutOptions,
    PutOptions,
    RangeOptions,
    ReadOptions,
    RenewOptions,
    ScanOptions,
    Timeout,
    UpdateOptions,
    check_names,
)
from dynafast.client.maps.pops import NoDefault, popped
from dynafast.client.paging import entries
from dynafast.client.results import Page, PutResult, Resolver, marked_page
from dynafast.client.typed.values import Coder, TypedAtomicValue, TypedChange, TypedChangePage, TypedResult
from dynafast.errors import BadRequestError, DynafastError

if TYPE_CHECKING:
    from dynafast.client.counters.blocking import Counter
    from dynafast.client.locks.blocking import Lock


class _View[T]:
    """Wraps a client, its atomic keys, or one of its sorted maps.

    Args:
        untyped: returns what is wrapped, with a given resolver.
        coder: converts its keys and values.
        ttl: the default for its writes. That of a map is in the map that it wraps.
    """

    def __init__(
        self, untyped: Callable[[Resolver | None], Any], coder: Coder[T], ttl: float | timedelta | None = None
    ) -> None:
        self._untyped, self._coder = untyped, coder
        self._raw = untyped(coder.read_resolver)
        self._ttl = ttl
        if ttl is not None:
            ttl_ms(ttl)  # raises for a bad one

    def _or_default(self, ttl: float | timedelta | None) -> float | timedelta | None:
        return self._ttl if ttl is None else ttl

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._coder.prefix or self._raw!r}>"


class _Keys[T](_View[T]):
    """What applies to all ordinary or all atomic keys under a prefix, and to their items."""

    _client: Any
    _atomic = False

    def _items_of(
        self, key: str, *, ttl: float | timedelta | None, **defaults: object
    ) -> tuple[Callable[[Resolver | None], Any], Coder[T]]:
        """Return the arguments for a view of the items of *key*."""
        untyped = partial(_map_of, self._untyped, self._coder.stored(key), {**defaults, "ttl": self._or_default(ttl)})
        return untyped, self._coder.for_items(key)

    def _covers(self, change: Change) -> bool:
        from dynafast.client.typed import listing  # here: few programs list anything

        return change.atomic == self._atomic and listing.is_own_change(self._coder, change)

    def _scan_items[Found](
        self, result: Callable[[Coder[T], bytes, Any], Found], prefix: str, options: Mapping[str, object]
    ) -> Iterator[tuple[str, str, Found]]:
        from dynafast.client.typed import listing

        for stored, name, found in self._raw.scan_items(self._coder.stored(prefix), **options):
            if not self._atomic and listing.is_counter(item_key(stored, name)):
                continue
            key = self._coder.shown(stored)
            coder = self._coder.for_items(key)
            yield key, coder.shown(name), result(coder, name, found)

    def changes(self, prefix: str = "", **options: Unpack[FeedOptions]) -> Iterator[TypedChange[T]]:
        """Yield the changes of the keys that begin with *prefix*, and of their items, as `Client.changes` does.

        A view yields the ordinary ones, and its ``atomic`` the atomic ones. Counters and locks are left out,
        but the release of a lock looks like the delete of a value.
        """
        for change in self._client.changes(self._coder.stored(prefix), **options):
            if self._covers(change):
                yield TypedChange(self._coder, change)

    def change_pages(self, prefix: str = "", **options: Unpack[FeedOptions]) -> Iterator[TypedChangePage[T]]:
        """Yield what `changes` yields page by page, as `Client.change_pages` does, empty pages included."""
        for page in self._client.change_pages(self._coder.stored(prefix), **options):
            changes = [TypedChange(self._coder, change) for change in page.changes if self._covers(change)]
            yield TypedChangePage(changes, page.cursor, page.caught_up)

    def _clear(self, prefix: str, options: Mapping[str, Any]) -> int:
        from dynafast.client.typed import listing

        check_names("clear()", options, Fenced if self._atomic else ChangeOptions)
        if not (stored := self._coder.stored(prefix)):
            raise BadRequestError("clear() needs a prefix. To empty the cluster, use dynafast delete --prefix ''")
        own_keys = partial(listing.own_atomic_keys, self._coder) if self._atomic else list
        own_items = own_keys if self._atomic else listing.own_items
        count = 0
        for start, choose in ((stored, own_keys), (items_prefix(stored), own_items)):
            page = partial(Call.clear_page, prefix=start, atomic=self._atomic, choose=choose, **options)
            count += length(entries(self._client._run, page, size=PAGE_WRITE_SIZE))
        return count


class _Bulk[T](_View[T]):
    """Bulk writes: of ordinary keys, and of items of either kind."""

    _overwrite = False  # a view's default. That of a map is in the map that it wraps

    def put_many(
        self, pairs: Mapping[str, T] | Iterable[tuple[str, T]], **options: Unpack[PutOptions]
    ) -> dict[str, DynafastError]:
        """Write a mapping, or (key, value) pairs. Raise `BulkError` if any fails, after trying all."""
        if self._overwrite:
            options.setdefault("overwrite", True)
        options["ttl"] = self._or_default(options.get("ttl"))
        with self._coder.showing_failures():
            self._raw.put_many(map(self._coder.encode_pair, each_pair(pairs)), **options)
        return {}

    def delete_many(self, keys: Iterable[str], **options: Unpack[ChangeOptions]) -> dict[str, DynafastError]:
        """Delete many keys. Raise `BulkError` if any fails, after trying all."""
        with self._coder.showing_failures():
            self._raw.delete_many(self._coder.all_stored(keys), **options)
        return {}


class _Ordinary[T](_Bulk[T]):
    """Calls on one ordinary key or item."""

    def get(self, key: str, **options: Unpack[ReadOptions]) -> TypedResult[T]:
        """Read a key. The result is false if the key has no value."""
        stored = self._coder.stored(key)
        return TypedResult(self._coder, stored, self._raw.get(stored, **options))

    def put(self, key: str, value: T, *, context: bytes | None = None, **options: Unpack[PutOptions]) -> PutResult:
        """Write a value. Without *context* or *overwrite*, the key keeps its other values as siblings.

        With *context*, the fields that the view's type lacks are kept. That takes a read, which has its own *timeout*.
        """
        if self._overwrite and context is None:
            options.setdefault("overwrite", True)
        options["ttl"] = self._or_default(options.get("ttl"))
        stored, data = self._coder.stored(key), self._coder.encode(value)
        if context is not None and self._coder.may_hide_fields(data):
            # The read degrades, so that the put needs no more replicas than its own quorum.
            found = self._raw.get(stored, degrade=True, timeout=options.get("timeout"))
            data = self._coder.replacing(found.values, data)
        return cast("PutResult", self._raw.put(stored, data, context=context, **options))

    def delete(self, key: str, *, context: bytes | None = None, **options: Unpack[ChangeOptions]) -> PutResult | None:
        """Delete what *context* covers, or else what the key has now. Return None if there was nothing to delete."""
        return cast("PutResult | None", self._raw.delete(self._coder.stored(key), context=context, **options))

    def update(self, key: str, function: Callable[[T | None], T], **options: Unpack[UpdateOptions]) -> PutResult:
        """Replace a value by what *function* makes of it. The function gets None if the key has no value."""
        options["ttl"] = self._or_default(options.get("ttl"))
        stored = self._coder.stored(key)
        raw = self._untyped(self._coder.update_resolver(stored))
        return cast("PutResult", raw.update(stored, self._coder.update_function(stored, function), **options))

    def touch(self, key: str, ttl: float | timedelta | None, **options: Unpack[ChangeOptions]) -> PutResult | None:
        """Let a value expire *ttl* from now; None: never. Return None if the key has no value."""
        stored = self._coder.stored(key)
        raw = self._untyped(self._coder.update_resolver(stored))
        return cast("PutResult | None", raw.touch(stored, ttl, **options))


class _Atomic[T](_View[T]):
    """Calls on one atomic key or item."""

    def get(self, key: str, **options: Unpack[Timeout]) -> TypedAtomicValue[T]:
        """Read a key. The result is false if the key has no value."""
        stored = self._coder.stored(key)
        return TypedAtomicValue(self._coder, stored, self._raw.get(stored, **options))

    def put(self, key: str, value: T, **options: Unpack[AtomicPutOptions]) -> int:
        """Write a value, and return the new version of the key.

        With *if_version*, the fields that the view's type lacks are kept. That takes a read, with its own *timeout*.
        """
        options["ttl"] = self._or_default(options.get("ttl"))
        stored = self._coder.stored(key)
        data = self._coder.encode(value)
        if (version := options.get("if_version")) and self._coder.may_hide_fields(data):
            found = self._raw.get(stored, for_update=True, timeout=options.get("timeout"))
            # With any other version, the put is refused.
            if found.version == version:
                data = self._coder.replacing([found.value], data)
        return int(self._raw.put(stored, data, **options))

    def delete(self, key: str, **options: Unpack[Conditions]) -> bool:
        """Delete a key; return whether it had a value."""
        return bool(self._raw.delete(self._coder.stored(key), **options))

    def increment(
        self,
        key: str,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        **options: Unpack[Fenced],
    ) -> int:
        """Add *by* to a number and return the sum. It is stored in decimal digits, as in JSON, whatever the codec."""
        ttl = self._or_default(ttl)
        return int(self._raw.increment(self._coder.stored(key), by, ttl=ttl, keep_ttl=keep_ttl, **options))

    def expire(self, key: str, ttl: float | timedelta | None, **options: Unpack[Fenced]) -> bool:
        """Let a value expire *ttl* from now; None: never. Return whether the key has a value."""
        return bool(self._raw.expire(self._coder.stored(key), ttl, **options))

    def update(
        self,
        key: str,
        function: Callable[[T | None], T],
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        **options: Unpack[Fenced],
    ) -> T:
        """Replace a value by what *function* makes of it, and return the new value."""
        stored = self._coder.stored(key)
        change = self._coder.update_function(stored, function)
        data = self._raw.update(stored, change, ttl=self._or_default(ttl), keep_ttl=keep_ttl, **options)
        return self._coder.decode(stored, data)


class _Map[T, Found](_Bulk[T], Operators[str, T, T]):
    """The ranges and operators of a key's items."""

    _result: Callable[[Coder[T], bytes, Any], Found]

    def __iter__(self) -> Iterator[str]:
        return self.keys()

    def _entry(self, name: bytes, found: object) -> tuple[str, Found]:
        return self._coder.shown(name), self._result(self._coder, name, found)

    def range(self, **options: Unpack[RangeOptions]) -> Iterator[tuple[str, Found]]:
        """Yield the items in the order of their names, each name with what `get` returns for it."""
        return (self._entry(*entry) for entry in self._raw.range(**options))

    def page(self, *, cursor: bytes | None = None, **options: Unpack[RangeOptions]) -> Page[tuple[str, Found]]:
        """Read one page of `range`, in one request. For the next one, pass its cursor with the same options."""
        page = self._raw.page(cursor=cursor, **options)
        listed = [self._entry(*entry) for entry in page.items]
        return marked_page(listed, page.cursor, sloppy=page.sloppy, degraded=page.degraded)

    def keys(self, **options: Unpack[RangeOptions]) -> Iterator[str]:
        """Yield the names of the items of a `range`."""
        return (name for name, _ in self.range(**options))

    def values(self, **options: Unpack[RangeOptions]) -> Iterator[T]:
        """Yield the values of the items of a `range`."""
        return (value for _, value in self.items(**options))

    def items(self, **options: Unpack[RangeOptions]) -> Iterator[tuple[str, T]]:
        """Yield the name and the value of each item of a `range`. Siblings go through the resolver."""
        return ((name, cast("Any", found).value) for name, found in self.range(**options))

    def count(self, **options: Unpack[RangeOptions]) -> int:
        """Return how many items a `range` has. The nodes read all of them, but send only the number."""
        return int(self._raw.count(**options))

    def put_many(
        self, pairs: Mapping[str, T] | Iterable[tuple[str, T]], **options: Unpack[MapPutOptions]
    ) -> dict[str, DynafastError]:
        """Write a mapping, or (name, value) pairs. Raise `BulkError` if any fails, after trying all."""
        return super().put_many(pairs, **cast("PutOptions", options))

    def delete_many(self, keys: Iterable[str], **options: Unpack[MapDeleteOptions]) -> dict[str, DynafastError]:
        """Delete many items. Raise `BulkError` if any fails, after trying all."""
        return super().delete_many(keys, **cast("ChangeOptions", options))

    def delete_range(self, **options: Unpack[DeleteRangeOptions]) -> int:
        """Delete the items within *start*, *stop* and *prefix*, or else all items. Return how many were deleted."""
        return int(self._raw.delete_range(**options))

    def clear(self, **options: Unpack[MapDeleteOptions]) -> int:
        """Delete all items. Return how many were deleted."""
        return int(self._raw.clear(**options))

    @overload
    def pop(self, key: str, **options: Unpack[MapDeleteOptions]) -> T: ...
    @overload
    def pop[Default](self, key: str, default: Default, **options: Unpack[MapDeleteOptions]) -> T | Default: ...
    def pop(self, key: str, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[MapDeleteOptions]) -> Any:
        """Delete an item and return its value, as `BaseMap.pop` does. An item that does not decode stays."""
        name = self._coder.stored(key)

        def value_of(found: object) -> object:
            return cast("Any", self._result(self._coder, name, found)).value

        return popped(self._raw._pop(name, value_of, options), key, default)

    def renew(self, ttl: float | timedelta | None = None, **options: Unpack[RenewOptions]) -> int:
        """Let all items expire *ttl* from now; None: after the map's own *ttl*. Return how many were renewed."""
        return int(self._raw._renew(ttl, options, self._renew_item))

    def _renew_item(self, name: bytes, ttl: float | timedelta, **options: Any) -> object:
        return self._untyped(self._coder.update_resolver(name))._renew_item(name, ttl, **options)


class TypedMap[T](_Ordinary[T], _Map[T, TypedResult[T]]):
    """A `SortedMap` with text names and decoded values, from `TypedView.sorted_map`. Its *key* is an item's name."""

    _result, _atomic = TypedResult, False

    def delete(self, key: str, *, context: bytes | None = None, **options: Unpack[DeleteOptions]) -> PutResult | None:
        """Delete an item, as `SortedMap.delete` does. Return None if no value was found."""
        return super().delete(key, context=context, **cast("ChangeOptions", options))


class TypedAtomicMap[T](_Atomic[T], _Map[T, TypedAtomicValue[T]]):
    """An `AtomicSortedMap` with text names and decoded values, from `TypedAtomic.sorted_map`."""

    _result, _atomic = TypedAtomicValue, True


class TypedAtomic[T](_Atomic[T], _Keys[T]):
    """The atomic keys under a view's prefix, as `TypedView.atomic`. Options and errors are those of `Client.atomic`."""

    _atomic = True

    def clear(self, prefix: str = "", **options: Unpack[Fenced]) -> int:
        """Delete atomic keys and items as `TypedView.clear` deletes ordinary ones. Locks and Redis collections stay."""
        return self._clear(prefix, options)

    def get_many(self, keys: Iterable[str], **options: Unpack[Timeout]) -> Iterator[tuple[str, TypedAtomicValue[T]]]:
        """Read many keys, and yield each with its result. At the end, raise `BulkError` if any has failed."""
        with self._coder.showing_failures():
            for key, found in self._raw.get_many(self._coder.all_stored(keys), **options):
                yield self._coder.shown(key), TypedAtomicValue(self._coder, key, found)

    def items(self, prefix: str = "", **options: Unpack[Timeout]) -> Iterator[tuple[str, TypedAtomicValue[T]]]:
        """Yield the atomic keys that begin with *prefix*, unsorted, each with what `get` returns for it.

        Locks and Redis collections are left out.
        """
        from dynafast.client.typed import listing

        for key, found in self._raw.items(self._coder.stored(prefix), **options):
            if not listing.is_lock(self._coder, found.value, found.expires):
                yield self._coder.shown(key), TypedAtomicValue(self._coder, key, found)

    def scan(self, prefix: str = "", **options: Unpack[Timeout]) -> Iterator[str]:
        """Yield the keys that `items` yields."""
        return (key for key, _ in self.items(prefix, **options))

    def sorted_map(self, key: str, *, ttl: float | timedelta | None = None) -> TypedAtomicMap[T]:
        """Return the atomic items of *key* as a sorted map, with *ttl* as their default. This sends no request."""
        return TypedAtomicMap(*self._items_of(key, ttl=ttl))

    def scan_items(
        self, prefix: str = "", **options: Unpack[Timeout]
    ) -> Iterator[tuple[str, str, TypedAtomicValue[T]]]:
        """Yield the atomic items of all keys that begin with *prefix*: key, name, and what a `get` would return."""
        return self._scan_items(TypedAtomicValue, prefix, options)

    def lock(
        self, name: str, ttl: float | timedelta, *, timeout: float | timedelta | None = None, renew: bool = False
    ) -> "Lock":
        """Return a `Lock`, as `Atomic.lock` does. The view does not list it, but no value may have its name."""
        lock: Lock = self._raw.lock(self._coder.stored(name), ttl, timeout=timeout, renew=renew)
        return lock


class TypedView[T](_Ordinary[T], _Keys[T]):
    """The keys under one prefix, with text keys and decoded values, from `Client.typed`.

    A view holds no data and no connection. Its methods have the options and errors of the client's. A value that does
    not decode raises `DecodeError` when you ask for it.

    Attributes:
        atomic: the atomic keys under the same prefix, with the same codec and the same default TTL.
    """

    def __init__(
        self, untyped: Callable[[Resolver | None], Any], coder: Coder[T], ttl: float | timedelta | None = None
    ) -> None:
        super().__init__(untyped, coder, ttl)
        self.atomic = TypedAtomic(partial(_atomic_of, self._raw), coder, ttl)
        self._client = self.atomic._client = self._raw

    def clear(self, prefix: str = "", **options: Unpack[ChangeOptions]) -> int:
        """Delete the view's ordinary keys that begin with *prefix*, and their items. Return how many were deleted.

        Counters stay. This works page by page, so what is written meanwhile may stay too. After an error, call it
        again. Raises `BadRequestError` if neither the view nor the call has a prefix.
        """
        return self._clear(prefix, options)

    def _entry(self, key: bytes, found: Any) -> tuple[str, TypedResult[T]]:
        return self._coder.shown(key), TypedResult(self._coder, key, found)

    def get_many(self, keys: Iterable[str], **options: Unpack[ReadOptions]) -> Iterator[tuple[str, TypedResult[T]]]:
        """Read many keys, and yield each with its result. At the end, raise `BulkError` if any has failed."""
        with self._coder.showing_failures():
            for key, found in self._raw.get_many(self._coder.all_stored(keys), **options):
                yield self._entry(key, found)

    def scan(self, prefix: str = "", **options: Unpack[ScanOptions]) -> Iterator[str]:
        """Yield the view's keys that begin with *prefix*, unsorted."""
        return (self._coder.shown(key) for key in self._raw.scan(self._coder.stored(prefix), **options))

    def items(self, prefix: str = "", **options: Unpack[ScanOptions]) -> Iterator[tuple[str, TypedResult[T]]]:
        """Yield the keys that `scan` yields, each with what a `get` of it would return."""
        return (self._entry(*entry) for entry in self._raw.items(self._coder.stored(prefix), **options))

    def pages(
        self, prefix: str = "", *, cursor: bytes | None = None, **options: Unpack[ScanOptions]
    ) -> Iterator[tuple[list[tuple[str, TypedResult[T]]], bytes | None]]:
        """Yield what `items` yields page by page, each page with the cursor that resumes after it, or None."""
        for page, rest in self._raw.pages(self._coder.stored(prefix), cursor=cursor, **options):
            yield [self._entry(*entry) for entry in page], rest

    def sorted_map(self, key: str, *, ttl: float | timedelta | None = None, overwrite: bool = False) -> TypedMap[T]:
        """Return the ordinary items of *key* as a sorted map, with the defaults that `Client.sorted_map` takes.

        If the view has *ttl* or *overwrite*, that is the default here too.
        """
        return TypedMap(*self._items_of(key, ttl=ttl, overwrite=overwrite))

    def counter(self, key: str, *, window: float | timedelta | None = None) -> "Counter":
        """Return the counter of *key*, as `Client.counter` does. It has the view's quorums, but not its *ttl*."""
        counter: Counter = self._raw.counter(self._coder.stored(key), window=window)
        return counter

    def scan_items(self, prefix: str = "", **options: Unpack[ScanOptions]) -> Iterator[tuple[str, str, TypedResult[T]]]:
        """Yield the ordinary items of all keys that begin with *prefix*: key, name, and what a `get` would return."""
        return self._scan_items(TypedResult, prefix, options)


class OverwritingView[T](TypedView[T]):
    """A `TypedView` whose puts and maps have *overwrite* by default."""

    _overwrite = True

    def sorted_map(self, key: str, *, ttl: float | timedelta | None = None, overwrite: bool = True) -> TypedMap[T]:
        """See `TypedView.sorted_map`."""
        return super().sorted_map(key, ttl=ttl, overwrite=overwrite)


def _atomic_of(client: Any, _resolver: Resolver | None) -> Any:
    return client.atomic


def _map_of(
    untyped: Callable[[Resolver | None], Any], key: bytes, defaults: Mapping[str, object], resolver: Resolver | None
) -> Any:
    return untyped(resolver).sorted_map(key, **defaults)
