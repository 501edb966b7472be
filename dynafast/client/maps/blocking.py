# Generated from aio.py by `make client`. Do not edit.
"""The blocking counterpart of the module `aio`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import timedelta
from functools import partial
from typing import Any, Unpack, overload

from dynafast._ext.client.arguments import as_bytes, check_value, ttl_ms
from dynafast.client import atomic_calls
from dynafast.client.calls import Call
from dynafast.client.calls.bulk import WRITE_SIZE, Pairs, delete_batches, pair_batches
from dynafast.client.calls.items import PAGE_WRITE_SIZE, Items, RangeReader
from dynafast.client.calls.tally import Tally
from dynafast.client.maps.operators import Operators
from dynafast.client.maps.options import (
    AtomicPutOptions,
    ChangeOptions,
    Conditions,
    DeleteOptions,
    DeleteRangeOptions,
    Fenced,
    MapDeleteOptions,
    MapPutOptions,
    PutOptions,
    RangeOptions,
    ReadOptions,
    RenewOptions,
    Timeout,
    UpdateOptions,
    check_names,
)
from dynafast.client.maps.pops import NoDefault, pop_atomic, pop_ordinary, popped
from dynafast.client.paging import Runs, entries
from dynafast.client.results import AtomicValue, GetResult, Page, PutResult
from dynafast.errors import BadRequestError, ConflictError, DynafastError


class BaseMap[Found: (GetResult, AtomicValue)](Operators[bytes, bytes, bytes | str]):
    """What the maps of ordinary and of atomic items have in common.

    A map holds no data and no connection: each method asks the cluster. The maps of a `Client` support ``m[item]``,
    ``m[item] = value``, ``del m[item]``, ``item in m``, ``bool(m)``, ``iter(m)`` and ``reversed(m)``, but not
    ``len(m)``: see `count`. Those of an `AsyncClient` support only ``async for``.
    """

    def __init__(
        self, items: Items, run: Runs, ttl: float | timedelta | None = None, *, overwrite: bool = False
    ) -> None:
        self._items, self._run, self._atomic = items, run, items.atomic
        self._ttl, self._overwrite = ttl, overwrite
        if ttl is not None:
            ttl_ms(ttl)  # raises for a bad one

    def _or_default(self, ttl: float | timedelta | None) -> float | timedelta | None:
        return self._ttl if ttl is None else ttl

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._items.key!r}>"

    def __iter__(self) -> Iterator[bytes]:
        return self.keys()

    def range(self, **options: Unpack[RangeOptions]) -> Iterator[tuple[bytes, Found]]:
        """Yield the items in the order of their names, each name with what `get` returns for it.

        Items are read page by page, so a range is not a snapshot. An item that exists throughout comes exactly once.

        Args:
            options: any of the following.
            start: the lowest name, inclusive. To begin after a name, append a zero byte to it.
            stop: the end of the range, exclusive. It is the high bound also with *reverse*.
            prefix: only names that begin with it.
            reverse: begin with the highest name.
            limit: stop after this many items.
            r, pr, sloppy, degrade: for ordinary items, as for `Client.get`. Fallbacks count only if fewer than *r* of
                the key's own replicas can respond, and never with *pr*. One of its own replicas must always respond.
            timeout: seconds for each page.
        """
        check_names("a range", options, RangeOptions)
        return entries(self._run, RangeReader(self._items, **options).page)

    def page(self, *, cursor: bytes | None = None, **options: Unpack[RangeOptions]) -> Page[tuple[bytes, Found]]:
        """Read one page of `range`, in one request. For the next one, pass its cursor with the same options.

        A page has at most *limit* items, 1000 items and about 1 MiB. It can be short or empty and still have a cursor:
        only a cursor of None means the end. Any client can resume from a cursor, at any later time.
        """
        check_names("page()", options, RangeOptions)
        return self._run(lambda call: call.range_page(self._items, cursor, **options))

    def keys(self, **options: Unpack[RangeOptions]) -> Iterator[bytes]:
        """Yield the names of the items of a `range`."""
        return (item for item, _ in self.range(**options))

    def values(self, **options: Unpack[RangeOptions]) -> Iterator[bytes]:
        """Yield the values of the items of a `range`."""
        return (value for _, value in self.items(**options))

    def items(self, **options: Unpack[RangeOptions]) -> Iterator[tuple[bytes, bytes]]:
        """Yield the name and the value of each item of a `range`. Siblings go through the client's resolver."""
        return ((item, self._value(item, found)) for item, found in self.range(**options))

    def _value(self, item: bytes, found: Found) -> bytes:
        try:
            return found.value or b""
        except ConflictError as error:
            raise error.about(self._items.key, item) from None

    def count(self, **options: Unpack[RangeOptions]) -> int:
        """Return how many items a `range` has. The nodes read all of them, but send only the number."""
        check_names("a range", options, RangeOptions)
        return total(entries(self._run, RangeReader(self._items, **options).count))

    def put_many(self, pairs: Pairs[bytes | str], **options: Unpack[MapPutOptions]) -> dict[bytes, DynafastError]:
        """Write pairs of name and value, or a dict, as `Client.put_many` does. Raise `BulkError` if any fails.

        Each item is a write of its own. Atomic items take only *ttl*, *fence* and *timeout*, and are always replaced.
        """
        check_names("put_many()", options, MapPutOptions)
        options.setdefault("overwrite", self._overwrite)
        options["ttl"] = self._or_default(options.get("ttl"))
        with Tally(pair_batches(pairs, "the name of an item"), writes=True) as tally:
            for batch, size in tally:
                begin = partial(Call.put_items, items=self._items, pairs=batch, failed=tally.failed, **options)
                self._run(begin, size=size)
        return {}

    def delete_many(
        self, names: Iterable[bytes | str], **options: Unpack[MapDeleteOptions]
    ) -> dict[bytes, DynafastError]:
        """Delete many items, each as `delete` does. Raise `BulkError` if any fails, after trying all."""
        check_names("delete_many()", options, MapDeleteOptions)
        options.setdefault("overwrite", self._overwrite)
        with Tally(delete_batches(names, "the name of an item"), writes=True) as tally:
            for batch, size in tally:
                begin = partial(Call.delete_items, items=self._items, names=batch, failed=tally.failed, **options)
                self._run(begin, size=size)
        return {}

    def delete_range(self, **options: Unpack[DeleteRangeOptions]) -> int:
        """Delete the items within *start*, *stop* and *prefix*, or else all items. Return how many were deleted.

        The items are read and deleted page by page, so one that is added meanwhile may stay. After an error, some are
        deleted already: call it again. The other options are those of `delete_many`, but the read neither counts
        fallbacks nor degrades, since it could then miss items.
        """
        check_names("delete_range()", options, DeleteRangeOptions)
        options.setdefault("overwrite", self._overwrite)
        page = partial(Call.delete_page, items=self._items, **options)
        return length(entries(self._run, page, size=PAGE_WRITE_SIZE))

    def clear(self, **options: Unpack[MapDeleteOptions]) -> int:
        """Delete all items, as `delete_range` does without bounds. Return how many were deleted."""
        check_names("clear()", options, MapDeleteOptions)
        return self.delete_range(**options)

    @overload
    def pop(self, item: bytes | str, **options: Unpack[MapDeleteOptions]) -> bytes: ...
    @overload
    def pop[Default](
        self, item: bytes | str, default: Default, **options: Unpack[MapDeleteOptions]
    ) -> bytes | Default: ...
    def pop(self, item: bytes | str, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[MapDeleteOptions]) -> Any:
        """Delete an item and return its value. If it has none, return *default*, or without one raise `KeyError`.

        Of concurrent calls, only one gets the value of an atomic item, but several may get that of an ordinary one.
        An item whose siblings cannot be resolved stays. The options are those of `delete_many`.
        """
        name = as_bytes(item, "the name of an item")
        return popped(self._pop(name, partial(self._value, name), options), item, default)

    def _pop(self, item: bytes, value_of: Callable[[Found], Any], options: Mapping[str, Any]) -> list[Any]:
        check_names("pop()", options, Fenced if self._atomic else DeleteOptions)
        key = self._items.wire_key(item)
        if self._atomic:
            return self._run(lambda call: pop_atomic(call, key, value_of, **options), size=WRITE_SIZE)
        options = {"overwrite": self._overwrite, **options}
        return self._run(lambda call: pop_ordinary(call, key, value_of, **options), size=WRITE_SIZE)

    def renew(self, ttl: float | timedelta | None = None, **options: Unpack[RenewOptions]) -> int:
        """Let all items expire *ttl* from now; None: after the map's own *ttl*. Return how many were renewed.

        Each item is renewed as by `touch`, or by `expire` if it is atomic, so no write or delete is undone.
        After an error, some items are renewed already: call it again.
        """
        return self._renew(ttl, options, self._renew_item)

    def _renew(self, ttl: float | timedelta | None, options: RenewOptions, renew_item: Callable[..., Any]) -> int:
        """Renew the items in batches. Those that need a call of their own go to *renew_item*."""
        check_names("renew()", options, RenewOptions)
        if (ttl := self._or_default(ttl)) is None:
            raise BadRequestError("renew() needs a TTL: pass ttl to it, or to sorted_map()")
        count, page = 0, partial(Call.renew_page, items=self._items, ttl=ttl, **options)
        for item, is_renewed in entries(self._run, page, size=PAGE_WRITE_SIZE):
            try:
                if is_renewed or renew_item(item, ttl, **options) is not None:
                    count += 1
            except ConflictError as error:
                raise error.about(self._items.key, item) from None
        return count

    def _renew_item(self, item: bytes, ttl: float | timedelta, **options: Any) -> object:
        options.pop("fence", None)  # only ordinary items come here, and for those it is None
        return self._run(lambda call: call.touch(self._items.wire_key(item), ttl, **options), size=WRITE_SIZE)


