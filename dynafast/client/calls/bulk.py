"""Calls that pipeline the requests for many keys."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import repeat
from operator import itemgetter, length_hint
from typing import Any

from dynafast._ext.client.arguments import as_bytes, as_pair
from dynafast.client.calls.base import BATCH_COUNT, TOGETHER_SIZE, WRITES_COUNT, BaseCalls, Step
from dynafast.client.calls.misses import may_delete_unread
from dynafast.client.results import GetResult, PutResult, lww
from dynafast.errors import DynafastError

# A write without a value counts as so many bytes in the client's `Limiter`. So does each key of a bulk write, of which
# it thus admits 32,768 at a time.
WRITE_SIZE = 512

# The type of a mapping's keys is invariant: ``Mapping[bytes | str, ...]`` would reject a ``dict[str, ...]``.
type Pairs[T] = Iterable[tuple[bytes | str, T]] | Mapping[Any, T]


class BulkCalls(BaseCalls):
    """Reads, writes and deletes of one batch of keys."""

    __slots__ = ()

    def get_many(
        self,
        keys: Sequence[bytes],
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> Generator[Step, Any, list[tuple[bytes, GetResult | DynafastError]]]:
        """Read several keys at the same time: each with its result, or with the error of its read."""
        options = self._read_options(r, pr, sloppy, degrade, newest=self._resolver is lww)
        return list(zip(keys, (yield from self._get_all(keys, options, timeout)), strict=True))

    def _get_all(
        self,
        keys: Sequence[bytes],
        options: dict[str, object],
        timeout: float | timedelta | None,
        *,
        is_exempt: bool = False,
    ) -> Generator[Step, Any, list[GetResult | DynafastError]]:
        requests = [(GetResult, key, options) for key in keys]
        return (yield from self._in_parts(self._reading, requests, GetResult._size, timeout, is_exempt=is_exempt))

    def put_many(
        self,
        items: Sequence[tuple[bytes, bytes]],
        failed: dict[bytes, DynafastError],
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
    ) -> Generator[Step, Any]:
        """Write several pairs of key and value at the same time, and add to *failed* the error of each that failed."""
        options = self._write_options(w, pw, dw, sloppy, overwrite, ttl, degrade)
        if overwrite:  # only the last value of a key counts, and an earlier one that is sent again must not overtake it
            items = list(dict(items).items())
        self._limit(timeout)
        written = yield from self._paced_writes([(key, value, None) for key, value in items], options)
        note_failures(failed, [key for key, _ in items], written)

    def delete_many(
        self,
        keys: Sequence[bytes],
        failed: dict[bytes, DynafastError],
        *,
        timeout: float | timedelta | None = None,
        **quorums: Any,
    ) -> Generator[Step, Any]:
        """Delete several keys at the same time, and add to *failed* the error of each that failed."""
        reads, options = self._change_options(**quorums)
        options["overwrite"] = True
        if not self._may_write(keys, failed):
            return
        read = yield from self._get_all(keys, reads, timeout, is_exempt=True)
        self._renew_limit(timeout)
        writes: list[tuple[bytes, None, bytes | None]] = []
        for key, found in zip(keys, read, strict=True):
            if isinstance(found, GetResult):
                writes.append((key, None, found.context))
            elif may_delete_unread(found, reads):
                writes.append((key, None, None))
            else:
                note_failures(failed, [key], [found])
        deleted = yield from self._writing_all(PutResult, writes, options)
        note_failures(failed, [key for key, _, _ in writes], deleted)


def batches[T](
    items: Iterable[T], values_of: Callable[[T], Iterable[bytes]] | None = None, count: int = BATCH_COUNT
) -> Iterator[tuple[list[T], int]]:
    """Yield *items* in lists that are small enough for one call, so that input of any length takes little memory.

    *values_of* returns the values of an item; None: items have none. With each list comes the size of all its values.
    If *items* raises an error, all items before it are yielded first.
    """
    batch: list[T] = []
    size = 0
    try:
        for item in items:
            if values_of is not None:
                for value in values_of(item):
                    size += length_hint(value)  # not `len`: the call names a value of a wrong type
            batch.append(item)
            if len(batch) == count or size >= TOGETHER_SIZE:
                yield batch, size
                batch, size = [], 0
    except Exception:
        if batch:
            yield batch, size
        raise
    if batch:
        yield batch, size


def each_key[Key: bytes | str](keys: Iterable[Key]) -> Iterable[Key]:
    """Return *keys*. Raises `TypeError` for a single key, whose characters would be taken for keys."""
    if isinstance(keys, (str, bytes)):
        raise TypeError(f"expected an iterable of keys, not one {type(keys).__name__}: put the key in a list")
    return keys


def each_pair[T](pairs: Pairs[T]) -> Iterable[tuple[Any, T]]:
    """Return the items of a mapping, or else *pairs* as they are."""
    return pairs.items() if isinstance(pairs, Mapping) else pairs


def key_batches(
    keys: Iterable[bytes | str], what: str = "a key", count: int = BATCH_COUNT
) -> Iterator[tuple[list[bytes], int]]:
    """Divide keys as `batches` does, and encode text. *what* names a key in errors."""
    return batches(map(as_bytes, each_key(keys), repeat(what)), None, count)


def delete_batches(keys: Iterable[bytes | str], what: str = "a key") -> Iterator[tuple[list[bytes], int]]:
    """Divide the keys of a bulk delete. With each list comes its size for the client's `Limiter`."""
    return ((batch, len(batch) * WRITE_SIZE) for batch, _ in key_batches(keys, what, WRITES_COUNT))


def pair_batches(pairs: Pairs[bytes | str], what: str = "a key") -> Iterator[tuple[list[tuple[bytes, bytes]], int]]:
    """Divide pairs of key and value, or a mapping, as `delete_batches` divides keys."""
    encoded = map(as_pair, each_pair(pairs), repeat(what))
    for batch, size in batches(encoded, itemgetter(slice(1, None)), WRITES_COUNT):
        yield batch, max(size, len(batch) * WRITE_SIZE)


def successes[T](
    outcomes: Iterable[tuple[bytes, T | DynafastError]], failed: dict[bytes, DynafastError]
) -> Iterator[tuple[bytes, T]]:
    """Yield the keys that have a result, and add the others to *failed*."""
    for key, outcome in outcomes:
        if isinstance(outcome, DynafastError):
            failed[key] = outcome
        else:
            yield key, outcome


def note_failures(failed: dict[bytes, DynafastError], keys: Sequence[bytes], results: Sequence[object]) -> None:
    """Add to *failed* the errors among the results of *keys*."""
    outcomes = zip(keys, results, strict=True)
    failed.update({key: result for key, result in outcomes if isinstance(result, DynafastError)})
