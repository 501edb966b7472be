# Generated from aio.py by `make client`. Do not edit.
"""The blocking counterpart of the module `aio`."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import copy
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import UnionType
from typing import TYPE_CHECKING, Any, Self, Unpack, overload

from dynafast._ext.client.arguments import as_bytes, as_seconds, check_value
from dynafast._ext.client.core import Core
from dynafast._ext.clock import to_seconds
from dynafast.client.atomic.blocking import Atomic
from dynafast.client.calls import Call, Defaults, batches
from dynafast.client.calls.apply import HasState
from dynafast.client.calls.bulk import (
    WRITE_SIZE,
    Pairs,
    delete_batches,
    each_pair,
    key_batches,
    pair_batches,
    successes,
)
from dynafast.client.calls.scan import Segment
from dynafast.client.calls.tally import Tally
from dynafast.client.feed import Change, ChangePage
from dynafast.client.maps.blocking import SortedMap
from dynafast.client.maps.options import ChangeOptions, Quorums, check_names
from dynafast.client.paging import Runs, entries
from dynafast.client.results import GetResult, PutResult, Resolver, Restored, Version
from dynafast.client.secure import Token, from_environment
from dynafast.client.sockets import Lifecycle, Sockets
from dynafast.client.transports import new_transport, run_tuned
from dynafast.client.typed.blocking import OverwritingView, TypedView
from dynafast.client.typed.codecs import Codec, as_codec
from dynafast.client.typed.values import Coder
from dynafast.errors import DynafastError

if TYPE_CHECKING:
    from dynafast.client.counters.blocking import Counter


class Client(Lifecycle):
    """A client of a cluster. `Client` blocks; `AsyncClient` has the same methods for trio and asyncio.

    Any number of threads may use a `Client` at the same time, and a process that uses it may fork. It connects when it
    is first used. Close it after use, or use it in a ``with`` statement.

    Any number of tasks may use an `AsyncClient` at the same time. It belongs to the event loop in which ``async with``
    enters it. Once that block has ended, it can be entered again, in any event loop. A call can be cancelled at any
    time. A cancelled write may have taken effect.

    Keys, item names, prefixes and values are bytes or text, which is encoded as UTF-8. They always come back as bytes;
    `typed` gives you text keys and decoded values. Every *ttl* and *timeout* is a number of seconds or a `timedelta`.

    A client can be pickled, and so can its views, maps, counters, locks and ``atomic``. Their copies use a new client
    with the same arguments, which all that are pickled together share.

    Args:
        addresses: the address of a node, "HOST:PORT" or "[IPV6]:PORT", or several, in a sequence or with commas. The
            client learns those of the other nodes from the cluster. A cluster with TLS needs "tls://HOST:PORT". None:
            those in the variable ``DYNAFAST_AT``, or else 127.0.0.1:7411. ``DYNAFAST_CA`` and ``DYNAFAST_TOKEN`` are
            then the defaults of *ca* and *token*.
        timeout: seconds in which a call answers or raises, retries included; more than 0, at most 60. Of very many
            calls at once, some wait in a queue. Their time begins when they leave it (docs/guide/client.md).
        resolver: makes one value of several, which it gets as a list, the oldest first: `dynafast.lww` or a function of
            yours. None: values that differ raise `ConflictError`.
        ca: for ``tls://`` addresses: the file ``authority.crt`` of the cluster's CA.
        token: for ``tls://`` addresses: what gives the client its rights; ``dynafast certs token`` makes one. If tokens
            are replaced before they expire: a function that returns the present one, and takes no time.
        zone: the zone in which this program runs. Requests go to the key's replica in that zone, if there is one.
            If the addresses lead to several regions, the client takes that of its zone.
        r, w, pr, pw, dw, sloppy, degrade: defaults for every call on ordinary keys and items that takes such an option,
            and is given None. `get` and `put` explain them. Atomic keys, the change feed and backups ignore them.

    Attributes:
        atomic: the atomic keys, with compare-and-set, increments and locks.

    Raises:
        ConfigError: an argument is bad.

    The methods raise these errors:

    - `WriteUncertainError`: a write or a change of the members may have taken effect, or may still do so.
    - `RequestTimeoutError`: a read was not answered in time.
    - `NotReachedError`, `UnavailableError`, `OverloadedError`, `RefusedError`, `TooLargeError`, `BadContextError` and
      `BadRequestError`: nothing was written or changed.
    - `BulkError`: a call on many keys has failed for some of them. It has one of the errors above for each.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        timeout: float | timedelta = 5.0,
        resolver: Resolver | None = None,
        ca: str | Path | None = None,
        token: Token = None,
        zone: str | None = None,
        r: int | None = None,
        w: int | None = None,
        pr: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> None:
        self._defaults = Defaults().replaced(r=r, w=w, pr=pr, pw=pw, dw=dw, sloppy=sloppy, degrade=degrade)
        if addresses is None:
            addresses, ca, token = from_environment(ca, token)
        self._resolver = resolver
        self._ca = ca
        self._use(new_transport(Sockets, addresses, as_seconds(timeout), resolver, ca=ca, token=token, zone=zone))

    def _use(self, transport: Sockets) -> None:
        self._sockets = transport
        self._run: Runs = transport.run
        if self._defaults != Defaults():
            self._run = self._tuned(self._defaults, self._resolver)._run
        self.atomic = Atomic(transport)

    @property
    def _core(self) -> Core:
        return self._sockets._core

    def __copy__(self) -> Self:
        """Return a new client with the same arguments."""
        twin = self._tuned(self._defaults, self._resolver)
        twin._use(copy(self._sockets))
        return twin

    # ---- keys

    def get(
        self,
        key: bytes | str,
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> GetResult:
        """Read a key. The result is false if the key has no value.

        Args:
            key: 1 to 4096 bytes.
            r: replicas that must respond; None: the client's default, or else the cluster's R.
            pr: how many of them must be primaries, the nodes that serve the key; None: any number.
            timeout: seconds for this call; None: the timeout of the client.
            sloppy: whether a fallback may answer in place of a primary that cannot be reached; None: yes.
            degrade: if no node can meet the quorums, read from the replicas that are reachable; None: no. The result is
                then marked as ``degraded``, and may be stale.
        """
        return self._run(lambda call: call.get(key, r=r, pr=pr, timeout=timeout, sloppy=sloppy, degrade=degrade))

    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        *,
        context: bytes | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
    ) -> PutResult:
        """Write a value.

        With the context of a read, the value replaces what that read found, and nothing else. With *overwrite* it
        replaces whatever is there. With neither it replaces nothing, and the key keeps its other values too.

        Args:
            key: 1 to 4096 bytes.
            value: at most 8 MiB.
            context: the context of a `GetResult` or `PutResult` of the same key.
            w: replicas that must store the value; None: the client's default, or else the cluster's W.
            pw: how many of them must be primaries, the nodes that serve the key; None: any number.
            dw: how many must have synced the value to disk; None: the nodes' durability setting decides.
            timeout: seconds for this call; None: the timeout of the client.
            sloppy: whether a fallback may store the value for a primary that cannot be reached; None: yes.
            degrade: if no node can meet the quorums, write to the replicas that are reachable; None: no. The result is
                then marked as ``degraded``, and the value may be on one disk until other nodes return.
            overwrite: replace all values of the key, unseen. Of overwrites at the same time, the last one wins.
            ttl: seconds after which the value expires. None: never.
        """
        return self._run(
            lambda call: call.put(
                key,
                value,
                context,
                w=w,
                pw=pw,
                dw=dw,
                timeout=timeout,
                sloppy=sloppy,
                degrade=degrade,
                overwrite=overwrite,
                ttl=ttl,
            ),
            size=check_value(value),
        )

    def delete(
        self,
        key: bytes | str,
        *,
        context: bytes | None = None,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> PutResult | None:
        """Delete a key. With the context of a read, delete what that read found; without one, what is there now.

        Return None if no value was found. The options are those of `put`. Without a context the key is read
        first, and *r* and *pr* are the options of that read, as for `get`. The delete then acts as an overwrite: it
        also takes what was written in between, or earlier on the other side of a split. It is therefore written
        even if it returns None.
        """
        options = ChangeOptions(r=r, pr=pr, w=w, pw=pw, dw=dw, timeout=timeout, sloppy=sloppy, degrade=degrade)
        return self._run(lambda call: call.delete(key, context=context, **options), size=WRITE_SIZE)

    def update(
        self,
        key: bytes | str,
        function: Callable[[bytes | None], bytes | str],
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
    ) -> PutResult:
        """Read a key, call *function* with its value, and write what the function returns in place of what was read.

        The function gets None if the key has no value. If somebody else changes the key meanwhile, the update begins
        again, and the function is called with the new value. So no update is lost, and each takes effect once. Once the
        outcome of a write is unknown, the function is not called again. The options are those of `get` and `put`.

        The new value expires when the old one would have, unless you pass *ttl*. With *keep_ttl*, *ttl*
        applies only to a key without a value. To make a value permanent, call `touch` with None.

        Raises:
            ConflictError: the key has values that differ, and the client no resolver. That can happen when nodes have
                lost sight of each other. No resolver can merge counts: use `counter` for those.
        """
        options = ChangeOptions(r=r, pr=pr, w=w, pw=pw, dw=dw, timeout=timeout, sloppy=sloppy, degrade=degrade)
        return self._run(
            lambda call: call.update(key, function, ttl=ttl, keep_ttl=keep_ttl, **options), size=WRITE_SIZE
        )

    def touch(
        self,
        key: bytes | str,
        ttl: float | timedelta | None,
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> PutResult | None:
        """Let the value of a key expire *ttl* seconds from now; None: never. Return None if the key has no value.

        Only the expiry changes, so a touch never undoes a write or a delete, even beyond a split. Siblings stay
        siblings, and each gets the new expiry. The options and errors are those of `update`.
        """
        return self._run(
            lambda call: call.touch(
                key, ttl, r=r, pr=pr, w=w, pw=pw, dw=dw, timeout=timeout, sloppy=sloppy, degrade=degrade
            ),
            size=WRITE_SIZE,
        )

    def get_many(
        self,
        keys: Iterable[bytes | str],
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> Iterator[tuple[bytes, GetResult]]:
        """Read many keys, of an iterable of any length, and yield each with its result.

        The requests are pipelined, which is faster than a `get` for each key. The options are those of `get`.

        Raises:
            BulkError: some keys could not be read. All others have been yielded.
        """
        with Tally(key_batches(keys), writes=False) as tally:
            for batch, _ in tally:
                begin = partial(Call.get_many, keys=batch, r=r, pr=pr, timeout=timeout, sloppy=sloppy, degrade=degrade)
                yield from successes(self._run(begin), tally.failed)

    def put_many(
        self,
        items: Pairs[bytes | str],
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
    ) -> dict[bytes, DynafastError]:
        """Write a mapping, or any number of (key, value) pairs.

        The requests are pipelined, which is faster than a `put` for each key. The options are those of `put`; without
        *overwrite* the keys keep their other values too. If this returns, all are written, and the result is empty.

        Raises:
            BulkError: some keys have failed. The others are written.
        """
        options: dict[str, Any] = {"w": w, "pw": pw, "dw": dw, "timeout": timeout, "sloppy": sloppy}
        options |= {"degrade": degrade, "overwrite": overwrite, "ttl": ttl}
        with Tally(pair_batches(items), writes=True) as tally:
            for batch, size in tally:
                self._run(partial(Call.put_many, items=batch, failed=tally.failed, **options), size=size)
        return {}

    def delete_many(
        self,
        keys: Iterable[bytes | str],
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> dict[bytes, DynafastError]:
        """Delete many keys, of an iterable of any length. If this returns, all are deleted, and the result is empty.

        A key that has no value is no failure. The options are those of `delete`.

        Raises:
            BulkError: some keys have failed. The others are deleted.
        """
        options = ChangeOptions(r=r, pr=pr, w=w, pw=pw, dw=dw, timeout=timeout, sloppy=sloppy, degrade=degrade)
        with Tally(delete_batches(keys), writes=True) as tally:
            for batch, size in tally:
                self._run(partial(Call.delete_many, keys=batch, failed=tally.failed, **options), size=size)
        return {}

    def restore_many(
        self, items: Pairs[Sequence[Version]], *, origin: bytes | None = None, replace: bool = False
    ) -> Iterator[tuple[bytes, Restored]]:
        """Write many keys with the versions that they had in an export or in another cluster.

        The versions become new writes. Their values expire when they would have expired there. Yield each key with what
        became of it: ``"written"``, ``"left"`` or ``"deleted"``. A key is left alone if its versions have expired, or
        if the cluster has it or still has its tombstone. A deleted key comes back once that has been collected.
        Like `apply_states`, this needs a majority of each key's replicas.

        Args:
            items: keys with their versions, the oldest first.
            origin: the id of the cluster that the versions come from. If it is this cluster, nothing is written: a key
                that is missing here was deleted since, and is yielded with ``"deleted"``.
            replace: write all of them, in place of what the cluster has.

        Raises:
            BulkError: some keys have failed, as those of DynamoDB tables do. All others have been yielded.
        """
        pairs = ((as_bytes(key, "a key"), versions) for key, versions in each_pair(items))
        with Tally(batches(pairs, lambda item: [version.value for version in item[1]]), writes=True) as tally:
            for batch, size in tally:
                begin = partial(Call.restore_many, items=batch, origin=origin, replace=replace)
                yield from successes(self._run(begin, size=max(size, WRITE_SIZE)), tally.failed)

    def apply_states(self, states: Iterable[HasState], *, timeout: float | timedelta | None = None) -> None:
        """Give keys the states that they have in a backup or in another cluster: each a `State` or a `Change`.

        A state replaces all versions of its key, as a new write that a majority of the replicas syncs. One without
        versions, or whose versions have all expired, deletes the key. An atomic key gets the state's version and fence,
        unless its own are higher. If a key comes twice, the later state counts. After an error, call it again.

        Args:
            states: any number of states; they are sent in batches.
            timeout: seconds without progress after which `WriteUncertainError` is raised; None: 30.
        """
        for batch, size in batches(states, lambda state: [version.value for version in state.versions]):
            self._run(partial(Call.apply_states, states=batch, timeout=timeout), size=max(size, WRITE_SIZE))

    def scan(
        self, prefix: bytes | str = b"", *, r: int | None = None, timeout: float | timedelta | None = None
    ) -> Iterator[bytes]:
        """Yield all keys that begin with *prefix*, unsorted.

        A key that is there from beginning to end comes exactly once, also while nodes come and go. A key that is
        written or deleted meanwhile may come or not. The keys are read page by page, and the cluster lists them in the
        background: its other requests go first.

        Args:
            prefix: the beginning of the keys; empty: all keys.
            r: replicas that must respond for each key; None: the client's default, or else the cluster's R.
            timeout: seconds for each page; None: the timeout of the client.
        """
        segments, r = [Segment()], self._defaults.r if r is None else r
        while segments:
            step = partial(Call.segment_keys, prefix=prefix, segments=segments, r=r, timeout=timeout)
            keys, segments, _ = self._run(step)
            yield from keys

    def items(
        self, prefix: bytes | str = b"", *, r: int | None = None, timeout: float | timedelta | None = None
    ) -> Iterator[tuple[bytes, GetResult]]:
        """Yield all keys that begin with *prefix*, as `scan` does, each with what a `get` of it would return."""
        for page, _ in self.pages(prefix, r=r, timeout=timeout):
            yield from page

    def pages(
        self,
        prefix: bytes | str = b"",
        *,
        cursor: bytes | None = None,
        values: bool = True,
        atomic: bool = False,
        items: bool | None = None,
        r: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> Iterator[tuple[list[tuple[bytes, GetResult]], bytes | None]]:
        """Yield what `items` yields page by page, each page with the next cursor, which is None on the last page.

        With a *cursor* of an earlier scan with the same prefix, resume from there. Any node takes it, at any later
        time, also when nodes have come or gone. With *atomic*, atomic keys come too, by names that `restore_many`
        takes. So do the *items* of sorted maps; None: if atomic keys do. Without *values*, the results are empty.
        """
        r = self._defaults.r if r is None else r
        read = partial(Call.items, prefix=prefix, values=values, atomic=atomic, with_items=items, r=r, timeout=timeout)
        while True:
            page, cursor = self._run(partial(read, cursor=cursor))
            yield page, cursor
            if cursor is None:
                return

    def changes(
        self,
        prefix: bytes | str = b"",
        *,
        cursor: bytes | None = None,
        existing: bool = False,
        follow: bool = True,
        timeout: float | timedelta | None = None,
    ) -> Iterator[Change]:
        """Yield the latest state of every key with *prefix* that is written after *cursor*, at least once.

        That covers ordinary and atomic keys, their items, and all Redis databases. Intermediate states may be skipped,
        but an older state never follows a newer one. All nodes must run with ``--feed`` (docs/guide/changes.md).

        A cursor expires with the feed's retention. So a consumer that saves its place should use `change_pages`, which
        yields new cursors while nothing changes.

        Args:
            prefix: the beginning of the keys; empty: all keys that the token allows.
            cursor: that of a `Change` or a `ChangePage`, or one from `change_cursor`; None: begin with the iteration.
            existing: without a *cursor*, yield all existing keys first.
            follow: wait for more changes; if false, end once every write is delivered that was acknowledged before.
            timeout: seconds without progress after which `UnavailableError` is raised; None: 30. Without *follow*,
                only progress towards the end counts.

        Raises:
            FeedGapError: changes may be missing. Begin again without a cursor, with *existing*.
            BadCursorError: the cursor is corrupt, or belongs to another cluster.
            RefusedError: with the code ``no-feed``, a member keeps no log.
        """
        for page in self.change_pages(prefix, cursor=cursor, existing=existing, follow=follow, timeout=timeout):
            yield from page.changes

    def change_pages(
        self,
        prefix: bytes | str = b"",
        *,
        cursor: bytes | None = None,
        existing: bool = False,
        follow: bool = True,
        timeout: float | timedelta | None = None,
    ) -> Iterator[ChangePage]:
        """Yield what `changes` yields page by page, each with a cursor, and with whether the feed has caught up.

        While nothing changes, an empty page comes every second. Save its cursor too: an old one ages into a gap.
        """
        from dynafast.client.feed.consumer import Consumer

        consumer = Consumer(prefix, cursor, existing=existing, follow=follow, timeout=timeout)
        while True:
            page = self._run(consumer.page)
            yield page
            if page.caught_up and not follow:
                return

    def state_pages(
        self, prefix: bytes | str = b"", *, cursor: bytes | None = None, timeout: float | timedelta | None = None
    ) -> Iterator[ChangePage]:
        """Yield the whole state of every existing key with *prefix*, as `change_pages` does, and end.

        This needs no ``--feed``. A page's cursor resumes this method only, and later writes may or may not be seen.
        """
        from dynafast.client.feed.consumer import Consumer

        consumer = Consumer(prefix, cursor, existing=True, timeout=timeout, logs=False)
        while True:
            page = self._run(consumer.page)
            yield page
            if page.caught_up:
                return

    def change_cursor(self) -> bytes:
        """Return a cursor from which `changes` yields what is written from now on, under any prefix."""
        from dynafast.client.feed.consumer import Consumer

        return (self._run(Consumer(b"", None, existing=False, timeout=self._core.timeout_s).page)).cursor

    def sorted_map(
        self, key: bytes | str, *, ttl: float | timedelta | None = None, overwrite: bool = False
    ) -> SortedMap:
        """Return the ordinary items of *key* as a sorted map. This sends no request.

        The items of a key are separate from its own value: `get`, `put`, `delete` and `scan` do not touch them.
        *ttl* is the default for each write through this map, and for its `renew`. *overwrite* is the default for each
        put and delete that has no context: with it, the last change of an item wins, even if that is a delete.
        """
        return SortedMap(key, self._run, ttl, overwrite=overwrite)

    def counter(self, key: bytes | str, *, window: float | timedelta | None = None) -> "Counter":
        """Return the counter of *key*, which takes increments wherever a put is possible. This sends no request.

        It is stored in the key's ordinary items. With a *window* in seconds, the count starts again at each multiple of
        that in the cluster's time, and old windows expire. Each length of window is a counter of its own.
        """
        from dynafast.client.counters import arguments
        from dynafast.client.counters.blocking import Counter

        return Counter(arguments.checked_series(key, window), self._run)

    def scan_items(
        self, prefix: bytes | str = b"", *, r: int | None = None, timeout: float | timedelta | None = None
    ) -> Iterator[tuple[bytes, bytes, GetResult]]:
        """Yield the ordinary items of all keys that begin with *prefix*: key, name, and what a `get` would return.

        The keys are unsorted, and the items of each come together, in order. The options are those of `scan`.
        """
        r = self._defaults.r if r is None else r
        return entries(self._run, partial(Call.item_page, prefix=prefix, atomic=False, r=r, timeout=timeout))

    @overload
    def typed[T](
        self,
        prefix: bytes | str,
        codec: type[T] | Codec[T],
        *,
        resolver: Callable[[list[T]], T] | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
        strict: bool = False,
        **defaults: Unpack[Quorums],
    ) -> TypedView[T]: ...
    @overload
    def typed[T](  # for overloaded resolvers such as `max`, from which type checkers would infer `object`
        self,
        prefix: bytes | str,
        codec: type[T] | Codec[T],
        *,
        resolver: Callable[[Iterable[Any]], Any],
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
        strict: bool = False,
        **defaults: Unpack[Quorums],
    ) -> TypedView[T]: ...
    @overload
    def typed(
        self,
        prefix: bytes | str = "",
        codec: UnionType | None = None,
        *,
        resolver: Callable[[list[Any]], Any] | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
        strict: bool = False,
        **defaults: Unpack[Quorums],
    ) -> TypedView[Any]: ...
    def typed(
        self,
        prefix: bytes | str = "",
        codec: type[Any] | UnionType | Codec[Any] | None = None,
        *,
        resolver: Callable[[list[Any]], Any] | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
        strict: bool = False,
        **defaults: Unpack[Quorums],
    ) -> TypedView[Any]:
        """Return a view of the keys that begin with *prefix*, with text keys and decoded values. This sends no request.

        Args:
            prefix: the view adds it to each key, and strips it from the keys that it returns.
            codec: the type of the values, which are stored as JSON: a dataclass, a pydantic model, a msgspec struct,
                or a type such as ``list[Cat | Dog]``. None: any JSON. For another format, pass two functions,
                ``(encode, decode)``. The first turns a value into bytes or text, and the second bytes into a value.
            resolver: merges decoded siblings, which it gets as a list, the oldest first. None: the client's resolver
                merges the stored bytes.
            overwrite: the default for the view's puts that have no context, and for its sorted maps.
            ttl: the default for each write through the view, its ``atomic`` and its sorted maps, updates included.
            strict: refuse a value if any part of it would come back as another class, such as text in ``Path | str``.
                By default, such a value is stored if it keeps its meaning, with one warning for each type.
            defaults: *r*, *w*, *pr*, *pw*, *dw*, *sloppy* and *degrade* for the view's calls, instead of the client's.
        """
        check_names("typed()", defaults, Quorums)
        coder = Coder(as_bytes(prefix, "a prefix"), as_codec(codec, strict=strict), resolver, self._resolver)
        view = OverwritingView if overwrite else TypedView
        return view(partial(self._tuned, self._defaults.replaced(**defaults)), coder, ttl)

    def _tuned(self, defaults: Defaults, resolver: Resolver | None) -> Self:
        """Return a client that shares this one's connections, but has other defaults and another resolver."""
        twin = object.__new__(type(self))
        vars(twin).update(vars(self), _defaults=defaults)
        twin._run = partial(run_tuned, self._sockets.run, resolver, defaults)
        return twin

    def status(self, *, at: str | None = None, config: bool = False) -> dict[str, Any]:
        """Return the state of the cluster and its members, as one node sees it (docs/reference/protocol.md, section 5).

        Args:
            at: the address of the node to ask; None: any node.
            config: return the settings of that node too, under "config".
        """
        return self._run(lambda call: call.status(at=at, config=config))

    def cluster_time(self) -> float | None:
        """Return the cluster's time, by which values expire, in seconds of Unix time; None until a node has responded.

        This sends no request: the client advances the last time that it heard with a monotonic clock.
        """
        return to_seconds(self._core.time) or None

    def ring(self, key: bytes | str | None = None, *, at: str | None = None) -> dict[str, Any]:
        """Return the position, the partition and the preference list of *key*; without a key, the whole ring.

        *at* is the address of the node to ask; None: any node. The ring is described in docs/reference/protocol.md,
        section 11.
        """
        return self._run(lambda call: call.ring(key, at=at))

    # ---- tenants

    def usage(
        self, prefix: bytes | str = b"", *, depth: int = 1, separators: str = ":/", limit: int = 10, whole: bool = False
    ) -> dict[str, Any]:
        """Return the keys and bytes under a prefix, as ``dynafast usage --json`` does.

        Args:
            prefix: only keys that begin with this count.
            depth: how many parts after *prefix* make a group under "prefixes".
            separators: each of these ASCII characters ends a part.
            limit: the length of each list in the result.
            whole: read all partitions. By default, the totals are estimated from a sample.
        """
        from dynafast.client.usage import Survey  # here: few programs need it

        survey = Survey(prefix, separators=separators, depth=depth, limit=limit, whole=whole)
        while not survey.is_done:
            self._run(survey.read_next)
        return survey.report()

    def set_limit(
        self,
        prefix: bytes | str,
        *,
        reads: int | None = None,
        writes: int | None = None,
        bytes_per_second: int | None = None,
        stored: int | None = None,
        read_only: bool = False,
        duration: float | timedelta | None = None,
    ) -> None:
        """Limit a prefix on all members, in place of any limit that it has. This needs an admin token.

        A request beyond a rate raises `ThrottledError`, and any other refused write raises `LimitError`.

        Args:
            prefix: such as ``"t/13/"``; or ``"t/*/"``, which gives each tenant below ``t/`` a limit of its own.
            reads: reads in a second. A scan or a range counts each record.
            writes: writes in a second. Deletes and changes of an expiry do not count.
            bytes_per_second: bytes that are written and read.
            stored: writes are refused once a background count has found more bytes than this.
            read_only: refuse all writes but deletes and changes of an expiry.
            duration: seconds after which the limit is lifted; None: never.

        Raises:
            IncompleteChangeError: some members have not confirmed the limit. It is in force on the others.
        """
        self._run(
            lambda call: call.set_limit(
                prefix,
                reads=reads,
                writes=writes,
                bytes_per_second=bytes_per_second,
                stored=stored,
                read_only=read_only,
                duration=duration,
            )
        )

    def clear_limit(self, prefix: bytes | str) -> bool:
        """Remove the limit of a prefix, and return whether it had one. Raises as `set_limit` does."""
        return self._run(lambda call: call.clear_limit(prefix))

    def limits(self) -> dict[str, Any]:
        """Return the limits in force with their present use, as ``dynafast limit list --json`` does.

        The result has a row for each under "limits", and under "unreached" the members whose use is missing.
        """
        return self._run(lambda call: call.limits())

    # ---- the members

    def upgrade(self) -> bool:
        """Check that all members are up, and run this release. This is the last step of a rolling upgrade.

        It changes nothing, and so returns False. Raises `RefusedError` if a member is down or runs an earlier release.
        """
        return self._run(lambda call: call.upgrade())

    def leave(self, name: str) -> dict[str, Any]:
        """Tell the member *name* to hand over its data and leave the cluster. Its process ends when that is done.

        Like `remove` and `weight`, this method returns when the cluster has accepted the change, and raises
        `RefusedError` with the reason if it does not. The nodes then do the work in the background; `check` tells when
        it is done. *name* can also be the id of the member.

        If no node has the name, these methods and `plan` take it for a host, and apply to each of its nodes. A change
        lists them under "nodes". If it fails after the first of them, it raises `WriteUncertainError`: repeat the call.
        A node that has left or was removed keeps its name, until a new node or a service with workers takes it over.
        """
        return self._run(lambda call: call.leave(name))

    def cancel_leave(self, name: str) -> dict[str, Any]:
        """Take back the `leave` of the member *name*, which then gets its share of the data again.

        Nothing happens if the member is not leaving. Raises `RefusedError` if it has handed over everything already.
        """
        return self._run(lambda call: call.cancel_leave(name))

    def remove(self, name: str, *, accept_loss: bool = False) -> dict[str, Any]:
        """Remove the dead member *name* from the cluster permanently. Other nodes take over what it served.

        With *accept_loss*, remove it even if no copy of some partitions is left. The result lists them under "lost".

        The last voters of a primary region are refused even then. ``dynafast remove --failover`` removes them, and
        repairs the indexes of DynamoDB tables.
        """
        return self._run(lambda call: call.remove(name, accept_loss=accept_loss))

    def weight(self, name: str, weight: int) -> dict[str, Any]:
        """Set the weight of the member *name*, 1 to 10000: its share of the data, relative to the other members."""
        return self._run(lambda call: call.weight(name, weight))

    def add_region(self, name: str, *, first: str | None = None, dry_run: bool = False) -> dict[str, Any]:
        """Give the cluster the region *name*, while it serves. This cannot be undone.

        It returns when the cluster has accepted the change, and may be repeated. Nodes of the region may join once the
        result has 0 under "vacant", usually after 20 seconds. That needs all members, and "down" lists those that are
        missing. The result also has "regions", "primary", and whether the region is "new".

        Args:
            name: the zones of the new region's nodes begin with it.
            first: if the cluster has no regions yet, the name for its present nodes, which become the primary region.
            dry_run: only check that the region could be added, or report on one that was.
        """
        return self._run(lambda call: call.add_region(name, first=first, dry_run=dry_run))

    def plan(
        self,
        change: str,
        *,
        name: str | None = None,
        weight: int | None = None,
        zone: str | None = None,
        at: str | None = None,
    ) -> dict[str, Any]:
        """Return which data a change of the members would move between which nodes. Nothing is changed.

        Args:
            change: "join", "leave", "remove", "weight" or "upgrade".
            name: the member concerned; not for "join" and "upgrade".
            weight: the weight of the new node for "join", the new weight of the member for "weight".
            zone: the zone of the new node for "join"; None: that of some member.
            at: the address of the node to ask; None: any node.
        """
        return self._run(lambda call: call.plan(change, name=name, weight=weight, zone=zone, at=at))

    def check(self, *, at: str | None = None, timeout: float | timedelta | None = None) -> dict[str, Any]:
        """Compare the replicas of every partition.

        All is well if the result has nothing under "divergent" (partitions whose replicas differ or are not complete)
        and "unreachable" (members that did not answer), and 0 under "hints" (writes that wait for their node).

        Args:
            at: the address of the node to ask; None: any node.
            timeout: seconds for this call; None: the timeout of the client, but at least 12.
        """
        return self._run(lambda call: call.check(at=at, timeout=timeout))

    def compact(self, *, at: str, start: bool = True) -> dict[str, Any]:
        """Start erasing deleted and expired data from one node's disk, and return the progress at once.

        The result has "state" (idle, waiting, running, done or failed), "done" and "total" in bytes, and "error".

        Args:
            at: the address of the node.
            start: if false, only return the progress of the last compaction.
        """
        return self._run(lambda call: call.compact(at=at, start=start))
