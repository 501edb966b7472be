"""Ranges and bulk writes of items, and deletion by prefix. A single item is read and written like a key."""

from collections.abc import Callable, Generator, Iterable, Sequence
from datetime import timedelta
from typing import Any, NamedTuple, cast

from dynafast._ext.client.arguments import as_bytes, check_value, ttl_ms
from dynafast._ext.client.exchange import Exchange
from dynafast._ext.client.messages import Done, Request
from dynafast._ext.keys import item_key
from dynafast.client.calls.atomic import atomic_value, fence_option
from dynafast.client.calls.base import WRITES_COUNT, Step, asked
from dynafast.client.calls.bulk import WRITE_SIZE, BulkCalls, key_batches, note_failures
from dynafast.client.calls.misses import unproven_miss
from dynafast.client.calls.scan import ScanCalls, listed_results
from dynafast.client.results import AtomicValue, GetResult, Page, PutResult, marked_page
from dynafast.errors import (
    BadRequestError,
    DynafastError,
    NotReachedError,
    PeerProtocolError,
    RequestTimeoutError,
    TooLargeError,
    UnavailableError,
    WriteUncertainError,
)
from dynafast.protocol import ATOMIC_PREFIX, Op, is_uint
from dynafast.protocol.limits import ITEM_KEY_MAX, RANGE_MAX_COUNT
from dynafast.protocol.tables import CATALOG_KEY, JANITOR_KEY, is_stored_by_gateways
from dynafast.text.advice import without_degrade

# The stored keys of the DynamoDB gateway's janitor begin with this. They change all the time, and are nobody's data.
JANITOR_ITEMS = ATOMIC_PREFIX + item_key(JANITOR_KEY, b"")

NAMES_MAX = ITEM_KEY_MAX - len(item_key(b"", b""))  # bytes of a key and the name of an item together
PAGE_WRITE_SIZE = RANGE_MAX_COUNT * WRITE_SIZE  # for the client's `Limiter`, of a call that deletes or renews a page


class Items:
    """The ordinary or the atomic items of one key."""

    __slots__ = ("atomic", "head", "key")

    def __init__(self, key: bytes | str, *, atomic: bool) -> None:
        self.key, self.atomic = as_bytes(key, "a key"), atomic
        self.head = item_key(bytes(self.key), b"")  # the wire keys of all items begin with it
        self.wire_key(b"")

    @property
    def is_beside_catalog(self) -> bool:
        """Whether the definitions of DynamoDB tables lie among these items."""
        return self.atomic and self.key == CATALOG_KEY

    def wire_key(self, item: bytes | str) -> bytes:
        """Return the key under which an item is read and written."""
        key = self.head + as_bytes(item, "the name of an item")
        if len(key) > ITEM_KEY_MAX:
            raise TooLargeError(
                f"a key and the name of an item must have at most {NAMES_MAX} bytes together (a zero byte in the key "
                f"counts twice), got {len(key) - ITEM_KEY_MAX + NAMES_MAX}",
                {"limit": NAMES_MAX},
            )
        return key

    def wire_keys(self, names: Iterable[bytes], failed: dict[bytes, DynafastError]) -> dict[bytes, bytes]:
        """Return the wire key of each name. Add those that are too long to *failed* instead."""
        keys = {}
        for name in names:
            try:
                keys[name] = self.wire_key(name)
            except TooLargeError as error:
                failed[name] = error
        return keys

    def check_options(self, **ordinary: object) -> None:
        """Raise an error if atomic items are given an option that only *ordinary* ones have."""
        for name, value in ordinary.items():
            if self.atomic and value is not None:
                raise BadRequestError(f"{name} does not apply to atomic items, which always use a majority")

    def check_fence(self, fence: int | None) -> None:
        """Raise an error if ordinary items are given a fencing token."""
        if fence is not None and not self.atomic:
            raise BadRequestError("fence protects only atomic keys and items: use atomic.sorted_map()")


class RawPage(NamedTuple):
    """A response to RANGE, with its rows as the node has sent them, and the node's timestamp."""

    rows: Any  # a list, unless the request has asked for their count
    cursor: bytes | None
    time: int
    primaries: int
    fallbacks: int
    degraded: bool


