"""The methods of atomic keys. `blocking` is generated from this module."""

from collections.abc import AsyncIterator, Callable, Iterable
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

from dynafast._ext.client.arguments import check_value
from dynafast.client.atomic_calls import change, delete, increment, put, read, update
from dynafast.client.calls import Call
from dynafast.client.calls.bulk import WRITE_SIZE, key_batches, successes
from dynafast.client.calls.tally import Tally
from dynafast.client.maps.aio import AsyncAtomicSortedMap
from dynafast.client.paging import async_entries
from dynafast.client.results import AtomicValue
from dynafast.client.transports import AsyncTransport

if TYPE_CHECKING:
    from dynafast.client.locks.aio import AsyncLock


class AsyncAtomic:
    """The atomic keys of a cluster, as a client has them in its attribute ``atomic``.

    Each call takes effect once, and sees all that was done before it began. The methods raise these errors:

    - `RefusedError` with the code ``conflict``: the key has another version than `if_version`, or it has a value and
      `if_absent` was given. With the code ``fenced``: somebody has used a higher fencing token. With the code
      ``not-a-number``: the value cannot be incremented.
    - `WriteUncertainError`: the change may have been done, or may still be.
    - `UnavailableError`, and those that `Client` lists: nothing was changed.

    *timeout* is the number of seconds for the call; None: the timeout of the client. Every write takes *fence*, as
    `put` does.
    """

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport
        self._run = transport.run

    async def get(
        self, key: bytes | str, *, for_update: bool = False, timeout: float | timedelta | None = None
    ) -> AtomicValue:
        """Read a key.

        Pass *for_update* if a write of the key will follow, which then takes one round trip between the nodes even
        where it would otherwise take two. It locks nothing, and needs the right to write.
        """
        return await self._run(lambda call: read(call, key, timeout, for_update=for_update))

    async def get_many(
        self, keys: Iterable[bytes | str], *, timeout: float | timedelta | None = None
    ) -> AsyncIterator[tuple[bytes, AtomicValue]]:
        """Read many keys, as `Client.get_many` does, and yield each with its result. Raise `BulkError` if any fails.

        Each read is linearizable, but together they are not a snapshot.
        """
        with Tally(key_batches(keys), writes=False) as tally:
            for batch, _ in tally:
                begin = partial(Call.get_many_atomic, keys=batch, timeout=timeout)
                for entry in successes(await self._run(begin), tally.failed):
                    yield entry

    async def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        fence: int | None = None,
        ttl: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> int:
        """Write a value, and return the new version of the key.

        Args:
            key: 1 to 4088 bytes.
            value: at most 8 MiB.
            if_version: write only if the key has this version.
            if_absent: write only if the key has no value.
            fence: the fencing token that `lock` gave. If a higher one has come with an earlier change, this one is
                refused. A key keeps its highest token permanently, even if it is deleted or expires.
            ttl: seconds after which the value expires; None: never.
            timeout: seconds for this call; None: the timeout of the client.
        """
        return await self._run(
            lambda call: put(
                call, key, value, if_version=if_version, if_absent=if_absent, fence=fence, ttl=ttl, timeout=timeout
            ),
            size=check_value(value),
        )

    async def delete(
        self,
        key: bytes | str,
        *,
        if_version: int | None = None,
        fence: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> bool:
        """Delete a key; return whether it had a value. The options are those of `put`."""
        return bool(
            await self._run(
                lambda call: delete(call, key, if_version=if_version, fence=fence, timeout=timeout), size=WRITE_SIZE
            )
        )

    async def increment(
        self,
        key: bytes | str,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        fence: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> int:
        """Add *by* to the number that a key has, and return the sum. A key without a value counts as 0.

        Values are decimal numbers of 64 bits. The value expires after *ttl* seconds. Without *ttl*, its expiry stays.
        With *keep_ttl*, *ttl* applies only to a key without a value, as the window of a rate limiter needs.
        """
        return await self._run(
            lambda call: increment(call, key, by, ttl=ttl, keep_ttl=keep_ttl, fence=fence, timeout=timeout),
            size=WRITE_SIZE,
        )

    async def expire(
        self,
        key: bytes | str,
        ttl: float | timedelta | None,
        *,
        fence: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> bool:
        """Let the value of a key expire *ttl* seconds from now; None: never. Return whether the key has a value."""
        return bool(
            await self._run(
                lambda call: change(call, key, "expire", fence=fence, ttl=ttl, timeout=timeout), size=WRITE_SIZE
            )
        )

    async def update(
        self,
        key: bytes | str,
        function: Callable[[bytes | None], bytes | str],
        *,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        fence: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> bytes:
        """Call *function* with the value of a key, and write what it returns. Return that.

        The function gets None if the key has no value. If somebody else changes the key meanwhile, it is called again
        with the new value. *ttl* and *keep_ttl* are as for `increment`.
        """
        return await self._run(
            lambda call: update(call, key, function, ttl=ttl, keep_ttl=keep_ttl, fence=fence, timeout=timeout),
            size=WRITE_SIZE,
        )

    async def items(
        self, prefix: bytes | str = b"", *, timeout: float | timedelta | None = None
    ) -> AsyncIterator[tuple[bytes, AtomicValue]]:
        """Yield the atomic keys that begin with *prefix*, unsorted, each with what `get` returns for it.

        A key that has a value from beginning to end comes exactly once. *timeout*: seconds for each page of keys.
        """
        async for entry in async_entries(self._run, partial(Call.atomic_page, prefix=prefix, timeout=timeout)):
            yield entry

    def sorted_map(self, key: bytes | str, *, ttl: float | timedelta | None = None) -> AsyncAtomicSortedMap:
        """Return the atomic items of *key* as a sorted map, with *ttl* as their default. This sends no request."""
        return AsyncAtomicSortedMap(key, self._run, ttl)

    def scan(self, prefix: bytes | str = b"", *, timeout: float | timedelta | None = None) -> AsyncIterator[bytes]:
        """Yield the keys that `items` yields, and also those that hold a Redis collection."""
        return async_entries(self._run, partial(Call.atomic_keys, prefix=prefix, timeout=timeout))

    def scan_items(
        self, prefix: bytes | str = b"", *, timeout: float | timedelta | None = None
    ) -> AsyncIterator[tuple[bytes, bytes, AtomicValue]]:
        """Yield the atomic items of all keys that begin with *prefix*, as `Client.scan_items` yields ordinary ones."""
        return async_entries(self._run, partial(Call.item_page, prefix=prefix, atomic=True, timeout=timeout))

    def lock(
        self,
        name: bytes | str,
        ttl: float | timedelta,
        *,
        timeout: float | timedelta | None = None,
        renew: bool = False,
    ) -> "AsyncLock":
        """Return a `Lock`, to hold in a ``with`` block. This sends no request.

        Args:
            name: the atomic key that is the lock.
            ttl: seconds after which the lock is free again, unless it is extended.
            timeout: seconds to wait for the lock. 0: try once; ``math.inf``: no limit; None: the timeout of the client.
            renew: extend the lock in the background after each third of *ttl*, for as long as the block runs.
        """
        from dynafast.client.locks.aio import AsyncLock

        return AsyncLock(self._transport, name, ttl, timeout=timeout, renew=renew)
