"""Turns a call that reads one page into an iterator over the entries of all pages."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Protocol

from dynafast.client.calls import Call, CallSteps

# Takes a `Call` and the keyword ``cursor``. Returns some entries, and the cursor for the rest, or None.
type ReadsPage[T] = Callable[..., CallSteps[tuple[Sequence[T], bytes | None]]]


class Runs(Protocol):
    """Runs one call of a blocking client."""

    def __call__[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> T:
        """Return the result of the call. *size*: bytes of its values, and at least 1 if it writes."""


class AsyncRuns(Protocol):
    """Runs one call of an asynchronous client."""

    def __call__[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> Awaitable[T]:
        """Return the result of the call. *size*: bytes of its values, and at least 1 if it writes."""


def entries[T](run: Runs, read_page: ReadsPage[T], *, size: int = 0) -> Iterator[T]:
    """Yield the entries of all pages. Each page is one call of that *size*."""
    cursor = None
    while True:
        found, cursor = run(partial(read_page, cursor=cursor), size=size)
        yield from found
        if cursor is None:
            return


async def async_entries[T](run: AsyncRuns, read_page: ReadsPage[T], *, size: int = 0) -> AsyncIterator[T]:
    """Yield the entries of all pages. Each page is one call of that *size*."""
    cursor = None
    while True:
        found, cursor = await run(partial(read_page, cursor=cursor), size=size)
        for entry in found:
            yield entry
        if cursor is None:
            return