class SortedMap(BaseMap[GetResult]):
    """The ordinary items of one key, from `Client.sorted_map`. Each item has its own versions and its own TTL.

    Writes of different items never conflict. ``m[item] = value`` is a `put` with *overwrite*. `BaseMap` has the
    other operators, the ranges and the bulk writes.
    """

    def __init__(
        self, key: bytes | str, run: Runs, ttl: float | timedelta | None = None, *, overwrite: bool = False
    ) -> None:
        super().__init__(Items(key, atomic=False), run, ttl, overwrite=overwrite)

    def get(self, item: bytes | str, **options: Unpack[ReadOptions]) -> GetResult:
        """Read an item, as `Client.get` reads a key."""
        key = self._items.wire_key(item)
        return self._run(lambda call: call.get(key, **options))

    def put(
        self, item: bytes | str, value: bytes | str, *, context: bytes | None = None, **options: Unpack[PutOptions]
    ) -> PutResult:
        """Write an item, as `Client.put` writes a key. Without *context* or *overwrite*, it keeps its other values."""
        key = self._items.wire_key(item)
        options["ttl"] = self._or_default(options.get("ttl"))
        options.setdefault("overwrite", self._overwrite and context is None)
        return self._run(lambda call: call.put(key, value, context=context, **options), size=check_value(value))

    def delete(
        self, item: bytes | str, *, context: bytes | None = None, **options: Unpack[DeleteOptions]
    ) -> PutResult | None:
        """Delete what *context* covers, or else what a read finds now. Return None if no value was found.

        A write of the item that the read has not seen survives. So if it finds no trace of the item on fewer than R of
        its replicas, this raises `UnavailableError`.

        With *overwrite*, the item is deleted as `Client.delete` deletes a key: earlier writes are removed too, even
        if they are out of reach. The other options are those of `Client.delete`.
        """
        check_names("delete()", options, DeleteOptions)
        if context is not None and options.get("overwrite"):
            raise BadRequestError("pass context or overwrite, not both: a context limits the delete to what was read")
        options.setdefault("overwrite", self._overwrite and context is None)
        key = self._items.wire_key(item)
        return self._run(lambda call: call.delete(key, context=context, **options), size=WRITE_SIZE)

    def update(
        self, item: bytes | str, function: Callable[[bytes | None], bytes | str], **options: Unpack[UpdateOptions]
    ) -> PutResult:
        """Replace the value of an item by what *function* makes of it, as `Client.update` does."""
        check_names("update()", options, UpdateOptions)
        options["ttl"] = self._or_default(options.get("ttl"))
        key = self._items.wire_key(item)
        return self._run(lambda call: call.update(key, function, **options), size=WRITE_SIZE)

    def touch(
        self, item: bytes | str, ttl: float | timedelta | None, **options: Unpack[ChangeOptions]
    ) -> PutResult | None:
        """Let an item expire *ttl* seconds from now, as `Client.touch` does."""
        check_names("touch()", options, ChangeOptions)
        key = self._items.wire_key(item)
        return self._run(lambda call: call.touch(key, ttl, **options), size=WRITE_SIZE)


