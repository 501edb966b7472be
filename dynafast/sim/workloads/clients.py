"""The simulated users. Each calls one verb of the shipped client library at a time, and reports it to a key's history.

Nothing here retries a request or chooses a node. The shipped library does that, so the simulator tests what people use.
"""

from collections.abc import Callable, Generator, Sequence
from functools import partial
from random import Random
from typing import Any

from dynafast._ext.client.exchange import Wait
from dynafast._ext.client.messages import Request
from dynafast._ext.keys import item_start, split_item
from dynafast.client.calls import Call, CallSteps, Step
from dynafast.client.calls.items import Items
from dynafast.client.calls.scan import Segment
from dynafast.client.results import GetResult, Page, PutResult, Receipt, Version
from dynafast.errors import DynafastError, RequestError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import ACTIVE, nothing
from dynafast.sim.checks import excuses, invariants, judge
from dynafast.sim.checks.atomic import OPERATIONS_MAX, AtomicHistory, Operation
from dynafast.sim.checks.clocks import offset_of
from dynafast.sim.checks.history import NOTHING, KeyHistory, Kind, Shown, ViolationError
from dynafast.sim.checks.writes import Write
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.traffic import single_puts
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.options import Habits
from dynafast.sim.workloads.collections import MEMBERS, members_of, transaction
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task, waits
from dynafast.sim.workloads.ranges import RangeRead

TOUR_NS = 500 * MS  # how often a tour moves on by one key
LULL_POLL_NS = 100 * MS
SCAN_TRIES = 20  # pages of one scan that may fail
RANGING = 0.25  # share of the visits to an item that read a range around it instead
PAUSING = 0.5  # share of the deletes and renewals of a range that pause between their read and their writes
# Faults seldom hit a page of writes. So in a run with one of these faults, half of the pages lose their connection.
BREAKING_FAULTS = frozenset({"reset", "kill"})
ABANDONED = 0.5  # share of the atomic strings whose last value has a TTL, so that GC must agree on its expiry
FAILED_PAUSE_NS = 200 * MS  # the longest pause after a verb that failed
BRIEF_S = (None, 1, 3, 8, 8)  # times to live in runs in which values end
EXPIRING = 4  # in other runs, every fourth write of a key has a time to live,
LONG_S = 30 * 24 * 3600  # which only a leap of the time ends, so that the ends of its copies can be compared
SESSION_S = (1, 3, 8, LONG_S, LONG_S, LONG_S)
LARGE_SIZES = (20_000, 20_000, 70_000)  # all count against the limits on memory, and the last travels in parts