class ItemCalls(BulkCalls, ScanCalls):
    """Pages of a range, and writes of one batch of items."""

    __slots__ = ()

    def catalog_page(
        self, prefix: bytes, cursor: bytes | None, timeout: float | timedelta | None = None
    ) -> Generator[Step, Any, Page[tuple[bytes, bytes]]]:
        """Read the next catalog records of the DynamoDB tables whose names begin with *prefix*, each with its name."""
        options: dict[str, object] = {"atomic": True, "prefix": prefix, "cursor": cursor}
        self._limit(timeout)
        page = yield from self.raw_range(Items(CATALOG_KEY, atomic=True), options, is_bulk=True)
        return Page([(name, found.value) for name, found in _atomic_rows(page.rows) if _is_record(found)], page.cursor)

    def range_page(self, items: Items, cursor: bytes | None, **bounds: Any) -> Generator[Step, Any, Page[Any]]:
        """Read the next items of a range, each with a `GetResult` or an `AtomicValue`. `_range` lists the *bounds*."""
        rows, cursor, _, primaries, fallbacks, degraded = yield from self._range(items, cursor, None, **bounds)
        if items.atomic:
            return Page(_atomic_rows(rows), cursor)
        found = listed_results(rows, primaries, self._resolver, fallbacks=fallbacks, degraded=degraded)
        return marked_page(found, cursor, sloppy=fallbacks > 0, degraded=degraded)

    def count_page(
        self, items: Items, cursor: bytes | None, **bounds: Any
    ) -> Generator[Step, Any, tuple[int, bytes | None]]:
        """Return how many items `range_page` would, and its cursor."""
        page = yield from self._range(items, cursor, "count", **bounds)
        return page.rows, page.cursor

    def _contexts_page(
        self, items: Items, cursor: bytes | None, **bounds: Any
    ) -> Generator[Step, Any, Page[tuple[bytes, bytes | None]]]:
        """Read the names of the next items to change, each with its context.

        The writes that follow carry these contexts. If a node chose the items instead, a copy of its request that
        arrives late, as at a frozen node, would delete what was written after the call had returned.
        """
        # Each atomic item needs a request of its own, and all of them share one timeout.
        limit = WRITES_COUNT if items.atomic else RANGE_MAX_COUNT
        page = yield from self._range(items, cursor, "contexts", limit=limit, **bounds)
        try:
            return Page([(name, context) for name, _, context in page.rows], page.cursor)
        except TypeError, ValueError:
            raise PeerProtocolError("a row of RANGE must be [name, values, context]") from None

    def _range(
        self,
        items: Items,
        cursor: bytes | None,
        rows: str | None,
        /,
        *,
        start: bytes | str | None = None,
        stop: bytes | str | None = None,
        prefix: bytes | str = b"",
        reverse: bool = False,
        limit: int | None = None,
        r: int | None = None,
        pr: int | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        timeout: float | timedelta | None = None,
    ) -> Generator[Step, Any, RawPage]:
        """Check the options of a range, and read one page. *rows* is that option of RANGE."""
        items.check_options(r=r, pr=pr, sloppy=sloppy, degrade=degrade)
        options = self._read_options(r, pr, sloppy, degrade)
        start = None if start is None else as_bytes(start, "start")
        stop = None if stop is None else as_bytes(stop, "stop")
        if cursor is not None and not isinstance(cursor, bytes):
            raise TypeError(f"cursor must be bytes, not {type(cursor).__name__}")
        for name, value in (("start", start), ("stop", stop), ("cursor", cursor)):
            if value is not None:
                options[name] = value
        if start is not None and stop is not None and start > stop:
            raise BadRequestError("start must not be above stop: they are the lower and upper bound, even with reverse")
        if not isinstance(reverse, bool):
            raise TypeError(f"reverse must be a boolean, not {type(reverse).__name__}")
        options |= {"atomic": items.atomic, "prefix": as_bytes(prefix, "prefix"), "reverse": reverse}
        if _checked_limit(limit) == 0:
            raise BadRequestError("the limit of a page must be at least 1")
        if limit is not None:
            options["limit"] = min(limit, RANGE_MAX_COUNT)
        # Only deletes and renewals read contexts, and those pass every limit.
        if rows == "contexts":
            options["exempt"] = None
        self._limit(timeout)
        if items.is_beside_catalog:
            return self._range_beside_catalog(items, options, rows)
        if rows is not None:
            options["rows"] = rows
        return self.raw_range(items, options)

    def _range_beside_catalog(
        self, items: Items, options: dict[str, object], form: str | None
    ) -> Generator[Step, Any, RawPage]:
        """Read a program's own atomic items of the empty key, which also holds the definitions of DynamoDB tables.

        Only the values tell them apart, so this reads whole rows, and gives them the *form* of the option ``rows``.
        """
        page = yield from self.raw_range(items, options)
        rows = zip(page.rows, _atomic_rows(page.rows), strict=True)
        own = [row for row, (_, found) in rows if not _is_record(found)]
        if form == "count":
            return page._replace(rows=len(own))
        return page._replace(rows=[[row[0], 1, None] for row in own] if form == "contexts" else own)

    def raw_range(
        self, items: Items, options: dict[str, object], *, is_bulk: bool = False
    ) -> Generator[Step, Any, RawPage]:
        """Read one page. *options* are those of RANGE, with ``sloppy`` and ``degrade`` as for a get.

        A rate refuses the first page of a read like a get. Later pages wait for it, and so do those of a bulk call.
        """
        options = dict(options)
        sloppy = bool(options.pop("sloppy", True)) and "pr" not in options and not items.atomic

        def begin() -> Exchange[Done]:
            request = Request(Op.RANGE, (items.key,), options, timed=True)
            return Exchange(self._core, request, self._deadline, self._owner, key=items.head, sloppy_range=sloppy)

        waits = is_bulk or options.get("cursor") is not None
        response = yield from self._paced_one(begin) if waits else begin()
        match response.result:
            case [rows, None | bytes() as cursor, time, primaries, *more] if is_uint(primaries):
                fallbacks = more[0] if more and is_uint(more[0]) else 0
                if isinstance(rows, list) or (is_uint(rows) and options.get("rows") == "count"):
                    return RawPage(rows, cursor, time, primaries, fallbacks, response.degraded)
        raise PeerProtocolError("a response to RANGE must be [rows, cursor, time, replicas]")

    def _item_options(
        self, items: Items, *, fence: int | None = None, **quorum: Any
    ) -> tuple[dict[str, object], dict[str, object]]:
        """Do as `_change_options` does, but refuse the options that only the other kind of item has."""
        items.check_options(**quorum)
        items.check_fence(fence)
        reads, options = self._change_options(**quorum)
        return reads, options | fence_option(fence)

    def put_items(
        self,
        items: Items,
        pairs: Sequence[tuple[bytes, bytes]],
        failed: dict[bytes, DynafastError],
        *,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        **quorum: Any,
    ) -> Generator[Step, Any]:
        """Write several items at the same time, and add to *failed* the error of each that failed."""
        _, options = self._item_options(items, **quorum)
        if overwrite and not items.atomic:
            options["overwrite"] = True
        if ttl is not None:
            options["ttl"] = ttl_ms(ttl)

        def set_atomic(key: bytes, value: bytes) -> Exchange[Any]:
            check_value(value)
            return self._changing(key, "set", value, options)

        keys = items.wire_keys([item for item, _ in pairs], failed)
        valid = [pair for pair in pairs if pair[0] in keys]
        # Only the last value of an item counts, and an earlier one that is sent again must not overtake it.
        if overwrite or items.atomic:
            valid = list(dict(valid).items())
        self._limit(timeout)
        written: list[Any]
        if items.is_beside_catalog:
            written = yield from self._change_each(items, "set", valid, options, timeout)
        elif items.atomic:
            written = yield from self._paced_together(set_atomic, [(keys[item], value) for item, value in valid])
        else:
            writes = [(keys[item], value, None) for item, value in valid]
            written = yield from self._paced_writes(writes, options)
        note_failures(failed, [item for item, _ in valid], written)

    def _change_each(
        self,
        items: Items,
        action: str,
        changes: Sequence[tuple[bytes, bytes | None]],
        options: dict[str, object],
        timeout: float | timedelta | None,
    ) -> Generator[Step, Any, list[Any]]:
        """Return the result or the error of `change_beside_catalog` for each pair of a name and an argument.

        Once a change has used up its timeout, the others are not tried. Each would take as long.
        """
        results: list[Any] = []
        for item, argument in changes:
            self._renew_limit(timeout)
            try:
                if argument is not None:
                    check_value(argument)
                key = items.wire_key(item)
                results.append((yield from self.change_beside_catalog(key, action, argument, options, timeout=None)))
            except (NotReachedError, RequestTimeoutError, UnavailableError, WriteUncertainError) as error:
                results.append(error)
                untried = NotReachedError(f"this item was not tried, because an earlier one failed: {error}")
                return results + [untried] * (len(changes) - len(results))
            except DynafastError as error:
                results.append(error)
        return results

    def delete_items(
        self,
        items: Items,
        names: Sequence[bytes],
        failed: dict[bytes, DynafastError],
        *,
        overwrite: bool = False,
        timeout: float | timedelta | None = None,
        fence: int | None = None,
        **quorum: Any,
    ) -> Generator[Step, Any]:
        """Delete several items at the same time, and add to *failed* the error of each that failed."""
        reads, options = self._item_options(items, fence=fence, **quorum)
        if overwrite and not items.atomic:
            yield from self._delete_like_keys(items, names, failed, timeout=timeout, **quorum)
            return
        if not self._may_write(names, failed):
            return
        names = list(dict.fromkeys(names))
        removals: list[tuple[bytes, bytes | None]] = [(item, None) for item in names]
        if not items.atomic:

            def begin(item: bytes, options: dict[str, object]) -> Exchange[GetResult]:
                return self._reading(GetResult, items.wire_key(item), options)

            requests = [(item, reads) for item in names]
            read = yield from self._in_parts(begin, requests, GetResult._size, timeout, is_exempt=True)
            note_failures(failed, names, [unproven_miss(one) if isinstance(one, GetResult) else one for one in read])
            removals = [
                (item, found.context)
                for item, found in zip(names, read, strict=True)
                if isinstance(found, GetResult) and found
            ]
        note_failures(
            failed, [item for item, _ in removals], (yield from self._remove(items, removals, options, timeout))
        )

    def _delete_like_keys(
        self, items: Items, names: Sequence[bytes], failed: dict[bytes, DynafastError], **options: Any
    ) -> Generator[Step, Any]:
        """Delete ordinary items by overwrites."""
        by_key = {key: name for name, key in items.wire_keys(names, failed).items()}
        failed_keys: dict[bytes, DynafastError] = {}
        yield from self.delete_many(list(by_key), failed_keys, **options)
        failed.update((by_key[key], error) for key, error in failed_keys.items())

    def delete_page(
        self,
        items: Items,
        cursor: bytes | None,
        *,
        start: bytes | str | None = None,
        stop: bytes | str | None = None,
        prefix: bytes | str = b"",
        overwrite: bool = False,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        **quorum: Any,
    ) -> Generator[Step, Any, Page[bytes]]:
        """Delete the next items of a range, and return their names. Raises the first error."""
        _, options = self._item_options(items, **quorum)
        self._check_may_write()
        reads: dict[str, Any] = {"r": r, "pr": pr}
        if not items.atomic:
            reads |= {"sloppy": False, "degrade": False}  # an item that the read misses would pass for deleted
            if overwrite:
                options["overwrite"] = True
        try:
            removals, cursor = yield from self._contexts_page(
                items, cursor, start=start, stop=stop, prefix=prefix, timeout=timeout, **reads
            )
        except UnavailableError as error:
            error.advice = without_degrade(error.advice)
            raise
        _raise_first((yield from self._remove(items, removals, options, timeout)))
        return Page([item for item, _ in removals], cursor)

    def renew_page(
        self,
        items: Items,
        cursor: bytes | None,
        *,
        ttl: float | timedelta,
        timeout: float | timedelta | None = None,
        **quorum: Any,
    ) -> Generator[Step, Any, Page[tuple[bytes, bool]]]:
        """Give the next items a new TTL. Return each name with False if the item still needs a `touch` of its own."""
        reads, options = self._item_options(items, **quorum)
        options["ttl"] = ttl_ms(ttl)
        self._check_may_write()
        listed, cursor = yield from self._contexts_page(items, cursor, timeout=timeout, **reads)
        names = [item for item, _ in listed]
        self._renew_limit(timeout)
        if not items.atomic:
            touched = yield from self._touch_all(items, listed, options)
            return Page(list(zip(names, touched, strict=True)), cursor)
        changed: list[Any] = yield from self._together(
            self._changing, [(items.head + item, "expire", None, options) for item in names]
        )
        _raise_first(changed)
        outcomes = zip(names, changed, strict=True)
        return Page([(item, True) for item, done in outcomes if self._changed_to(done)[0]], cursor)

    def _touch_all(
        self, items: Items, listed: list[tuple[bytes, bytes | None]], options: dict[str, object]
    ) -> Generator[Step, Any, list[bool]]:
        """Touch the items that nobody has written since their contexts were read. Return for each whether it was."""
        options = options | {"only": True, "touch": True}
        # A touch must have a value, but no node stores it.
        written = yield from self._writing_items(PutResult, items.head, listed, b"", options)
        errors = [result for result in written if isinstance(result, DynafastError)]
        _raise_first(error for error in errors if getattr(error, "code", None) != "conflict")
        return [isinstance(result, PutResult) for result in written]

    def clear_page(
        self,
        prefix: bytes,
        cursor: bytes | None,
        *,
        atomic: bool,
        choose: Callable[[list[Any]], list[bytes]],
        timeout: float | timedelta | None = None,
        fence: int | None = None,
        **quorum: Any,
    ) -> Generator[Step, Any, Page[bytes]]:
        """Delete the next keys, or items, whose wire keys begin with *prefix*; return them. Raises the first error.

        *choose* gets a page of `keys` or of `atomic_page`, and returns those to delete. It may call a user's function.
        """
        listed: list[Any]
        reads, _ = self._change_options(**quorum)
        self._check_may_write()
        if atomic:
            listed, cursor = yield from self.atomic_page(prefix, cursor, timeout=timeout)
        else:
            listed, cursor, _ = yield from self.keys(
                prefix, cursor, r=cast("int | None", reads.get("r")), timeout=timeout
            )
        keys = yield from asked(choose, listed)
        for batch, _ in key_batches(keys):
            if atomic:
                self._renew_limit(timeout)
                deletes = [(key, "delete", None, fence_option(fence)) for key in batch]
                _raise_first((yield from self._together(self._changing, deletes)))
            else:
                failed: dict[bytes, DynafastError] = {}
                yield from self.delete_many(batch, failed, timeout=timeout, **quorum)
                _raise_first(failed.values())
        return Page(keys, cursor)

    def _remove(
        self,
        items: Items,
        removals: list[tuple[bytes, bytes | None]],
        options: dict[str, object],
        timeout: float | timedelta | None,
    ) -> Generator[Step, Any, list[Any]]:
        """Delete items; of an ordinary one only what its context covers, unless *options* make it an overwrite."""

        def delete_atomic(item: bytes, _: object) -> Exchange[Any]:
            return self._changing(items.wire_key(item), "delete", None, options)

        if items.is_beside_catalog:
            return (yield from self._change_each(items, "delete", removals, options, timeout))
        self._renew_limit(timeout)
        if items.atomic:
            return (yield from self._together(delete_atomic, removals))
        # These items have been read, so their names are valid.
        return (yield from self._writing_items(PutResult, items.head, removals, None, options))


