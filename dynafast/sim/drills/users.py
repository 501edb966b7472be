"""Users who have their keys to themselves, and so know the exact result of each call. None of their calls may fail."""

from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import Any

from dynafast.client import atomic_calls
from dynafast.client.calls import Call, Step
from dynafast.client.calls.apply import State
from dynafast.client.calls.items import Items
from dynafast.client.calls.scan import Segment
from dynafast.client.counters import calls as counters
from dynafast.client.counters.layout import Series
from dynafast.client.results import AtomicValue, GetResult, Version
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Program, Script, Sleep

SERVES = "drill-serves"
EXACT = "results-are-exact"
USERS_COUNT = 3
TIMEOUT_MS = 30_000
THINK_NS = 1600 * MS  # at most
NAMES = (b"a", b"ab", b"b", b"c", b"ca", b"d")  # of a user's keys of each kind, and of its items
LONG_TTL_S = 3600
BRIEF_TTL_S = 0.5
LARGE_SIZE = 20_000
LARGE_SHARE = 0.05
SHARED_KEY = b"shared"
# A read need not see a write if either has used a fallback.
STRICT: dict[str, Any] = {"sloppy": False}

type Steps = Generator[Step, Any]
# The name of a key or an item -> its value, and whether that expires.
Model = dict[bytes, tuple[bytes, bool]]


class ModelUsers:
    """Some users who work until they are stopped. They also add to one atomic key that they share."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._sums: list[int] = []
        self._users = [_ModelUser(sim, f"user{number}", self._sums) for number in range(USERS_COUNT)]

    def start(self) -> None:
        """Let them begin."""
        for user in self._users:
            user.program.spawn(user.work())

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Let the calls in flight end, and begin no others during a ``with`` block."""
        for user in self._users:
            user.may_begin = False
        self._sim.wait(self._busy, invariant=SERVES, every_ns=10 * MS)
        yield
        for user in self._users:
            user.may_begin = True

    def _busy(self) -> str | None:
        return "a call waits" if any(user.is_calling for user in self._users) else None

    def stop(self) -> None:
        """Check all their keys once more, and end their programs."""
        with self.paused():
            for user in self._users:
                user.is_calling = True
                user.program.spawn(user.run(user.check_all))
            self._sim.wait(self._busy, invariant=SERVES)
        for user in self._users:
            user.program.stop()
        if sorted(self._sums) != list(range(1, len(self._sums) + 1)):
            raise ViolationError(EXACT, f"the increments of a shared key have returned {self._sums}")


