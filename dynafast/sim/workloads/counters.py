"""Programs that add to counters, read and reset them, with the shipped library. Each increment must count once.

Their lanes end and are folded within seconds, so that a short run meets every rule.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from dynafast.client.calls import Call
from dynafast.client.counters import calls, folding, layout
from dynafast.client.counters.layout import BASE, CounterWindow, Series, StoredFold, Tuning
from dynafast.client.counters.memory import memory_of
from dynafast.client.counters.reading import survey
from dynafast.client.counters.requests import CounterSteps, Options, View, left_s, prepare, put
from dynafast.errors import DynafastError, WriteUncertainError
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.counters import CounterHistory
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.clock_faults import reset_clock
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep, Task

QUICK = Tuning(
    lease_min_ms=100,
    lease_max_ms=1000,
    idle_s=0.5,
    margin_ms=1000,
    delay_ms=1000,
    pause_s=0.3,
    ripe_count=2,
    page_count=4,
    folded_count=8,
    deleted_count=8,
)
LARGE_PAGES = QUICK._replace(page_count=1000, folded_count=1000)  # where round trips would only make a run longer
LASTING = QUICK._replace(lease_min_ms=600_000, lease_max_ms=600_000)  # its lanes outlast their tombstones
TASKS = 2  # of each program, which share its lanes
CALLS = 24  # of each task, while faults strike
LATE_NS = 2 * SECOND  # for which it continues afterwards
# These take copies from replicas.
LOSING = frozenset({"wipe", "remove", "replace", "lose_host", "lose_zone", "lose_region"})
LOSING_UNSYNCED = frozenset({"power", "bad_flush"})
FOLDS_MAX = 100  # in the last check of a window
FOLDING_READS = 10  # by new clients, of which one must get a counter folded
DELETED_PAUSES_NS = (1, 1, 15 * SECOND)  # the longest lets GC take the tombstones, unless it waits as on a server
SETBACK_MS = 600_000


class Counting(Program):
    """A program whose calls on counters go into their histories."""

    def add(self, history: CounterHistory, sign: int = 1, timeout_s: float = 5, **options: object) -> Script[str]:
        """Add an amount of its own, and return the outcome."""
        increment = history.begin_increment(sign)
        try:
            begin = _within(timeout_s, lambda call: calls.add(call, history.series, increment.amount, options))
            added = yield from self.calling(begin)
        except DynafastError as error:
            history.fail(increment, is_uncertain=isinstance(error, WriteUncertainError))
        else:
            history.acknowledge(increment, added.written, added.window, region=self.region)
        return increment.outcome

    def add_and_get(self, history: CounterHistory, timeout_s: float = 5, **options: object) -> Script[int | None]:
        """Add as a rate limiter does. Return how many increments the count has, or None after an error."""
        increment = history.begin_increment(1)
        begin = partial(
            calls.add_and_read, series=history.series, amount=increment.amount, reads=options, writes=options
        )
        try:
            added, view = yield from self.calling(_within(timeout_s, begin))
        except DynafastError as error:
            history.fail(increment, is_uncertain=isinstance(error, WriteUncertainError))
            return None
        history.acknowledge(increment, added.written, added.window, region=self.region)
        history.check_limit(increment, view, region=self.region)
        history.check(view, increment.began_ns, region=self.region)
        return int(view.value().bit_count())

    def read(self, history: CounterHistory, *, is_final: bool = False, **options: object) -> Script[View]:
        """Read the counter, which may fold it, and check its value."""
        began_ns = self._world.now
        view: View = yield from self.calling(lambda call: calls.read(call, history.series, options))
        history.check(view, began_ns, is_final=is_final, region=self.region)
        return view

    def reset(self, history: CounterHistory) -> Script[str]:
        """Reset the counter, and return the outcome."""
        reset = history.begin_reset()
        try:
            written = yield from self.calling(lambda call: calls.reset(call, history.series, 0))
        except DynafastError as error:
            history.fail(reset, is_uncertain=isinstance(error, WriteUncertainError))
        else:
            history.acknowledge(reset, written, region=self.region)
        return reset.outcome

    def check_fold(self, history: CounterHistory) -> Script[None]:
        """Check that short-lived clients fold a counter, in a cluster that has converged."""
        first: View | None = None
        for _ in range(FOLDING_READS):
            self.core.counters = None
            view = yield from self.read(history, is_final=True)
            first = first or view
            if view.base != first.base or not folding.is_due(view):
                return
            yield Sleep(SECOND)
        raise ViolationError(
            "counter-serves", f"{FOLDING_READS} new clients have read a counter, and none has folded it"
        )

    def check_delete(self, other: Program, pause_ns: int, before_delete: Callable[[], None] = nothing) -> Script[None]:
        """Check that an increment does not bring back a count that an *other* program has deleted before a pause."""
        series = Series("deleted", tuning=LASTING)
        for amount in (1000, 100):
            yield from self.calling(partial(calls.add, series=series, amount=amount, options={}))
        before_delete()
        deleting = other.spawn(other.calling(partial(_delete, series=series)))
        while not deleting.done:
            yield Sleep(10 * MS)
        if deleting.error is not None:
            raise deleting.error
        yield Sleep(pause_ns)
        yield from self.calling(partial(calls.add, series=series, amount=1, options={}))
        view = yield from self.calling(partial(calls.read, series=series, options={}))
        if view.value() != 1:
            raise ViolationError("counted-once", f"one increment of a deleted counter gives {view.value()}")

    def finish(self, script: Script[object]) -> object:
        """Run the world until a script has ended, and return its result. It must not fail."""
        task = self.spawn(script)
        while not task.done:
            self._world.run(self._world.now + MS)
        if task.error is not None:
            raise ViolationError("counter-serves", f"a call on a counter has failed: {task.error}")
        return task.result

    def check_windows(self, history: CounterHistory) -> Script[None]:
        """Check each window that has an increment, in a cluster that has converged."""
        yield from self.calling(partial(prepare, series=history.series))
        tuning = history.series.tuning._replace(page_count=1000, folded_count=1000)
        series = Series(history.series.items.key, history.series.length_ms, tuning)
        for start in sorted({one.window for one in history.increments if one.window is not None} or {0}):
            yield from self._check_window(history, series.window_at(start))

    def _check_window(self, history: CounterHistory, window: CounterWindow) -> Script[None]:
        """Read a window before and after each seal. It must always be exact."""
        has_work = history.series.folds
        for _ in range(FOLDS_MAX):
            began_ns = self._world.now
            view = yield from self.calling(partial(calls.read_window, window=window))
            history.check(view, began_ns, is_final=True, region=self.region)
            if not has_work:
                return
            horizon = yield from self.calling(folding.ask_horizon)
            if horizon is None:
                yield Sleep(SECOND)
            else:
                with suppress(DynafastError):
                    has_work = yield from self.calling(partial(folding.seal, window=window, horizon=horizon))
        raise ViolationError("counter-serves", f"{window.id!r} cannot be sealed in a cluster that has converged")


def summarise(call: Call, series: Series, options: Options, *, ahead_ms: int = 0) -> CounterSteps[None]:
    """Write a summary, as clients of release 0.4.0 do in an outage. It covers the ended lanes that a read shows."""
    yield from prepare(call, series)
    window = series.window_at(memory_of(call._core).time())
    view, _ = yield from survey(call, window, options)
    cut = view.time + ahead_ms - series.tuning.margin_ms
    base: dict[str, StoredFold] = {}
    for era in sorted({memory_of(call._core).era, *view.base, *(lane.era for lane in view.lanes)}):
        one = view.fold(era)
        total = one.total + view.sum(era, one.sealed, cut)
        base[era] = layout.as_stored(one)._replace(cut=max(cut, one.sealed), total=total)
    yield from put(call, window, window.prefix + BASE, layout.encode(base), view.base_context, options)


def _delete(call: Call, series: Series) -> CounterSteps[None]:
    view = yield from calls.read(call, series, {})
    yield from call._remove(series.items, [(lane.name, lane.context) for lane in view.lanes], {}, left_s(call))


def _within(timeout_s: float, begin: Callable[[Call], CounterSteps[object]]) -> Begin:
    def limited(call: Call) -> CounterSteps[object]:
        call._limit(timeout_s)
        return begin(call)

    return limited


class CounterUsers:
    """So many programs. They share a permanent counter, one that they also reset, and one with windows."""

    def __init__(self, sim: SimulatedCluster, count: int) -> None:
        self._sim = sim
        options, self.tasks = sim.options, list[Task]()
        losing = LOSING if options.group else LOSING | LOSING_UNSYNCED
        tuning = LARGE_PAGES if options.distance_ms else QUICK
        lengths = {"views": 0, "score": 0, "tries": sim.world.random("windows").choice([1000, 30_000])}
        keeps_quorums, regions = losing.isdisjoint(options.weights), sim.facts.region_count
        self._histories = [
            CounterHistory(sim, Series(key, length_ms, tuning), keeps_quorums=keeps_quorums, region=number % regions)
            for number, (key, length_ms) in enumerate(lengths.items())
        ]
        for number in range(count):
            program = Counting(sim, f"counting{number}", timeout_ms=options.habits.timeout_ms, region=number % regions)
            streams = [sim.world.random(f"{program.name}/{task}") for task in range(TASKS)]
            self.tasks += [program.spawn(self._work(program, rng)) for rng in streams]

    def _work(self, program: Counting, rng: Random) -> Script[None]:
        """Spread some calls over the clients' operations, and continue while the hints are being delivered."""
        sim = self._sim
        for number in range(CALLS):
            until_ns = sim.world.now + 2 * SECOND
            while sim.may_continue() and sim.ops < sim.options.ops * number // CALLS and sim.world.now < until_ns:
                yield Sleep(50 * MS)
            while sim.is_lull:
                yield Sleep(SECOND)
            if sim.may_continue():
                yield from self._call(program, rng)
        until_ns = sim.world.now + LATE_NS
        while sim.world.now < until_ns:
            yield Sleep(rng.randrange(1, 600 * MS))
            yield from self._call(program, rng)

    def _call(self, program: Counting, rng: Random) -> Script[None]:
        sim, history = self._sim, rng.choices(self._histories, [3, 2, 1])[0]
        options: Options = {"degrade": True} if rng.random() < sim.options.habits.degrade else {}
        if rng.random() < 0.1:  # as if the process had ended, and another one had started
            program.core.counters = None
        chance = rng.random()
        timeout_s = rng.choice([0.1, 0.3, 1.0]) + 0.008 * sim.options.distance_ms
        if chance < 0.45:
            yield from program.add(history, rng.choice([1, 1, -1]), timeout_s, **options)
        elif chance < 0.65:
            yield from self._near_end_of_window(program, history.series, rng)
            yield from program.add_and_get(history, 2 * timeout_s, **options)
        elif chance < 0.8 and history is self._histories[1] and program.region == history.region:
            yield from program.reset(history)
        elif chance > 0.93 and history.series.folds:
            # A summary that reaches into open lanes lacks increments even without a split.
            ahead_ms = rng.choice([0, 2 * history.series.tuning.margin_ms])
            begin = partial(summarise, series=history.series, options=folding.STRICT, ahead_ms=ahead_ms)
            with suppress(DynafastError):
                yield from program.calling(begin)
        else:
            with suppress(DynafastError):
                yield from program.read(history, is_final=False, **options)

    def _near_end_of_window(self, program: Counting, series: Series, rng: Random) -> Script[None]:
        """If a window ends soon, wait until just before that."""
        if series.length_ms and program.core.time:
            left_ms = -memory_of(program.core).time() % series.length_ms
            if left_ms <= 1000:
                yield Sleep(max(0, left_ms - rng.randint(1, 3)) * MS)

    def check(self) -> None:
        """Read all counters from the converged cluster, before and after a seal."""
        program = Counting(self._sim, "last counting")
        program.finish(program.check_fold(self._histories[0]))
        for history in self._histories:
            program.finish(program.check_windows(history))
        other = Program(self._sim, "deleting a counter", region=program.region)
        program.finish(program.check_delete(other, self._sim.world.random("deleted").choice(DELETED_PAUSES_NS)))
        other.stop()
        program.stop()

    def check_setback(self, unrest: Callable[[], str | None]) -> None:
        """Set the time of the whole cluster back, and count further. No other check of a run can follow this."""
        sim, history = self._sim, self._histories[0]
        program = Counting(sim, "counting across a reset")
        program.finish(program.add(history))
        sim.histories = []  # they know nothing of a time that goes back
        for host in sim.hosts:
            host.set_clock(-SETBACK_MS)
            reset_clock(host)
        for host in sim.hosts:
            host.start()
        sim.wait(unrest)
        for _ in range(3):
            program.finish(program.add(history))
        sim.world.run(sim.world.now + 2 * SECOND)
        program.finish(program.read(history))
        sim.wait(lambda: "hints wait" if any(host.node.cluster.replica.hints.pending for host in sim.hosts) else None)
        program.finish(program.check_windows(history))
        program.stop()