class RangeReader:
    """Reads a range page by page, until its limit is reached.

    Deleted items can make pages short. Each request therefore asks for twice as many items as the last one, and what
    exceeds the limit is dropped.
    """

    def __init__(self, items: Items, *, limit: int | None = None, **options: Any) -> None:
        self._items, self._options = items, options
        self._left = self._count = _checked_limit(limit)

    def page(self, call: ItemCalls, cursor: bytes | None) -> Generator[Step, Any, Page[Any]]:
        """Read the next page. The one that reaches the limit has no cursor."""
        page = yield from call.range_page(self._items, cursor, limit=self._page_limit(), **self._options)
        if self._left is None:
            return page
        count, cursor = self._take(len(page.items), page.cursor)
        return Page(page.items[:count], cursor)

    def count(self, call: ItemCalls, cursor: bytes | None) -> Generator[Step, Any, Page[int]]:
        """Do as `page`, but return the number of its items as the only entry."""
        count, cursor = yield from call.count_page(self._items, cursor, limit=self._page_limit(), **self._options)
        count, cursor = self._take(count, cursor)
        return Page([count], cursor)

    def _page_limit(self) -> int | None:
        return None if self._count is None else max(1, self._count)

    def _take(self, count: int, cursor: bytes | None) -> tuple[int, bytes | None]:
        """Return how many of a page's *count* items are within the limit, and the cursor to continue with."""
        if self._left is None or self._count is None:
            return count, cursor
        count = min(count, self._left)
        self._left -= count
        self._count = min(2 * self._count, RANGE_MAX_COUNT)
        return count, cursor if self._left else None


def _checked_limit(limit: object) -> int | None:
    if limit is not None and (not isinstance(limit, int) or isinstance(limit, bool)):
        raise TypeError(f"limit must be an integer or None, not {type(limit).__name__}")
    if limit is not None and limit < 0:
        raise BadRequestError(f"limit must not be negative, got {limit}")
    return limit


def _raise_first(responses: Iterable[object]) -> None:
    for response in responses:
        if isinstance(response, DynafastError):
            raise response


def _is_record(found: AtomicValue) -> bool:
    return is_stored_by_gateways(CATALOG_KEY, found.value or b"")


def _atomic_rows(rows: list[Any]) -> list[Any]:
    try:
        return [(item, atomic_value(value, version, end)) for item, value, version, end in rows]
    except TypeError, ValueError:
        raise PeerProtocolError("an atomic row of RANGE must be [item, value, version, end]") from None
