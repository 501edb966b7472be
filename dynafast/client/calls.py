"""The calls of a client, written once for both shells: what each one asks of the nodes, and in which order.

A call is a generator. It yields `Wait`, to go on when a ticket is settled or a time has come, and `Run`, to have a
function of the user called without any lock. It returns the result of the call. The shell goes through a call by
`advance`, and cancels it by `close`, at any point. `dynafast._ext.client.exchange` takes each request to its answer. A
call that is one request needs no generator, but is the `Exchange` itself.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from hashlib import blake2b
from io import BytesIO
from operator import length_hint
from typing import Any, Generic, TypeVar, final

from dynafast._ext.client.arguments import (
    check_key,
    check_name,
    check_value,
    check_weight,
    read_options,
    ttl_ms,
    write_options,
)
from dynafast._ext.client.caller import Caller
from dynafast._ext.client.exchange import Exchange, Steps, Wait
from dynafast._ext.client.messages import Done, Request, rows_of
from dynafast.address import parse_address
from dynafast.client.results import GetResult, PutResult, Receipt, Resolver, Restored, Version, lww
from dynafast.client.secure import SCHEME
from dynafast.errors import (
    BadRequestError,
    DynafastError,
    OverloadedError,
    PeerProtocolError,
    RefusedError,
)
from dynafast.limits import TTL_MAX_MS
from dynafast.protocol import ATOMIC_PREFIX, COLLECTION_PREFIX, RESERVED_PREFIX, Op, is_uint

CONFLICT_PAUSE_S = 0.01  # the longest pause before an update begins again
BATCH_COUNT = 128  # keys of `Call.get_many` and its kin
RESERVED_KEYS_MAX = 1000  # that `Call.upgrade` lists
TYPE_TRIES_MAX = 8  # reads of an atomic key whose type keeps changing
TOGETHER_COUNT = 16  # atomic keys of a page that are read first; how many follow depends on their size
TOGETHER_SIZE = 4 * 1024 * 1024  # bytes of values that are read or written at the same time, about
FAILURES_MAX = 10_000  # outcomes that `put_many` and `delete_many` remember
CHECK_S = 12.0  # a node takes up to 10 s to compare all replicas
CHANGES = ("join", "leave", "remove", "weight")  # the changes that `Call.plan` knows


_A = TypeVar("_A")
_T = TypeVar("_T")
_Read = TypeVar("_Read", Done, GetResult)


@final
class Run(Generic[_T]):
    """A function of the user, to be called before the call goes on. `asked` yields it."""

    __slots__ = ("_argument", "_error", "_function", "_result")

    _result: _T

    def __init__(self, function: Callable[[_A], _T], argument: _A) -> None:
        self._function: Callable[[Any], _T] = function
        self._argument = argument
        self._error: BaseException | None = None

    def call(self) -> None:
        """Call the function, and keep what it returns or raises for the call that has yielded this."""
        try:
            self._result = self._function(self._argument)
        except BaseException as error:  # noqa: BLE001 - whatever the user's function raises belongs to the call
            self._error = error

    @property
    def result(self) -> _T:
        """What the function has returned. Raises what it has raised."""
        if self._error is not None:
            raise self._error
        return self._result


Step = Wait | Run[Any]
CallSteps = Generator[Step, Any, _T] | Steps[_T]


def asked(function: Callable[[_A], _T], argument: _A) -> Generator[Step, Any, _T]:
    """Have the shell call a function of the user, and return its result."""
    run = Run(function, argument)
    yield run
    return run.result


class Call(Caller):
    """One call of a client. Each public method begins one kind of call, and returns its generator.

    `Caller` describes the arguments.
    """

    __slots__ = ()

    # ---- keys

    def get(
        self,
        key: bytes,
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
    ) -> CallSteps[GetResult]:
        """Read a key."""
        self._limit(timeout)
        options = read_options(r, pr, sloppy, newest=self._resolver is lww)
        return self._reading(GetResult, key, options)

    def put(
        self,
        key: bytes,
        value: bytes,
        *,
        context: bytes | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
        overwrite: bool = False,
        ttl: float | None = None,
    ) -> CallSteps[PutResult]:
        """Write a key. The write takes effect once, however often it must be sent."""
        check_value(value)
        options = write_options(w, pw, dw, sloppy, overwrite, ttl)
        self._limit(timeout)
        return self._writing(PutResult, key, value, context, options, None)

    def delete(
        self,
        key: bytes,
        *,
        context: bytes | None = None,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
    ) -> Generator[Step, Any, PutResult | None]:
        """Delete what *context* covers; without one, all values. Return None if there was nothing to delete.

        Without a context the delete is an overwrite, so it also takes what is written between its read and its write.
        """
        options = write_options(w, pw, dw, sloppy, overwrite=context is None)
        self._limit(timeout)
        if context is None:
            found = yield from self._reading(GetResult, key, read_options(r, pr, sloppy))
            if not found.found:
                return None
            context = found.context
        return (yield from self._writing(PutResult, key, None, context, options, None))

    def update(
        self,
        key: bytes,
        function: Callable[[bytes | None], bytes],
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
        ttl: float | None = None,
        keep_ttl: bool = False,
    ) -> Generator[Step, Any, PutResult]:
        """Read the key, let *function* make the new value, and write that if nobody else wrote meanwhile; else retry.

        After an unknown outcome *function* is not called again, so each update takes effect once at most.
        """
        if keep_ttl and ttl is not None:
            raise BadRequestError("keep_ttl keeps the old end of the value and ttl sets a new one: give one of them")
        options = write_options(w, pw, dw, sloppy)
        written = yield from self._replace(
            key, function, options, {"r": r, "pr": pr, "sloppy": sloppy}, timeout=timeout, ttl=ttl, keep_ttl=keep_ttl
        )
        assert written is not None
        return written

    def touch(
        self,
        key: bytes,
        ttl: float | None,
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | None = None,
        sloppy: bool | None = None,
    ) -> Generator[Step, Any, PutResult | None]:
        """Write the value of the key again with another end, as an update does. Return None if there is no value."""
        options = write_options(w, pw, dw, sloppy)
        reads = {"r": r, "pr": pr, "sloppy": sloppy}
        return (yield from self._replace(key, None, options, reads, timeout=timeout, ttl=ttl, keep_ttl=False))

    def _replace(
        self,
        key: bytes,
        function: Callable[[bytes | None], bytes] | None,
        options: dict[str, object],
        reads: dict[str, Any],
        *,
        timeout: float | None,
        ttl: float | None,
        keep_ttl: bool,
    ) -> Generator[Step, Any, PutResult | None]:
        """Replace the value of a key by what *function* makes of it; None: by itself, unless there is no value."""
        options["only"] = True
        if ttl is not None:
            options["ttl"] = ttl_ms(ttl)
        check_key(key)
        self._limit(timeout)
        turn = self._core.take_turn(key, self._owner)
        try:
            while not turn.settled and self.has_time(0.0) and not self._core.closed:
                yield Wait(self._deadline, turn)
            if not turn.settled and not self._core.closed:
                raise OverloadedError(
                    "earlier updates of the key by this client took all the time: nothing was written"
                )
            while True:
                found = yield from self.get(key, **reads)
                if function is None and not found.found:
                    return None
                value = yield from asked(_resolved, found)
                new = value if function is None else (yield from asked(function, value))
                if not isinstance(new, bytes):
                    raise TypeError(f"the function of an update must return bytes, not {type(new).__name__}")
                check_value(new)
                if keep_ttl:
                    options.pop("ttl", None)
                    if found.expires is not None:
                        end = max(version.end for version in found.versions)
                        options["ttl"] = max(1, (end - self._core.time) >> 16)
                try:
                    return (yield from self._writing(PutResult, key, new, found.context, options, None))
                except RefusedError as error:
                    pause_s = self.random(CONFLICT_PAUSE_S)
                    if error.code != "conflict" or not self.has_time(pause_s):
                        raise
                    yield Wait(self.after(pause_s), None)
        finally:
            self._core.end_turn(key, turn)

    def after(self, pause_s: float) -> float:
        """Return the time on the core's clock after a pause."""
        return self._core.clock() + pause_s

    def has_time(self, pause_s: float) -> bool:
        """Whether there is time left after a pause."""
        return self.after(pause_s) < self._deadline

    def random(self, most: float) -> float:
        """Return a random number up to *most*."""
        return self._core.random.uniform(0.0, most)

    # ---- atomic keys

    def change(
        self, key: bytes, action: str, argument: object, options: dict[str, object], *, timeout: float | None
    ) -> Generator[Step, Any, list[Any]]:
        """Ask for one change of an atomic key, which takes effect once; or read it, with the action ``get``.

        Return what the nodes answer: the result of the change, or the value; the version of the key; and when its value
        ends, as a hybrid time.
        """
        self._limit(timeout)
        return self._changed_to((yield from self._changing(key, action, argument, options)))

    def atomic_page(
        self, prefix: bytes, cursor: bytes | None, *, timeout: float | None
    ) -> Generator[Step, Any, tuple[list[tuple[bytes, list[Any]]], bytes | None]]:
        """Return the next atomic keys that begin with *prefix*, each as `change` reads it, and the cursor for the rest.

        The nodes list every key that may have a value, and then each key is read.
        """
        start = ATOMIC_PREFIX + prefix
        found, cursor, _ = yield from self.keys(start, cursor, r=None, timeout=timeout, atomic=True)
        keys = [key.removeprefix(ATOMIC_PREFIX) for key in found]
        states = yield from self._read_atomic(keys, timeout)
        return [(key, state) for key, state in zip(keys, states, strict=True) if state is not None], cursor

    def _read_atomic(
        self, keys: Sequence[bytes], timeout: float | None, *, collections: bool = False
    ) -> Generator[Step, Any, list[list[Any] | None]]:
        """Return what `change` would read of each atomic key. Raises the first error.

        None: the key holds a collection of Redis clients; or, if *collections* are asked for, a string.
        """
        found = yield from self._try_atomic(keys, timeout, collections=collections)
        for answer in found:
            if isinstance(answer, DynafastError) and not _is_wrong_type(answer):
                raise answer
        return [None if isinstance(answer, DynafastError) else answer for answer in found]

    def _try_atomic(
        self, keys: Sequence[bytes], timeout: float | None, *, collections: bool = False
    ) -> Generator[Step, Any, list[list[Any] | DynafastError]]:
        """Return what `change` would read of each atomic key, or the error of its read."""
        requests: list[tuple[Any, ...]] = [
            (key, "get", None, {"collection": True} if collections else {}) for key in keys
        ]
        found = yield from self._in_parts(
            self._changing, requests, lambda done: len(self._changed_to(done)[0] or b""), timeout, count=TOGETHER_COUNT
        )
        return [answer if isinstance(answer, DynafastError) else self._changed_to(answer) for answer in found]

    def _in_parts(
        self,
        begin: Callable[..., Exchange[_Read]],
        requests: Sequence[tuple[Any, ...]],
        size_of: Callable[[_Read], int],
        timeout: float | None,
        *,
        count: int = BATCH_COUNT,
    ) -> Generator[Step, Any, list[_Read | DynafastError]]:
        """Read values of unknown size: *count* at first, then about `TOGETHER_SIZE` bytes at a time.

        Each part has *timeout*. What failed while large values took the time is read again, with the next part.
        """
        found: dict[int, _Read | DynafastError] = {}
        waiting = list(range(len(requests)))
        while waiting:
            some, waiting = waiting[:count], waiting[count:]
            self._limit_anew(timeout)
            size, failed = 1, []
            answers = yield from self._together(begin, [requests[number] for number in some])
            for number, answer in zip(some, answers, strict=True):
                found[number] = answer
                if isinstance(answer, DynafastError):
                    failed.append(number)
                else:
                    size += size_of(answer)
            if size > TOGETHER_SIZE:
                waiting = failed + waiting
            count = max(1, min(BATCH_COUNT, len(some) * TOGETHER_SIZE // size))
        return [found[number] for number in range(len(requests))]

    def _limit_anew(self, timeout: float | None) -> None:
        """Let a part of this call have *timeout* seconds of its own; None: the timeout of the client."""
        self._limit(self._core.timeout_s if timeout is None else timeout)

    def _changing(self, key: bytes, action: str, argument: object, options: dict[str, object]) -> "Exchange[Done]":
        check_key(key)
        id = None if action == "get" else self._core.random.randbytes(16)
        request = Request(Op.CHANGE, (key, action, argument, id), options, timed=True)
        where = ATOMIC_PREFIX + key
        return Exchange(self._core, request, self._deadline, self._owner, key=where, effect=id is not None)

    def _changed_to(self, answer: Done) -> list[Any]:
        match answer.result:
            case [_, version, end, time] if is_uint(version) and is_uint(end) and is_uint(time):
                return list(answer.result)
        raise PeerProtocolError("an answer to CHANGE must be [result, version, end, time]")

    # ---- many keys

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
        _note_failures(failed, [key for key, _ in items], written)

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
        _note_failures(failed, keys, read)
        writes = [
            (PutResult, key, None, found.context, options, None)
            for key, found in zip(keys, read, strict=True)
            if isinstance(found, GetResult) and found.found
        ]
        self._limit_anew(timeout)
        deleted = yield from self._together(self._writing, writes)
        _note_failures(failed, [key for _, key, *_ in writes], deleted)

    def restore_many(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, list[tuple[bytes, Restored | DynafastError]]]:
        """Write several keys with the versions that they once had; see `Client.restore_many`."""
        if self._core.cluster is None or not self._core.time:
            try:
                yield from self._done(None, Request(Op.PING))  # no node has told the cluster and the time yet
            except DynafastError as error:
                return [(key, error) for key, _ in items]
        atomic = [item for item in items if item[0].startswith(ATOMIC_PREFIX)]
        others = [item for item in items if not item[0].startswith(ATOMIC_PREFIX)]
        restored = yield from self._restore(others, origin=origin, replace=replace)
        if atomic:
            restored |= yield from self._restore_atomic(atomic, origin=origin, replace=replace)
        return [(key, restored[key]) for key, _ in items]

    def _restore(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, dict[bytes, Restored | DynafastError]]:
        """Write several keys that are not atomic. If a key comes twice, the later one counts.

        The versions of a key that have not ended are written one after the other, those of different keys together.
        Only the first is refused if the cluster has the key. So the part that an interrupted import has written must be
        recognised: by its write ids, which are made of the old ones.
        """
        if origin == self._core.cluster and not replace:
            there = yield from self.get_many([key for key, _ in items])
            return {key: _compared(found) for key, found in there}
        now = self._core.time
        left = {
            key: [version for version in versions if not version.end or version.end - now >> 16 > 0]
            for key, versions in items
        }
        outcomes: dict[bytes, Restored | DynafastError] = {key: "written" if left[key] else "left" for key in left}
        begun: set[bytes] = set()
        several = {} if replace else {key: versions for key, versions in left.items() if len(versions) > 1}
        if several:
            found = yield from self._get_all(list(several), read_options(None, None, None), None)
            for key, answer in zip(several, found, strict=True):
                if isinstance(answer, DynafastError):
                    outcomes[key] = answer
                elif answer.context is not None:
                    ids = {version.write_id for version in answer.versions}
                    rest = [version for version in left[key] if _restored_id(version) not in ids]
                    if ids and len(rest) == len(left[key]) - len(ids):
                        left[key] = rest
                        begun.add(key)
                    if key not in begun or not rest:
                        outcomes[key] = "left"
        first: dict[str, object] = {"overwrite": True} if replace else {"only": True}
        while keys := [key for key, outcome in outcomes.items() if outcome == "written" and left[key]]:
            writes = []
            drawn = BytesIO(self._core.random.randbytes(16 * len(keys)))  # at once: each draw lets other threads run
            for key in keys:
                version = left[key].pop(0)
                options = {} if key in begun else first  # the others go beside the first
                if version.end:
                    options = {**options, "ttl": version.end - now >> 16}
                id = _restored_id(version) if key in several else drawn.read(16)
                writes.append((PutResult, key, version.value, None, options, id))
            begun.update(keys)
            self._limit_anew(None)
            for key, answer in zip(keys, (yield from self._together(self._writing, writes)), strict=True):
                if isinstance(answer, RefusedError) and answer.code == "conflict":
                    outcomes[key] = "left"  # the cluster has the key, or has deleted it
                elif isinstance(answer, DynafastError):
                    outcomes[key] = answer
        return outcomes

    def _restore_atomic(
        self, items: Sequence[tuple[bytes, Sequence[Version]]], *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, dict[bytes, Restored | DynafastError]]:
        """Write several atomic keys, each with its only version, as `_restore` writes others."""
        there = origin == self._core.cluster and not replace
        wanted = {
            key: versions[-1]
            for key, versions in items
            if versions and (not versions[-1].end or versions[-1].end - self._core.time >> 16 > 0)
        }
        outcomes: dict[bytes, Restored | DynafastError] = {key: "left" for key, _ in items}
        if not replace:
            keys = list(map(_atomic_name, wanted))
            new: dict[bytes, Version] = {}
            for key, state in zip(list(wanted), (yield from self._try_atomic(keys, None)), strict=True):
                if isinstance(state, DynafastError):
                    outcomes[key] = "left" if _is_wrong_type(state) else state
                elif there:
                    outcomes[key] = "deleted" if state[0] is None else "left"
                elif not state[1]:  # a key that has a version has a value, or was deleted
                    new[key] = wanted[key]
            wanted = new
        asked: list[tuple[Any, ...]] = []
        for stored, version in wanted.items():
            options: dict[str, object] = {} if replace else {"version": 0}
            if stored.startswith(ATOMIC_PREFIX + RESERVED_PREFIX):  # a cluster refuses this before its format switch
                kind = b"collection" if stored.startswith(COLLECTION_PREFIX) else b"string"
                load = [b"LOAD", kind, version.value, b"%d" % (version.end >> 16)]
                asked.append((_atomic_name(stored), "run", [load], options))
                continue
            if version.end:
                options["ttl"] = min(max(1, version.end - self._core.time >> 16), TTL_MAX_MS)
            asked.append((_atomic_name(stored), "set", version.value, options))
        self._limit_anew(None)
        for key, answer in zip(wanted, (yield from self._together(self._changing, asked)), strict=True):
            if not isinstance(answer, DynafastError):
                result = self._changed_to(answer)[0]
                refused = isinstance(result, list) and result != ["OK"]
                outcomes[key] = BadRequestError(str(result[0]).removeprefix("-ERR ")) if refused else "written"
            elif not isinstance(answer, RefusedError) or answer.code != "conflict":  # else somebody was faster
                outcomes[key] = answer
        return outcomes

    # ---- all keys

    def keys(
        self, prefix: bytes, cursor: bytes | None, *, r: int | None, timeout: float | None, atomic: bool = False
    ) -> Generator[Step, Any, tuple[list[bytes], bytes | None, int]]:
        """Return the next keys that begin with *prefix*, the cursor for the rest, and how many replicas have answered.

        With None for a cursor, these keys are the last. With *atomic*, atomic keys come too.
        """
        keys, cursor, replicas = yield from self._scan(prefix, cursor, r, timeout, atomic=atomic)
        if not set(map(type, keys)) <= {bytes}:
            raise PeerProtocolError("an answer to SCAN without values must list keys")
        return keys, cursor, replicas

    def items(
        self, prefix: bytes, cursor: bytes | None, *, r: int | None, timeout: float | None, atomic: bool = False
    ) -> Generator[Step, Any, tuple[list[tuple[bytes, GetResult]], bytes | None]]:
        """Return the next keys that begin with *prefix*, with their values, and a cursor, as `keys` does."""
        found, cursor, replicas = yield from self._scan(prefix, cursor, r, timeout, atomic=atomic, values=True)
        page = _items(found, replicas, self._resolver)
        return ((yield from self._with_atomic(page, timeout)) if atomic else page), cursor

    def _scan(
        self,
        prefix: bytes,
        cursor: bytes | None,
        r: int | None,
        timeout: float | None,
        *,
        atomic: bool,
        values: bool = False,
    ) -> Generator[Step, Any, tuple[list[Any], bytes | None, int]]:
        """Return what one SCAN lists, its cursor, and how many replicas have answered."""
        if not isinstance(prefix, bytes):
            raise TypeError(f"a prefix must be bytes, not {type(prefix).__name__}")
        options = {**read_options(r, None, None), "prefix": prefix, "values": values, "atomic": atomic}
        if cursor is not None:
            options["cursor"] = cursor
        self._limit(timeout)
        answer = yield from self._done(None, Request(Op.SCAN, (), options))
        found, cursor, replicas = answer.get("keys"), answer.get("cursor"), answer.get("replicas")
        if not isinstance(found, list) or not (cursor is None or isinstance(cursor, bytes)) or not is_uint(replicas):
            raise PeerProtocolError("an answer to SCAN must have keys, a cursor and the number of replicas")
        return found, cursor, replicas

    def _with_atomic(
        self, page: list[tuple[bytes, GetResult]], timeout: float | None
    ) -> Generator[Step, Any, list[tuple[bytes, GetResult]]]:
        """Read the atomic keys of a page, which a scan lists without their values.

        The key of a collection gets `COLLECTION_PREFIX`, so that it is restored as one.
        """
        unread = [key for key, _ in page if key.startswith(ATOMIC_PREFIX)]
        read: dict[bytes, tuple[bytes, list[Any]]] = {}
        for prefix in (ATOMIC_PREFIX, COLLECTION_PREFIX) * (TYPE_TRIES_MAX // 2):
            if not unread:
                break
            names = [key.removeprefix(ATOMIC_PREFIX) for key in unread]
            states = yield from self._read_atomic(names, timeout, collections=prefix == COLLECTION_PREFIX)
            for key, name, state in zip(unread, names, states, strict=True):
                if state is not None:
                    read[key] = prefix + name, state
            unread = [key for key in unread if key not in read]
        if unread:
            raise RefusedError(f"the type of {unread[0]!r} keeps changing: try again", code="conflict")
        found = []
        for key, result in page:
            if key not in read:
                found.append((key, result))
                continue
            shown, (value, version, end, _) = read[key]
            if value is not None:
                versions = [Version(0, 0, version, b"", value, end)]
                found.append((shown, GetResult(versions, None, result.receipt, self._resolver)))
        return found

    def ring(self, key: bytes | None, *, at: str | None) -> Generator[Step, Any, dict[str, Any]]:
        """Return the ring, or the place of *key* in it, as the node at the address *at* sees it; None: any node."""
        if key is not None:
            check_key(key)
        return (yield from self._done(at, Request(Op.RING, (key,))))

    def status(self, *, at: str | None, config: bool) -> Generator[Step, Any, dict[str, Any]]:
        """Return the status of the cluster as the node at the address *at* sees it; None: any node."""
        return (yield from self._done(at, Request(Op.STATUS, (), {"config": True} if config else {})))

    def upgrade(self) -> Generator[Step, Any, bool]:
        """Switch the cluster to the new data format; return False if it has switched already."""

        def step(name: str) -> Generator[Step, Any, object]:
            self._limit_anew(None)
            return (yield from self._done(None, Request(Op.UPGRADE, (name, True)))).get("stage")

        stage = yield from step("reserve")
        found, cursor, more = [], None, stage == "reserved"
        while more:
            self._limit_anew(None)
            keys, cursor, _ = yield from self.keys(RESERVED_PREFIX, cursor, r=None, timeout=None, atomic=True)
            found += keys
            more = cursor is not None and len(found) < RESERVED_KEYS_MAX
        if found:
            yield from step("release")
            message = f"keys begin with the prefix that the new format reserves, {RESERVED_PREFIX!r}"
            raise RefusedError(message, {"keys": found[:RESERVED_KEYS_MAX]}, code="conflict")
        yield from step("switch")
        return stage != "enabled"

    def leave(self, name: str) -> Generator[Step, Any, dict[str, Any]]:
        """Tell a member to hand over its data and leave the cluster."""
        return (yield from self._changed(Request(Op.LEAVE, (check_name(name),))))

    def remove(self, name: str, *, accept_loss: bool = False) -> Generator[Step, Any, dict[str, Any]]:
        """Remove a dead member from the cluster for ever."""
        if not isinstance(accept_loss, bool):
            raise TypeError(f"accept_loss must be a boolean, not {type(accept_loss).__name__}")
        return (yield from self._changed(Request(Op.REMOVE, (check_name(name), accept_loss))))

    def weight(self, name: str, weight: int) -> Generator[Step, Any, dict[str, Any]]:
        """Change the weight of a member."""
        return (yield from self._changed(Request(Op.WEIGHT, (check_name(name), check_weight(weight)))))

    def plan(
        self, change: str, *, name: str | None, weight: int | None, at: str | None
    ) -> Generator[Step, Any, dict[str, Any]]:
        """Return what a change of the members would move."""
        if change not in CHANGES:
            raise BadRequestError(f"a plan is for one of {', '.join(CHANGES)}, got {change!r}")
        wish: dict[str, object] = {"change": change}
        if change != "join":
            wish["name"] = check_name(name)
        if change in ("join", "weight"):
            wish["weight"] = check_weight(weight)
        return (yield from self._done(at, Request(Op.PLAN, (wish,))))

    def check(self, *, at: str | None, timeout: float | None) -> Generator[Step, Any, dict[str, Any]]:
        """Compare the replicas of every partition."""
        self._limit(max(self._core.timeout_s, CHECK_S) if timeout is None else timeout)
        return (yield from self._done(at, Request(Op.CHECK)))

    def compact(self, *, at: str, start: bool) -> Generator[Step, Any, dict[str, Any]]:
        """Start a compaction of the node at the address *at*, or only ask for its progress."""
        return (yield from self._done(at, Request(Op.COMPACT, (start,))))

    # ---- requests

    def _done(self, at: str | None, request: Request, *, effect: bool = False) -> Generator[Step, Any, dict[str, Any]]:
        only = None if at is None else str(parse_address(at.strip().removeprefix(SCHEME)))
        exchange: Exchange[Done] = Exchange(self._core, request, self._deadline, self._owner, effect=effect, only=only)
        answer = yield from exchange
        if not isinstance(answer.result, dict):
            raise PeerProtocolError("a request was not answered with a map")
        return answer.result

    def _changed(self, request: Request) -> Generator[Step, Any, dict[str, Any]]:
        """Ask for a change of the members.

        Asking again does no harm, but a later refusal does not tell whether an earlier try took effect.

        If possible, another node than the one concerned is asked. Other nodes notice when that one hangs. If it were
        asked itself, it might make the change much later, when it runs again.
        """
        self._core.spare(str(request.fields[0]))
        return (yield from self._done(None, request, effect=True))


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


def _restored_id(version: Version) -> bytes:
    """Return the write id with which an import writes one of several versions: always the same, but not the old one."""
    return blake2b(version.write_id or version.value, digest_size=16, person=b"import").digest()


def _note_failures(failed: dict[bytes, DynafastError], keys: Sequence[bytes], results: Sequence[object]) -> None:
    """Add to *failed* the errors among the results of *keys*. Raise the last one if there are too many."""
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, DynafastError):
            failed[key] = result
            if len(failed) >= FAILURES_MAX:
                raise result


def _compared(found: GetResult | DynafastError) -> Restored | DynafastError:
    """Say what an import does with a key in the cluster that its versions come from: nothing, whatever is there."""
    if isinstance(found, DynafastError):
        return found
    return "left" if found else "deleted"


def _resolved(found: GetResult) -> bytes | None:
    return found.value


def _items(found: list[Any], replicas: int, resolver: Resolver | None) -> list[tuple[bytes, GetResult]]:
    """Return the keys and values that an answer to SCAN lists."""
    receipt = Receipt(replicas, replicas, replicas, 0, 0, sloppy=False, forwarded=False)
    page = []
    for item in found:
        key, versions, context = item if isinstance(item, list) and len(item) == 3 else (None, [], None)
        if not isinstance(key, bytes) or not (context is None or isinstance(context, bytes)):
            raise PeerProtocolError("an answer to SCAN with values must list [key, versions, context]")
        page.append((key, GetResult(rows_of(versions), context, receipt, resolver)))
    return page


def _atomic_name(exported: bytes) -> bytes:
    """Return the name of an atomic key in an export."""
    return exported.removeprefix(COLLECTION_PREFIX if exported.startswith(COLLECTION_PREFIX) else ATOMIC_PREFIX)


def _is_wrong_type(error: DynafastError) -> bool:
    return isinstance(error, RefusedError) and error.code == "wrong-type"