class _ModelUser:
    """Makes one call at a time. Each step makes the same change in the cluster and in a model."""

    def __init__(self, sim: SimulatedCluster, name: str, sums: list[int]) -> None:
        self.program = Program(sim, name, timeout_ms=TIMEOUT_MS)
        self.may_begin = True
        self.is_calling = False
        self._sim = sim
        self._sums = sums
        self._rng = sim.world.random(f"model/{name}")
        self._prefix = name.encode() + b"/"
        self._numbers = count()
        self._ordinary: Model = {}
        self._atomic: Model = {}
        self._items: dict[bool, Model] = {False: {}, True: {}}  # by whether they are atomic
        self._series = Series(b"counter of " + self._prefix)
        self._count = 0

    def work(self) -> Script[None]:
        steps = [
            *(self._overwrite, self._put, self._update, self._delete, self._touch, self._put_many, self._delete_many),
            *(self._put_atomic, self._delete_atomic, self._add_to_shared, self._count_further, self._import),
            *(self._put_items, self._put_items, self._delete_items, self._delete_range, self._renew_items),
            *(self._put_brief, self._scan),
        ]
        while True:
            yield Sleep(self._rng.randrange(THINK_NS))
            if self.may_begin:
                yield from self.run(self._rng.choice(steps))

    def run(self, step: Callable[[Call], Steps]) -> Script[None]:
        self.is_calling = True
        name = step.__name__.strip("_")
        try:
            yield from self.program.calling(step)
        except DynafastError as error:
            raise ViolationError(SERVES, f"{name} of {self.program.name} fails: {error!r}") from error
        self._sim.ops += 1
        self._sim.outcomes[f"{name} ok"] += 1
        self.is_calling = False

    def check_all(self, call: Call) -> Steps:
        yield from self._check(call, *NAMES)
        yield from self._scan(call)
        for is_atomic in self._items:
            yield from self._check_range(call, {}, is_atomic=is_atomic)

    def _expect(self, what: str, found: object, expected: object) -> None:
        if found != expected:
            raise ViolationError(EXACT, f"{what} of {self.program.name} is {found!r:.300}, not {expected!r:.300}")

    def _value(self) -> bytes:
        size = LARGE_SIZE if self._rng.random() < LARGE_SHARE else 0
        return (b"%d" % next(self._numbers)).ljust(size, b".")

    def _ttl(self) -> int | None:
        return self._rng.choice([None, LONG_TTL_S])

    def _some_names(self) -> list[bytes]:
        return self._rng.sample(NAMES, self._rng.randint(1, 4))

    # ---- ordinary keys

    def _check(self, call: Call, *names: bytes) -> Steps:
        found = yield from call.get_many([self._prefix + name for name in names], **STRICT)
        for name, (_, result) in zip(names, found, strict=True):
            if isinstance(result, DynafastError):
                raise result
            self._expect(f"the key {name!r}", _shown(result), self._ordinary.get(name))

    def _overwrite(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        value = self._value()
        ttl = self._ttl()
        yield from call.put(self._prefix + name, value, overwrite=True, ttl=ttl, **STRICT)
        self._ordinary[name] = value, ttl is not None
        yield from self._check(call, name)

    def _put(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        found = yield from call.get(self._prefix + name, **STRICT)
        self._expect(f"the key {name!r}", _shown(found), self._ordinary.get(name))
        value = self._value()
        yield from call.put(self._prefix + name, value, found.context, **STRICT)
        self._ordinary[name] = value, False

    def _update(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        yield from call.update(self._prefix + name, lambda old: (old or b"") + b"+", **STRICT)
        value, expires = self._ordinary.get(name, (b"", False))
        self._ordinary[name] = value + b"+", expires
        yield from self._check(call, name)

    def _delete(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        deleted = yield from call.delete(self._prefix + name, **STRICT)
        self._expect("whether a delete has found a value", deleted is not None, name in self._ordinary)
        self._ordinary.pop(name, None)

    def _touch(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        ttl = self._ttl()
        yield from call.touch(self._prefix + name, ttl, **STRICT)
        if name in self._ordinary:
            self._ordinary[name] = self._ordinary[name][0], ttl is not None
        yield from self._check(call, name)

    def _put_many(self, call: Call) -> Steps:
        values = {name: self._value() for name in self._some_names()}
        pairs = [(self._prefix + name, value) for name, value in values.items()]
        yield from _without_failure(partial(call.put_many, pairs, overwrite=True, **STRICT))
        self._ordinary |= {name: (value, False) for name, value in values.items()}

    def _delete_many(self, call: Call) -> Steps:
        names = self._some_names()[:2]
        yield from _without_failure(partial(call.delete_many, [self._prefix + name for name in names], **STRICT))
        _forget(self._ordinary, names)

    def _put_brief(self, call: Call) -> Steps:
        """Leave values for GC."""
        key = b"brief/%b%d" % (self._prefix, next(self._numbers))
        yield from call.put(key, self._value(), ttl=BRIEF_TTL_S)
        yield from atomic_calls.put(call, key, self._value(), ttl=BRIEF_TTL_S)

    def _scan(self, call: Call) -> Steps:
        keys = []
        segments = [Segment()]
        while segments:
            page, segments, _ = yield from call.segment_keys(self._prefix, segments, r=None, timeout=None)
            keys += page
        self._expect("a scan", sorted(keys), sorted(self._prefix + name for name in self._ordinary))
        rows = yield from _all_pages(partial(call.atomic_page, self._prefix, timeout=None))
        shown = {key.removeprefix(self._prefix): _shown(found) for key, found in rows}
        self._expect("an atomic scan", shown, self._atomic)

    # ---- atomic keys

    def _put_atomic(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        key = self._prefix + name
        found = yield from atomic_calls.read(call, key)
        self._expect(f"the atomic key {name!r}", _shown(found), self._atomic.get(name))
        value = self._value()
        ttl = self._ttl()
        yield from atomic_calls.put(call, key, value, if_version=found.version, ttl=ttl)
        self._atomic[name] = value, ttl is not None
        try:
            yield from atomic_calls.put(call, key, b"outdated", if_version=found.version)
        except RefusedError as error:
            if error.code != "conflict":
                raise
        else:
            raise ViolationError(EXACT, f"{self.program.name} has replaced one version of {name!r} twice")

    def _delete_atomic(self, call: Call) -> Steps:
        name = self._rng.choice(NAMES)
        had_value = yield from atomic_calls.delete(call, self._prefix + name)
        self._expect("whether an atomic delete has found a value", bool(had_value), name in self._atomic)
        self._atomic.pop(name, None)

    def _add_to_shared(self, call: Call) -> Steps:
        self._sums.append((yield from atomic_calls.increment(call, SHARED_KEY, 1, ttl=None)))

    # ---- counters and imports

    def _count_further(self, call: Call) -> Steps:
        amount = self._rng.randint(1, 9)
        if amount == 1:
            yield from counters.reset(call, self._series, 0)
            self._count = 0
        yield from counters.add(call, self._series, amount, STRICT)
        self._count += amount
        view = yield from counters.read(call, self._series, STRICT)
        self._expect("the counter", view.value(), self._count)

    def _import(self, call: Call) -> Steps:
        """Import two new keys, then again with other values, and at last under a condition that keeps them."""
        key = b"imported/%b%d" % (self._prefix, next(self._numbers))
        stored_keys = {key, ATOMIC_PREFIX + key}
        for value, condition in ((b"first", "missing"), (b"second", None), (b"third", "no-value")):
            states = [State(one, [Version(0, 0, 0, b"", value)], version=1) for one in sorted(stored_keys)]
            writer = yield from call.new_writer(condition)
            kept = yield from call.apply_states(states, writer=writer)
            self._expect(f"what the {value!r} import keeps", kept, stored_keys if value == b"third" else set())
        self._expect("an imported key", (yield from call.get(key, **STRICT)).values, [b"second"])
        self._expect("an imported atomic key", (yield from atomic_calls.read(call, key)).value, b"second")

    # ---- items

    def _draw_items(self) -> tuple[Items, Model, dict[str, Any]]:
        """Return the ordinary or the atomic items, with their model and the options of their calls."""
        return self._items_of(is_atomic=self._rng.random() < 0.5)

    def _items_of(self, *, is_atomic: bool) -> tuple[Items, Model, dict[str, Any]]:
        return Items(b"items of " + self._prefix, atomic=is_atomic), self._items[is_atomic], {} if is_atomic else STRICT

    def _draw_bounds(self) -> dict[str, Any]:
        start, stop = sorted(self._rng.choices(NAMES, k=2))
        bounds = {"start": start, "stop": stop, "prefix": self._rng.choice(NAMES)[:1]}
        return {name: bound for name, bound in bounds.items() if self._rng.random() < 0.4}

    def _check_range(self, call: Call, bounds: dict[str, Any], *, is_atomic: bool) -> Steps:
        items, model, options = self._items_of(is_atomic=is_atomic)
        options = options | bounds | {"reverse": self._rng.random() < 0.5, "limit": self._rng.choice([None, 1, 2])}
        expected = [(name, model[name]) for name in sorted(_within(model, bounds), reverse=options["reverse"])]
        rows = yield from _all_pages(partial(call.range_page, items, **options))
        self._expect(f"the range {options}", [(name, _shown(found)) for name, found in rows], expected)

    def _put_items(self, call: Call) -> Steps:
        items, model, options = self._draw_items()
        pairs = [(name, self._value()) for name in self._some_names()]
        ttl = self._ttl()
        put = partial(call.put_items, items, pairs, overwrite=not items.atomic, ttl=ttl, **options)
        yield from _without_failure(put)
        model |= {name: (value, ttl is not None) for name, value in pairs}
        yield from self._check_range(call, self._draw_bounds(), is_atomic=items.atomic)

    def _delete_items(self, call: Call) -> Steps:
        items, model, options = self._draw_items()
        names = self._some_names()[:2]
        yield from _without_failure(partial(call.delete_items, items, names, **options))
        _forget(model, names)
        bounds = self._draw_bounds()
        number, cursor = yield from call.count_page(items, None, **options, **bounds)
        if cursor is None:
            self._expect(f"the count of the range {bounds}", number, len(_within(model, bounds)))

    def _delete_range(self, call: Call) -> Steps:
        items, model, options = self._draw_items()
        bounds = self._draw_bounds()
        names = yield from _all_pages(partial(call.delete_page, items, **options, **bounds))
        self._expect(f"what the delete of the range {bounds} finds", names, sorted(_within(model, bounds)))
        _forget(model, names)

    def _renew_items(self, call: Call) -> Steps:
        items, model, options = self._draw_items()
        rows = yield from _all_pages(partial(call.renew_page, items, ttl=LONG_TTL_S, **options))
        self._expect("what a renewal finds", [name for name, _ in rows], sorted(model))
        model |= {name: (model[name][0], True) for name, is_renewed in rows if is_renewed}
        for name, is_renewed in rows:
            if not is_renewed:
                yield from call.touch(items.wire_key(name), LONG_TTL_S, **options)
                model[name] = model[name][0], True
        yield from self._check_range(call, {}, is_atomic=items.atomic)


def _shown(found: GetResult | AtomicValue) -> tuple[object, bool] | None:
    """Return a result as a `Model` has it. Siblings differ from every value there."""
    if not found:
        return None
    has_siblings = isinstance(found, GetResult) and len(found.values) > 1
    return found.values if has_siblings else found.value, found.expires is not None  # type: ignore[union-attr]


def _within(model: Model, bounds: dict[str, Any]) -> list[bytes]:
    start = bounds.get("start", b"")
    stop = bounds.get("stop", b"\xff")
    return [name for name in model if start <= name < stop and name.startswith(bounds.get("prefix", b""))]


def _forget(model: Model, names: list[bytes]) -> None:
    for name in names:
        model.pop(name, None)


def _all_pages(read: Callable[[bytes | None], Generator[Step, Any, Any]]) -> Generator[Step, Any, list[Any]]:
    rows, cursor = yield from read(None)
    rows = list(rows)
    while cursor is not None:
        page, cursor = yield from read(cursor)
        rows += page
    return rows


def _without_failure(write: Callable[[dict[bytes, DynafastError]], Steps]) -> Steps:
    """Make a bulk call, and raise the first error that it collects."""
    failed: dict[bytes, DynafastError] = {}
    yield from write(failed)
    if failed:
        raise next(iter(failed.values()))
