"""Calls that pipeline the requests for many keys."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from operator import length_hint
from typing import Any, TypeVar

from dynafast._ext.client.arguments import (
    read_options,
    write_options,
)
from dynafast.client.calls.base import BATCH_COUNT, TOGETHER_SIZE, BaseCalls, Step
from dynafast.client.results import GetResult, PutResult, lww
from dynafast.errors import (
    DynafastError,
)

FAILURES_MAX = 10_000  # outcomes that `put_many` and `delete_many` remember
_T = TypeVar("_T")


class BulkCalls(BaseCalls):
    """Reads, writes and deletes of one batch of keys."""

    __slots__ = ()

    def get_many(
        self,
        keys: Sequence[bytes],
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
    ) -> Generator[Step, Any, list[tuple[bytes, GetResult | DynafastError]]]:
        """Read several keys at the same time: each with its result, or with the error of its read."""
        options = read_options(r, pr, sloppy, newest=self._resolver is lww)
        return list(zip(keys, (yield from self._get_all(keys, options, timeout)), strict=True))

    def _get_all(
        self, keys: Sequence[bytes], options: dict[str, object], timeout: float | None
    ) -> Generator[Step, Any, list[GetResult | DynafastError]]:
        requests = [(GetResult, key, options) for key in keys]
        return (yield from self._in_parts(self._reading, requests, GetResult._size, timeout))

    def put_many(
        self,
        items: Sequence[tuple[bytes, bytes]],
        failed: dict[bytes, DynafastError],
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
        overwrite: bool = False,
        ttl: float | None = None,
    ) -> Generator[Step, Any, None]:
        """Write several pairs of key and value at the same time, and add to *failed* the error of each that failed."""
        options = write_options(w, pw, dw, sloppy, overwrite, ttl)
        self._limit(timeout)
        written = yield from self._together(
            self._writing, [(PutResult, key, value, None, options, None) for key, value in items]
        )
        note_failures(failed, [key for key, _ in items], written)

    def delete_many(
        self,
        keys: Sequence[bytes],
        failed: dict[bytes, DynafastError],
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
    ) -> Generator[Step, Any, None]:
        """Delete several keys at the same time, and add to *failed* the error of each that failed."""
        options = write_options(w, pw, dw, sloppy, overwrite=True)
        read = yield from self._get_all(keys, read_options(None, None, sloppy), timeout)
        note_failures(failed, keys, read)
        writes = [
            (PutResult, key, None, found.context, options, None)
            for key, found in zip(keys, read, strict=True)
            if isinstance(found, GetResult) and found.found
        ]
        self._limit_anew(timeout)
        deleted = yield from self._together(self._writing, writes)
        note_failures(failed, [key for _, key, *_ in writes], deleted)


def batches(
    items: Iterable[_T], values_of: Callable[[_T], Iterable[bytes]] | None = None
) -> Iterator[tuple[list[_T], int]]:
    """Yield *items* in lists that are small enough for one call, so that input of any length takes little memory.

    *values_of* returns the values of an item; None: items have none. With each list comes the size of all its values.
    """
    batch: list[_T] = []
    size = 0
    for item in items:
        batch.append(item)
        if values_of is not None:
            size += sum(map(length_hint, values_of(item)))  # not `len`: the call names a value of a wrong type
        if len(batch) == BATCH_COUNT or size >= TOGETHER_SIZE:
            yield batch, size
            batch, size = [], 0
    if batch:
        yield batch, size


def note_failures(failed: dict[bytes, DynafastError], keys: Sequence[bytes], results: Sequence[object]) -> None:
    """Add to *failed* the errors among the results of *keys*. Raise the last one if there are too many."""
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, DynafastError):
            failed[key] = result
            if len(failed) >= FAILURES_MAX:
                raise result