class _ToldCall(Call):
    """A call that reports its reads and writes to the history of the key, those inside an update too."""

    def __init__(self, client: Client, history: KeyHistory, shown: Shown = NOTHING) -> None:
        super().__init__(client.core, client, _union)
        self.client, self.history, self.shown = client, history, shown
        self._has_written = self._is_touch = False
        self._began_ns = 0  # of the write in flight

    def delete_checked(self, **options: Any) -> Generator[Step, Any]:
        """Delete the key without a context, and check that this is written, whatever its read has found."""
        yield from self.delete(self.history.key, **options)
        if not self._has_written:
            raise ViolationError("delete-holds", "a delete has written nothing", self.history)

    def touch_checked(self, ttl: float, **options: Any) -> Generator[Step, Any]:
        """Touch the key, and check that this writes no version, which could undo a delete."""
        self._is_touch = True
        yield from self.touch(self.history.key, ttl, **options)

    def _reading(  # type: ignore[override]  # calls of one key take a generator for an `Exchange`
        self, kind: type[GetResult], key: bytes | str, options: dict[str, object]
    ) -> Generator[Step, Any, GetResult]:
        reading = self.history.begin_read()
        result = yield from super()._reading(kind, key, options)
        client, rows = self.client, [list(version) for version in result.versions]
        strict = self._is_strict(Op.GET, options, result.receipt, reading.started_ns)
        self.shown = judge.check_read(self.history, reading, rows, result.context, strict=strict, client=client.name)
        client.stale[self.history.key] = self.shown
        return result

    def _writing(  # type: ignore[override]
        self,
        kind: type[PutResult],
        key: bytes,
        value: bytes | None,
        context: bytes | None,
        options: dict[str, object],
        id: bytes | None,
    ) -> Generator[Step, Any, PutResult]:
        self.announce_write(value, options)
        try:
            result = yield from super()._writing(kind, key, value, context, options, id)
        except DynafastError as error:
            self.report_write(error, options)
            raise
        self.report_write(result, options)
        return result

    def announce_write(self, value: bytes | None, options: dict[str, object]) -> None:
        """Have the history told of a write or a touch as soon as the library draws its id."""
        self._has_written = True
        self._began_ns = self.client.now
        ttl_ns = int(options.get("ttl", 0)) * MS  # type: ignore[call-overload]
        if options.get("touch"):
            self.client.beginning[self.history.key] = partial(self.history.begin_touch, basis=self.shown, ttl_ns=ttl_ns)
            return
        if self._is_touch:
            raise ViolationError("touch-holds", "a touch is about to write a version", self.history)
        begin = partial(
            self.history.begin_write, value=value, basis=self.shown, ttl_ns=ttl_ns, region=self.client.region
        )
        self.client.beginning[self.history.key] = partial(begin, overwrite=bool(options.get("overwrite")))

    def report_write(self, outcome: PutResult | DynafastError, options: dict[str, object]) -> None:
        """Tell the history how that write or touch has ended."""
        if isinstance(outcome, DynafastError):
            self.client.end_write(self.history, outcome)
            return
        strict = self._is_strict(Op.PUT, options, outcome.receipt, self._began_ns)
        if options.get("touch"):
            self.history.acknowledge_touch(self.shown, strict=strict)
        else:
            self.client.acknowledge(self.history, outcome, options, strict=strict)

    def _is_strict(self, op: Op, options: dict[str, object], receipt: Receipt, began_ns: int) -> bool:
        """Check that a response has met the options of its request, and return whether it is strict."""
        if receipt.degraded and excuses.granted(excuses.for_degrading(options)):
            lowered = {"r": receipt.needed, "w": receipt.needed, "sloppy": options.get("sloppy", True)}
            invariants.check_options(self.client._sim, self.history, op, lowered, _listed(receipt), since_ns=began_ns)
            return False
        invariants.check_options(self.client._sim, self.history, op, options, _listed(receipt), since_ns=began_ns)
        return self.client.is_local(self.history) and excuses.is_strict(self.client._sim, op, _listed(receipt))


class _RangeCall(Call):
    """A call that renews or deletes a page of items, and reports each write to the history of its item.

    A history needs the versions that a context stands for. So this call changes only the items for which the client
    has been *shown* the same context. They fit into one request, and so have one write id.
    """

    def __init__(self, client: Client, shown: dict[bytes, tuple[KeyHistory, Shown]]) -> None:
        super().__init__(client.core, client, _union)
        self._client = client
        self._shown = shown

    def _contexts_page(
        self, items: Items, cursor: bytes | None, **bounds: Any
    ) -> Generator[Step, Any, Page[tuple[bytes, bytes | None]]]:
        rows, cursor = yield from super()._contexts_page(items, cursor, **bounds)
        # A program can be paused here, so that other clients write the items meanwhile.
        if self._client._wishes.random() < PAUSING:
            yield Wait(self.after(self._client._pause() / SECOND), None)
        return Page([row for row in rows if self._was_shown(items.wire_key(row[0]), row[1])], cursor)

    def _was_shown(self, key: bytes, context: bytes | None) -> bool:
        return key in self._shown and self._shown[key][1].context == context

    def _writing_items(  # type: ignore[override]
        self,
        kind: type[PutResult],
        head: bytes,
        rows: list[tuple[bytes, bytes | None]],
        value: bytes | None,
        options: dict[str, object],
    ) -> Generator[Step, Any, list[PutResult | DynafastError]]:
        calls = [_ToldCall(self._client, *self._shown[head + name]) for name, _ in rows]
        for call in calls:
            call._is_touch = value is not None
            call.announce_write(value, options)
        if len(rows) > 1:
            self._client.maybe_disconnect_soon()
        outcomes = yield from super()._writing_items(kind, head, rows, value, options)
        for call, outcome in zip(calls, outcomes, strict=True):
            call.report_write(outcome, options)
        return outcomes