class AtomicSortedMap(BaseMap[AtomicValue]):
    """The atomic items of one key, from `Client.atomic.sorted_map`. They are separate from its ordinary items.

    Each item is linearizable, also within a range, and has its own version and TTL. No call spans several atomically.
    `BaseMap` has the operators, the ranges and the bulk writes.
    """

    def __init__(self, key: bytes | str, run: Runs, ttl: float | timedelta | None = None) -> None:
        super().__init__(Items(key, atomic=True), run, ttl)

    def get(self, item: bytes | str, *, for_update: bool = False, **options: Unpack[Timeout]) -> AtomicValue:
        """Read an item, as `Client.atomic.get` reads a key."""
        key = self._items.wire_key(item)
        return self._run(lambda call: atomic_calls.read(call, key, for_update=for_update, **options))

    def put(self, item: bytes | str, value: bytes | str, **options: Unpack[AtomicPutOptions]) -> int:
        """Write an item and return its new version. The options are those of `Client.atomic.put`."""
        key = self._items.wire_key(item)
        options["ttl"] = self._or_default(options.get("ttl"))
        return self._run(lambda call: atomic_calls.put(call, key, value, **options), size=check_value(value))

    def delete(self, item: bytes | str, **options: Unpack[Conditions]) -> bool:
        """Delete an item; return whether it had a value. The options are those of `Client.atomic.delete`."""
        key = self._items.wire_key(item)
        return bool(self._run(lambda call: atomic_calls.delete(call, key, **options), size=WRITE_SIZE))

    def increment(
        self,
        item: bytes | str,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        **options: Unpack[Fenced],
    ) -> int:
        """Add *by* to the number in an item and return the sum, as `Client.atomic.increment` does."""
        key = self._items.wire_key(item)
        return self._run(
            lambda call: atomic_calls.increment(call, key, by, ttl=self._or_default(ttl), keep_ttl=keep_ttl, **options),
            size=WRITE_SIZE,
        )

    def expire(self, item: bytes | str, ttl: float | timedelta | None, **options: Unpack[Fenced]) -> bool:
        """Let an item expire *ttl* seconds from now; None: never. Return whether it has a value."""
        key = self._items.wire_key(item)
        return bool(
            self._run(lambda call: atomic_calls.change(call, key, "expire", ttl=ttl, **options), size=WRITE_SIZE)
        )

    def update(
        self,
        item: bytes | str,
        function: Callable[[bytes | None], bytes | str],
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        **options: Unpack[Fenced],
    ) -> bytes:
        """Replace the value of an item by what *function* makes of it, as `Client.atomic.update` does."""
        key = self._items.wire_key(item)
        return self._run(
            lambda call: atomic_calls.update(
                call, key, function, ttl=self._or_default(ttl), keep_ttl=keep_ttl, **options
            ),
            size=WRITE_SIZE,
        )


def length(iterator: Iterator[object]) -> int:
    """Exhaust *iterator*, and return how many elements it had."""
    count = 0
    for _ in iterator:
        count += 1
    return count


def total(numbers: Iterator[int]) -> int:
    """Exhaust an iterator, and return the sum of its *numbers*."""
    result = 0
    for number in numbers:
        result += number
    return result