class Client(Program):
    """One user, who calls one verb at a time on the *keys*."""

    ERRORS = ()

    def __init__(
        self, sim: SimulatedCluster, name: str, keys: list[KeyHistory], habits: Habits, region: int | None = None
    ) -> None:
        super().__init__(sim, name, timeout_ms=habits.timeout_ms, region=region)
        self._rng: Random = sim.world.random(f"client/{name}")
        self._wishes: Random = sim.world.random(f"wishes/{name}")
        # By key: what reports the write or touch that gets the next id, the write in flight, and its last request.
        self.beginning: dict[bytes, Callable[..., Write | None]] = {}
        self._writes: dict[bytes, Write] = {}
        self._requests: dict[bytes, Request] = {}
        self._keys = keys
        self._habits = habits
        self._replicas, self._tour = sim.facts.replicas, sim.options.tour
        self._expiring: Write | Operation | None = None  # the write in flight, if it has a TTL
        self.stale: dict[bytes, Shown] = {}
        self._versions: dict[bytes, tuple[bytes | None, int]] = {}  # what atomic keys have had, with the version
        self._export: list[tuple[bytes, Sequence[Version]]] = []

    @property
    def now(self) -> int:
        """The virtual time in nanoseconds."""
        return self._world.now

    def is_local(self, history: KeyHistory) -> bool:
        """Whether this client is in the region in which responses about a key can be strict."""
        return self.region == history.region

    def start(self) -> Task:
        """Begin to read and write."""
        self._resume(task := Task(self._life(), nothing), 0)
        return task

    # ---- what the user does

    def _life(self) -> Script[None]:
        while True:
            yield Sleep(self._pause())
            while self._sim.is_lull:
                yield Sleep(LULL_POLL_NS)
            if not self._sim.may_continue():
                self.core.close()
                return
            if self._habits.listing and self._wishes.random() < self._habits.listing:
                yield from self._list()
            elif self._habits.importing and self._wishes.random() < self._habits.importing:
                yield from self._import()
            elif self._habits.atomic and self._wishes.random() < self._habits.atomic:
                atomic = self._sim.atomic_key()
                read = self._range_around(atomic.key)
                yield from self._visit_atomic(atomic) if read is None else self._read_atomic_range(read)
            else:
                history = self._keys[self._next_key()]
                read = self._range_around(history.key)
                yield from self._visit(history) if read is None else self._visit_range(read, history)

    def _range_around(self, key: bytes) -> RangeRead | None:
        """Return a range to read in the place of a visit to *key*, or None."""
        item = split_item(key)
        return RangeRead.draw(item[0], self._wishes) if item and self._wishes.random() < RANGING else None

    def _next_key(self) -> int:
        if self._tour:
            return (self._world.now // TOUR_NS + self._rng.randrange(self._tour)) % len(self._keys)
        return self._rng.randrange(len(self._keys))

    def _pause(self) -> int:
        return int(self._rng.expovariate(1.0) * self._habits.think_ms * MS) + 1

    def _visit(self, history: KeyHistory) -> Script[None]:
        rng, kind = self._rng, history.kind
        if kind is Kind.NEWEST:
            if rng.random() < 0.5:
                yield from self._put(history, self._new_value(history, NOTHING), NOTHING, overwrite=True)
            else:
                yield from self._get(history)
            return
        if kind is Kind.SESSION and rng.random() < 0.8:
            yield from self._visit_session(history)
            return
        if kind in (Kind.BLIND, Kind.SESSION) and rng.random() < 0.5:
            yield from self._put(history, self._new_value(history, NOTHING), NOTHING)
            return
        if kind is Kind.SET and rng.random() < self._habits.updating:
            yield from self._update(history)
            return
        shown = self.stale.get(history.key) if rng.random() < self._habits.stale else None
        if shown is None:
            shown = yield from self._get(history)
            if shown is None or rng.random() < 0.3:
                return
            if rng.random() < 0.3:
                yield Sleep(self._pause())
        while True:
            delete = kind is Kind.CART and bool(shown.values) and rng.random() < 0.45
            value = None if delete else self._new_value(history, shown)
            after = yield from self._put(history, value, shown)
            if after is None or rng.random() >= self._habits.chained:
                return
            shown = after

    def _visit_session(self, history: KeyHistory) -> Script[None]:
        """Overwrite, touch, delete or read a key."""
        choice, call = self._rng.random(), _ToldCall(self, history)
        options = {**self._options(Op.GET), **self._options(Op.PUT)}
        if choice < 0.3:
            yield from self._put(history, self._new_value(history, NOTHING), NOTHING, overwrite=True)
        elif choice < 0.6:  # each touch sets an expiry of its own
            ttl = self._session_ttl() * (1 + self._rng.random())
            yield from self._try("touch", call.touch_checked(ttl, **options))
        elif choice < 0.8:
            yield from self._try("delete", call.delete_checked(**options))
        else:
            yield from self._get(history)

    def _new_value(self, history: KeyHistory, shown: Shown) -> bytes:
        if history.kind is Kind.SET:
            return _added(_union(list(shown.values)) if shown.values else None, history)
        if history.kind is Kind.SESSION:
            return _added(None, history)
        return self._padded(b"%s-%d" % (self.name.encode(), len(history.writes)))

    def _padded(self, value: bytes) -> bytes:
        """Make some values large, if the run has that habit."""
        is_large = self._habits.padding and self._wishes.random() < self._habits.padding
        return value.ljust(self._wishes.choice(LARGE_SIZES)) if is_large else value

    # ---- verbs

    def _try[T](self, verb: str, steps: CallSteps[T]) -> Script[T | None]:
        """Run a verb, count how it ended, and return its result, or None if it failed."""
        try:
            result = yield from waits(steps)
        except DynafastError as error:
            self._sim.finished(verb, _named(error))
            yield Sleep(self._rng.randrange(1, FAILED_PAUSE_NS))
            return None
        self._sim.finished(verb, "ok")
        return result

    def _get(self, history: KeyHistory) -> Script[Shown | None]:
        call = _ToldCall(self, history)
        found = yield from self._try("get", call.get(history.key, **self._options(Op.GET)))
        return None if found is None else call.shown

    def _put(
        self, history: KeyHistory, value: bytes | None, basis: Shown, *, overwrite: bool = False
    ) -> Script[Shown | None]:
        """Write once; return the basis for the next write, or None if the answer gave none."""
        call = _ToldCall(self, history, basis)
        options = self._options(Op.PUT)
        if value is None:
            steps: CallSteps[PutResult | None] = call.delete(history.key, context=basis.context, **options)
        else:
            ttl = self._ttl(history)
            steps = call.put(history.key, value, context=basis.context, overwrite=overwrite, ttl=ttl, **options)
        result = yield from self._try("put", steps)
        if result is None or result.context is None:
            return None
        shown = judge.check_context(history, [(result.dot, history.by_dot[result.dot])], result.context)
        self.stale[history.key] = shown
        return shown

    def _list(self) -> Script[None]:
        """List all keys, and check how often each one comes."""
        readings = [history.begin_read() for history in self._keys]
        if self._wishes.random() < 0.5:
            pages: list[Any] | None = yield from self._scan(Call.keys, None)
        else:
            pages = yield from self._scan(self._segment_keys, [Segment()])
        if pages is None:
            return
        found = [key for keys, _, _ in pages for key in keys]
        strict = all(excuses.is_strict(self._sim, Op.GET, [replicas, 0, 0, 0, 0, 0]) for _, _, replicas in pages)
        for history, reading in zip(self._keys, readings, strict=True):
            times = found.count(history.key)
            if times or not item_start(history.key):  # a scan of keys leaves items out
                judge.check_listed(history, reading, times, strict=strict and self.is_local(history))

    def _segment_keys(
        self, call: Call, prefix: bytes, segments: list[Segment], **options: Any
    ) -> Generator[Step, Any, tuple[list[bytes], list[Segment], int]]:
        if "overlap-segments" in ACTIVE:
            segments = [segment._replace(end=segment.end + 1) for segment in segments]
        return call.segment_keys(prefix, segments, **options)

    def _visit_range(self, read: RangeRead, history: KeyHistory) -> Script[None]:
        """Read a range. Some clients then count, renew or delete items of the same kind as that of *history*."""
        yield from self._read_range(read)
        if not self._habits.whole_ranges or self._wishes.random() >= self._habits.whole_ranges:
            return
        items = Items(read.key, atomic=False)
        alike = [one for one in self._keys if one.kind is history.kind and one.key in self.stale]
        shown = {one.key: (one, self.stale[one.key]) for one in alike}
        call = _RangeCall(self, shown)
        choice = self._wishes.random()
        quorums = self._options(Op.PUT)
        if history.kind is Kind.SESSION and choice < 0.4:
            # A history follows a touch by the expiries that a read has shown. The response to a put shows none.
            call = _RangeCall(self, {key: pair for key, pair in shown.items() if pair[1].expiries})
            ttl = self._session_ttl() * (1 + self._wishes.random())
            yield from self._try("renew", call.renew_page(items, None, ttl=ttl, **quorums))
        elif history.kind in (Kind.SESSION, Kind.CART) and choice < 0.7:
            overwrite = history.kind is Kind.SESSION
            steps = call.delete_page(items, None, start=read.start, stop=read.stop, overwrite=overwrite, **quorums)
            yield from self._try("delete range", steps)
        else:
            yield from self._count_item(items, history)

    def maybe_disconnect_soon(self) -> None:
        """Close all connections while the next request is in flight, as an interrupted call of another thread does."""

        def disconnect() -> None:
            self.core.disconnect("a call was interrupted")
            self._perform_effects()

        if not BREAKING_FAULTS.isdisjoint(self._sim.options.weights) and self._wishes.random() < 0.5:
            self._world.after(self._wishes.randrange(1, MS), disconnect)

    def _count_item(self, items: Items, history: KeyHistory) -> Script[None]:
        """Count a range that can hold only one item, so that the number tells whether a listing would show it."""
        name = history.key.removeprefix(items.head)
        reading = history.begin_read()
        steps = Call(self.core, self, _union).count_page(items, None, start=name, stop=name + b"\0", sloppy=False)
        page = yield from self._try("count", steps)
        if page is not None:
            strict = excuses.is_strict(self._sim, Op.GET, [self._sim.options.r, 0, 0, 0, 0, 0])
            judge.check_listed(history, reading, page[0], strict=strict and self.is_local(history))

    def _read_range(self, read: RangeRead) -> Script[None]:
        """Read a range of ordinary items, and report a get of each."""
        inside = [(name, one) for one in self._keys if (name := read.name_in(one.key)) is not None]
        readings = [history.begin_read() for _, history in inside]
        quorum = self._options(Op.GET)
        pages = yield from self._range_pages(read, atomic=False, **quorum)
        if pages is None:
            return
        found = read.check([page.items for page in pages], [history.key for _, history in inside])
        strict = "r" not in quorum and excuses.is_strict(self._sim, Op.GET, [self._sim.options.r, 0, 0, 0, 0, 0])
        if quorum.get("sloppy", True) and any(page.sloppy for page in pages):
            strict = False
        if quorum.get("degrade") and any(page.degraded for page in pages):
            strict = False
        for (name, history), reading in zip(inside, readings, strict=True):
            result = found.get(name)
            rows, context = ([], None) if result is None else ([list(one) for one in result.versions], result.context)
            is_strict = strict and self.is_local(history)
            shown = judge.check_read(history, reading, rows, context, strict=is_strict, client=f"{self.name} range")
            if result is not None:
                self.stale[history.key] = shown

    def _read_atomic_range(self, read: RangeRead) -> Script[None]:
        """Read a range of atomic items, and report a get of each."""
        started_ns, histories = self.now, self._sim.atomics
        pages = yield from self._range_pages(read, atomic=True)
        if pages is not None:
            found = read.check([page.items for page in pages], [one.key for one in histories])
            read.note_atomic(histories, found, started_ns, self.now)

    def _range_pages(self, read: RangeRead, *, atomic: bool, **quorum: Any) -> Script[list[Any] | None]:
        """Return the pages of a range, or None if a page has failed."""
        items, pages, cursor = Items(read.key, atomic=atomic), [], None
        while True:
            steps = Call(self.core, self, _union).range_page(items, cursor, **read.options(), **quorum)
            page = yield from self._try("atomic range" if atomic else "range", steps)
            if page is None:
                return None
            pages.append(page)
            if (cursor := page.cursor) is None:
                return pages

    def _import(self) -> Script[None]:
        """Import an older export into the cluster that it comes from, which must change nothing; then export again."""
        if self._export:
            origin = None if "forget-origin" in ACTIVE else self.core.cluster
            call = Call(self.core, self, _union)
            outcomes = yield from self._try("import", call.restore_many(self._export, origin=origin, replace=False))
            told = dict(outcomes or ())
            for history in self._keys:
                judge.check_imported(history, told.get(history.key))
        pages = yield from self._scan(Call.items, None)
        if pages is not None:
            self._export = [(key, one.versions) for page, _ in pages for key, one in page]

    def _scan[PageT: tuple[Any, ...]](
        self, method: Callable[..., Generator[Step, Any, PageT]], start: object
    ) -> Script[list[PageT] | None]:
        """Return all pages of a *method* such as `Call.keys`, from the cursor *start* on, or None if too many failed.

        A page that fails is asked for again, as the users of the library do.
        """
        pages: list[PageT] = []
        cursor, failures = start, 0
        while failures < SCAN_TRIES:
            call = Call(self.core, self, _union)
            page = yield from self._try("scan", method(call, b"", cursor, r=None, timeout=None))
            if page is None:
                failures += 1
                continue
            cursor = page[1]
            pages.append(page)
            if not cursor:
                return pages
        return None

    def _visit_atomic(self, history: AtomicHistory) -> Script[None]:
        """Read or change an atomic key, and report it to its history."""
        rng = self._wishes
        known = self._versions.get(history.key)
        if history.collection:
            kind = rng.choice(("get", "get", "insert", "insert", "insert", "remove", "remove", "delete"))
            operation = Operation(kind, self.now, bytes([rng.choice(MEMBERS)]))
        elif history.counts:
            operation = Operation("add" if rng.random() < 0.7 else "get", self.now, b"1")
        elif len(history.operations) == OPERATIONS_MAX - 1 and rng.random() < ABANDONED:
            operation = Operation("set", self.now, b"%s-%d" % (self.name.encode(), self.now), ttl_ns=SECOND)
        else:
            kind = rng.choice(("get", "get", "set", "set", "set", "delete"))
            value = self._padded(b"%s-%d" % (self.name.encode(), self.now)) if kind == "set" else None
            operation = Operation(kind, self.now, value)
            if kind == "set" and known is not None and rng.random() < 0.7:
                operation.expected = (known[0],)
            elif kind == "set" and rng.random() < 0.2:
                operation.ttl_ns = rng.choice((1, 3)) * SECOND
        yield from self._call_atomic(history, operation)

    def _call_atomic(self, history: AtomicHistory, operation: Operation) -> Script[None]:
        """Carry out an operation on an atomic key. If it expects a value, that is the one last seen."""
        rng = self._wishes
        known = self._versions.get(history.key)
        operation.client = self.name
        history.begin(operation)
        self._expiring = operation if operation.ttl_ns else None
        call = Call(self.core, self, _union)
        options: dict[str, object] = {"ttl": operation.ttl_ns // MS} if operation.ttl_ns else {}
        if operation.expected and known is not None:
            options["version"] = known[1]
        action = operation.kind
        argument: object = {"set": operation.value, "add": 1}.get(operation.kind)
        if history.collection and action in ("insert", "remove"):
            action, argument = "run", transaction(history.collection, action, operation.value or b"")
        elif history.collection and action == "get":
            options["collection"] = True
        try:
            if action == "get" and not options and rng.random() < 0.5:
                steps = call.get_for_update(history.key, timeout=None)
            else:
                steps = call.change(history.key, action, argument, options, timeout=None)
            result, version, _, _ = yield from waits(steps)
        except DynafastError as error:
            self._sim.finished(f"atomic {operation.kind}", _named(error))
            if isinstance(error, RequestError) and error.code == "conflict":
                operation.ended_ns, operation.outcome = self.now, "conflict"
            elif operation.kind == "get" or not isinstance(error, WriteUncertainError):
                history.operations.remove(operation)  # nothing was done, so no later response may need it
            else:
                operation.given_up_ns = self.now
            self._versions.pop(history.key, None)
            yield Sleep(self._rng.randrange(1, FAILED_PAUSE_NS))
            return
        self._sim.finished(f"atomic {operation.kind}", "ok")
        self._expiring = None
        operation.ended_ns, operation.outcome = self.now, "ok"
        if operation.kind == "get":
            operation.value = members_of(result) if history.collection else result
        else:
            operation.result = (result[0], result[-1]) if action == "run" else result
        shown = result if operation.kind == "get" else operation.value if operation.kind == "set" else None
        if operation.kind == "set":
            version = result  # if the change was repeated, others have followed
        self._versions[history.key] = (shown, 0 if shown is None else version)

    def _ttl(self, history: KeyHistory) -> int | None:
        """Return the time to live of the next write in seconds, or None. Elements of a set must not go."""
        if history.kind is Kind.SESSION:
            return self._session_ttl()
        if not self._habits.brief:
            return LONG_S if len(history.writes) % EXPIRING == 0 else None
        return None if history.kind is Kind.SET else self._wishes.choice(BRIEF_S)

    def _session_ttl(self) -> int:
        """Return a TTL in seconds, which ends during the run for some sessions."""
        return self._wishes.choice(SESSION_S)

    def _update(self, history: KeyHistory) -> Script[None]:
        call = _ToldCall(self, history)
        options = {**self._options(Op.GET), **self._options(Op.PUT)}
        yield from self._try("update", call.update(history.key, lambda old: _added(old, history), **options))

    def _options(self, op: Op) -> dict[str, Any]:
        options: dict[str, Any] = {}
        if self._habits.odd_quorum and self._rng.random() < self._habits.odd_quorum:
            options["r" if op is Op.GET else "w"] = self._rng.randint(1, self._replicas)
        wishes = self._wishes
        if self._habits.particular and wishes.random() < self._habits.particular:
            if wishes.random() < 0.5:
                options["pr" if op is Op.GET else "pw"] = wishes.randint(1, self._replicas)
            if op is Op.PUT and wishes.random() < 0.5:
                options["dw"] = wishes.randint(1, self._replicas)
            if wishes.random() < 0.5:
                options["sloppy"] = False
        if self._habits.degrade and wishes.random() < self._habits.degrade:
            options["degrade"] = True
        return options

    # ---- what the history is told

    def id_drawn(self, id: bytes) -> None:
        """Report a write once the library has drawn its id: from now on it may take effect."""
        for key, begin in self.beginning.items():
            if (write := begin(id, client=self.name)) is not None:
                self._writes[key] = write
                self._expiring = write if write.ttl_ns else None
        self.beginning.clear()

    def sending(self, request: Request, address: str) -> None:
        """Report the time of the library, from which a TTL counts. Before its first HELLO, any node may set it."""
        for key, *_ in single_puts(request.fields, request.options) if request.op == Op.PUT else ():
            if (write := self._writes.get(key)) is not None:
                if self._requests.get(key, request).repeat and not request.repeat:
                    raise ViolationError("requests-are-valid", "an item of a retried page is sent as a first attempt")
                self._requests[key] = request
                write.sent_to.append(address)
                write.rank = request.rank
                write.resent = request.repeat
                write.sent = request.first_sent or self.core.time
                write.first_stamp = write.first_stamp or write.sent
        if self._expiring is not None:
            time = self.core.time
            offset_ns = offset_of(time, self.now) if time else self._sim.clocks.lowest(0)
            self._expiring.offset_ns = min(self._expiring.offset_ns, offset_ns)

    def end_write(self, history: KeyHistory, error: DynafastError) -> None:
        """Report a write that was not answered with ok."""
        write = self._writes.pop(history.key, None)
        request = self._requests.pop(history.key, None)
        self.beginning.clear()
        self._expiring = None
        if write is not None:
            if request is not None:
                write.rank = request.rank
            history.end_write(write, _named(error), unsure=isinstance(error, WriteUncertainError))

    def acknowledge(self, history: KeyHistory, result: PutResult, options: dict[str, Any], *, strict: bool) -> None:
        """Report a write that has succeeded."""
        write = self._writes.pop(history.key, None)
        request = self._requests.pop(history.key, None)
        self._expiring = None
        if write is None or request is None:
            raise AssertionError("a write that never began was acknowledged")
        write.sent, write.told = request.first_sent, self.core.time
        write.rank = request.rank
        write.quorum = options.get("w", self._sim.options.w)
        write.responded = result.receipt.replicas
        judge.acknowledge(history, write, result.dot, result.time, strict=strict)
        invariants.check_receipt(self._sim, history, write, _listed(result.receipt))


def _listed(receipt: Receipt) -> list[int]:
    """Return a receipt as nodes send it."""
    flags = receipt.sloppy | receipt.forwarded << 1 | (receipt.primaries == 0) << 2
    return [*receipt[:5], flags]


def _union(values: list[bytes]) -> bytes:
    """Resolve siblings of a set. A set is a hexadecimal number with one bit for each write."""
    union = 0
    for value in values:
        union |= int(value, 16)
    return b"%x" % union


def _added(old: bytes | None, history: KeyHistory) -> bytes:
    """Return the set *old* with the next write of the key added."""
    return b"%x" % (int(old or b"0", 16) | 1 << len(history.writes))


def _named(error: DynafastError) -> str:
    return error.code if isinstance(error, RequestError) else type(error).__name__
