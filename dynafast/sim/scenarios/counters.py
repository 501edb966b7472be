"""Scenarios of `dynafast.client.counters`: each increment counts once, whatever happens between two steps of a rule."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from dynafast._ext.client.exchange import Exchange
from dynafast.client.counters import calls, folding
from dynafast.client.counters.layout import NEVER, Series, Tuning, encode, era_name
from dynafast.client.counters.memory import memory_of
from dynafast.client.counters.requests import View, scan
from dynafast.core.background.packing import pack
from dynafast.errors import DynafastError
from dynafast.protocol import Op
from dynafast.sim.checks.counters import CounterHistory
from dynafast.sim.faults.clock_faults import reset_clock
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped
from dynafast.sim.workloads.counters import LARGE_PAGES, LASTING, QUICK, Counting, summarise
from dynafast.sim.workloads.programs import Script, Sleep

MANUAL = QUICK._replace(ripe_count=10**6, pause_s=0, page_count=100)  # no read folds by itself
ENDED_S = 3  # by then, the lane of an increment has ended
HOUR_MS = 3_600_000


class CounterCluster(ScenarioCluster):
    """Five nodes and one counter, which must be exact at the end."""

    def begin(self) -> None:
        """See `ScenarioCluster`."""
        super().begin()
        self._programs = 0
        self.use(MANUAL)
        self.replicas, self.fallbacks = self.holders(self.series.items.head), self.others(self.series.items.head)

    def use(self, tuning: Tuning, length_ms: int = 0) -> None:
        """Choose the counter."""
        self.series = Series("views", length_ms, tuning)
        self.window, self.counted = self.series.window_at(0), CounterHistory(self.sim, self.series)

    def program(self, *reached: Host) -> Counting:
        """Return a new program that reaches these nodes, or all."""
        self._programs += 1
        program = Counting(self.sim, f"program{self._programs}", timeout_ms=30_000)
        program.place = program.name
        for host in self.besides(*reached) if reached else ():
            self.sim.network.block(program.place, host.name)
        return program

    def add(self, program: Counting | None = None, *, expected: str = "acknowledged", **options: Any) -> None:
        """Add to the counter, by default from a new program."""
        program = program or self.program()
        with suppress(DynafastError):  # unreachable nodes must not use up the time of the increment
            program.call(lambda call: call.status())
        outcome = program.finish(program.add(self.counted, **{"timeout_s": 2} | options))
        self.expect(outcome == expected or not expected, f"the increment is {expected}, not {outcome}")

    def read(self, program: Counting | None = None, **options: Any) -> View:
        """Read the counter, and check its value."""
        program = program or self.program()
        view = program.finish(program.read(self.counted, **options))
        assert isinstance(view, View)
        return view

    def horizon(self, host: Host) -> folding.Horizon | None:
        """Ask a node for the horizon."""
        found = self.ok(host, Op.HORIZON)
        if found["time_ms"] is None:
            return None
        return folding.Horizon(found["time_ms"], era_name(self.sim.facts.cluster, found["era"]), found["replicas"])

    def attempt(self, begin: Callable[..., Any], *reached: Host) -> None:
        """Run a fold in a new program. It may fail."""
        program = self.program(*reached)
        with suppress(DynafastError):
            program.call(lambda call: call.status())
            program.call(begin)

    def seal(self, at: Host | None = None) -> bool:
        """Let all lanes end, and seal them if a node has a horizon. Return whether it has."""
        self.wait(ENDED_S)
        if (horizon := self.horizon(at or self.replicas[0])) is not None:
            self.attempt(lambda call: folding.seal(call, self.window, horizon))
        return horizon is not None

    def summarise(self, *reached: Host, ahead_ms: int = 0) -> None:
        """Let all lanes end, and have a client of release 0.4.0 summarise them."""
        self.wait(ENDED_S + 1)
        program = self.program(*reached)
        program.call(lambda call: call.status())
        program.call(lambda call: summarise(call, self.series, {}, ahead_ms=ahead_ms))

    def read_around(self, program: Counting, requests: int, meanwhile: Callable[[], object]) -> None:
        """Let a read stand still after so many requests."""

        def interrupted() -> Script[None]:
            exchanges: list[object] = []
            for step in program.read(self.counted):
                yield step
                if isinstance(step, Exchange) and step.settled and step not in exchanges:
                    exchanges.append(step)
                    if len(exchanges) == requests:
                        yield Sleep(20 * SECOND)

        task = program.spawn(interrupted())
        self.wait(0.5)
        meanwhile()
        self.expect(not task.done, "the read is still in progress")
        self.until(lambda: task.done, "the read ends")
        self.expect(task.error is None, f"the read succeeds: {task.error}")

    def step_clocks(self, skew_ms: int) -> None:
        """Step all system clocks, and let the cluster follow if it can."""
        for host in self.hosts:
            host.set_clock(skew_ms)
        self.wait(2)

    def finish(self) -> None:
        """See `ScenarioCluster`."""
        for host in self.hosts:
            host.starved = False
        self.heal()
        program = self.program()
        program.finish(program.check_windows(self.counted))
        super().finish()


# ---- lanes


def increment_after_a_delete(cluster: CounterCluster) -> None:
    """A counter is deleted while a client has an open lane. Its next increment adds only its own amount."""
    program = cluster.program()
    program.finish(program.check_delete(cluster.program(), MS))


def increment_after_a_collected_delete(cluster: CounterCluster) -> None:
    """The same holds once GC has taken the lane's tombstone."""
    program = cluster.program()
    program.finish(program.check_delete(cluster.program(), 30 * SECOND))


def increments_beside_a_frozen_home(cluster: CounterCluster) -> None:
    """The home freezes under an open lane. No increment waits until it is suspected, and a lane is continued again."""
    cluster.use(MANUAL._replace(lease_min_ms=60_000, lease_max_ms=60_000))
    program = cluster.program()
    cluster.add(program)
    cluster.replicas[0].running.pause()
    began_ns = cluster.world.now
    for _ in range(6):
        cluster.expect(program.finish(program.add(cluster.counted, timeout_s=2)) == "acknowledged", "it is counted")
    cluster.expect(cluster.world.now - began_ns < 300 * MS, "no increment waits for the home")
    cluster.replicas[0].running.resume()
    cluster.wait(2)
    cluster.expect(len(cluster.read().lanes) == 2, "the freeze costs one lane")


def increment_after_a_delete_beside_a_frozen_home(cluster: CounterCluster) -> None:
    """The client must notice the delete by itself, since the key's home cannot."""
    program = cluster.program()
    cluster.add(program)
    home = cluster.holders(Series("deleted").items.head)[0].running
    other = cluster.program()
    cluster.add(other)
    home.pause()
    program.finish(program.check_delete(other, MS))
    home.resume()


def increment_after_a_delete_that_its_home_has_missed(cluster: CounterCluster) -> None:
    """The home is cut off, and stores a put with the deleted total. That must not count once the home is back."""
    # A home that has just started would ask the other replicas before it takes the put.
    cluster.wait(3)
    series = Series("deleted", tuning=LASTING)
    home = cluster.holders(series.items.head)[0]
    program = cluster.program()
    other = cluster.program(*cluster.besides(home))
    other.call(lambda call: call.status())
    program.finish(program.check_delete(other, MS, before_delete=lambda: cluster.part([home])))
    cluster.heal()
    view = program.call(lambda call: calls.read(call, series, {"r": 3}))
    cluster.expect(view.value() == 1, f"only the last increment counts, not {view.value()}")


def counter_on_both_sides(cluster: CounterCluster) -> None:
    """Both sides of a partition add to a window, and each reads its own increments. Afterwards all of them count."""
    cluster.use(MANUAL._replace(delay_ms=HOUR_MS), HOUR_MS)
    small = [cluster.replicas[0], cluster.fallbacks[0]]
    cluster.cut_off(small)
    for side in (small, cluster.besides(*small)):
        program = cluster.program(*side)
        for _ in range(3):
            cluster.add(program, timeout_s=10)
        shown = cluster.read(program).value()
        own = sum(increment.amount for increment in cluster.counted.increments[-3:])
        cluster.expect(shown == own, "a side reads its own increments")


def increment_refused_between_two_others(cluster: CounterCluster) -> None:
    """The lane's next put must not contain an amount that was refused."""
    cluster.use(MANUAL._replace(lease_min_ms=60_000, lease_max_ms=60_000))
    program = cluster.program()
    cluster.add(program, pw=3)
    cluster.take_down(cluster.replicas[2])
    cluster.add(program, expected="refused", pw=3)
    cluster.heal()
    cluster.add(program, pw=3)


def shared_put_outlasts_its_sender(cluster: CounterCluster) -> None:
    """Two increments share a put, whose sender runs out of time. The other one sends it again, to the same lane."""
    program = cluster.program()
    cluster.add(program)
    for host in cluster.hosts:
        host.slow = 400
    first = program.spawn(program.add(cluster.counted))
    cluster.wait(0.001)
    later = [program.spawn(program.add(cluster.counted, timeout_s=limit_s)) for limit_s in (0.6, 5)]
    cluster.as_soon_as(lambda: first.done, "the first increment ends")
    for host in cluster.hosts:
        host.slow = 3000
    cluster.until(lambda: all(task.done for task in later), "the other increments end")
    outcomes = [task.result for task in later]
    cluster.expect(outcomes == ["uncertain", "acknowledged"], f"only the sender's outcome is unknown: {outcomes}")


def old_total_returns_as_a_sibling(cluster: CounterCluster) -> None:
    """A stranded retry brings back an earlier total of a lane, which is higher than the present one."""
    cluster.use(MANUAL._replace(lease_min_ms=60_000, lease_max_ms=60_000))
    program = cluster.program()
    cluster.add(program)
    [first] = cluster.read().lanes
    cluster.add(program, sign=-1)
    key, value = cluster.series.items.wire_key(first.name), encode((first.number, first.total))
    program.call(lambda call: call.put(key, value))


def increment_after_its_lane_was_sealed(cluster: CounterCluster) -> None:
    """A client misses a step of the cluster's time, and adds to a lane that has been sealed."""
    cluster.use(MANUAL._replace(lease_min_ms=20_000, lease_max_ms=20_000))
    program = cluster.program()
    cluster.add(program)
    cluster.step_clocks(40_000)
    cluster.expect(cluster.seal(), "there is a horizon")
    cluster.add(program, expected="")
    cluster.add(program)


def increment_expires_in_a_step(cluster: CounterCluster) -> None:
    """A client knows of a step of the cluster's time before the key's home, which follows while it syncs the put."""
    cluster.use(Tuning(), 600_000)
    program = cluster.program()
    cluster.add(program)
    for host in cluster.hosts:
        host.set_clock(HOUR_MS)
        host.slow = 1000
    memory = memory_of(program.core)
    ahead = memory.time() + HOUR_MS
    for _ in range(8):  # one of these is in flight during the step
        memory.hear(ahead)
        memory.lanes.clear()  # or the next total would bring the increment back
        program.finish(program.add(cluster.counted))
    for host in cluster.hosts:
        host.slow = 1
    cluster.add(program)
    cluster.read()


def window_keeps_its_early_increments(cluster: CounterCluster) -> None:
    """The items of a window last as long as it can be read, and then all of them expire."""
    cluster.use(Tuning(), 10_000)
    cluster.add()
    cluster.wait(9)
    program = cluster.program()
    program.finish(program.check_windows(cluster.counted))
    cluster.step_clocks(120_000)
    cluster.until(lambda: not any(host.disk.object_keys() for host in cluster.hosts), "the window is gone")


# ---- reads and resets


def lanes_deleted_during_a_read(cluster: CounterCluster) -> None:
    """Lanes are sealed and deleted after a reader has seen the base. It must look at the base again."""
    cluster.use(MANUAL._replace(page_count=2))
    for _ in range(5):
        cluster.add()
    cluster.read_around(
        cluster.program(), 4, lambda: [cluster.seal() for _ in range(3)]
    )  # PING, check, first page, head


def reset_during_a_read(cluster: CounterCluster) -> None:
    """An increment and a reset come between two pages of a read. It must not subtract what it has not added."""
    cluster.use(MANUAL._replace(page_count=2, lease_min_ms=60_000, lease_max_ms=60_000))
    writer = cluster.program()
    cluster.add(writer)
    for _ in range(4):
        cluster.add()

    def add_and_reset() -> None:
        cluster.add(writer)
        writer.finish(writer.reset(cluster.counted))

    cluster.read_around(cluster.program(), 5, add_and_reset)


def concurrent_resets(cluster: CounterCluster) -> None:
    """Two programs reset a counter at once. They take its increments away once, and later ones count."""
    programs = [cluster.program(), cluster.program()]
    for program in programs:
        cluster.add(program)
    tasks = [program.spawn(program.reset(cluster.counted)) for program in programs]
    cluster.until(lambda: all(task.done for task in tasks), "the resets end")
    cluster.add()


# ---- the horizon and seals


def _add_at_fallbacks(cluster: CounterCluster) -> None:
    cluster.cut_off(cluster.fallbacks)
    cluster.add(cluster.program(*cluster.fallbacks), timeout_s=4)
    cluster.wait(2)


def increment_waits_as_a_hint(cluster: CounterCluster) -> None:
    """Only fallbacks have an increment. They respond to everything, but are too busy to deliver it."""
    _add_at_fallbacks(cluster)
    for host in cluster.fallbacks:
        host.starved = True
    cluster.unite()
    cluster.settle()
    cluster.seal()


def increment_waits_on_dead_fallbacks(cluster: CounterCluster) -> None:
    """Only fallbacks have an increment, and they are down. No seal may pass it, and no summary may hide it."""
    cluster.add()
    _add_at_fallbacks(cluster)
    cluster.kill(*cluster.fallbacks)
    cluster.unite()
    cluster.seal()
    cluster.summarise()
    cluster.read()
    cluster.heal()
    cluster.wait(1)
    cluster.seal()
    cluster.read(is_final=True)


def nodes_restart_after_their_promise(cluster: CounterCluster) -> None:
    """Two idle nodes promise a time, and restart where nobody tells them the time. Then they degrade an increment."""
    cluster.add()
    cluster.wait(15)
    cluster.expect(cluster.seal(), "there is a horizon")
    cluster.part(cluster.fallbacks)
    for host in cluster.fallbacks:
        host.lose_power(whole_tail=True)
    cluster.start(*cluster.fallbacks)
    cluster.until(lambda: all(host.node.serves for host in cluster.fallbacks), "the nodes serve")
    cluster.add(cluster.program(*cluster.fallbacks), timeout_s=4, degrade=True)


def open_lane_beside_a_seal(cluster: CounterCluster) -> None:
    """A seal leaves out a lane that still takes increments."""
    cluster.use(MANUAL._replace(lease_min_ms=20_000, lease_max_ms=20_000))
    program = cluster.program()
    cluster.add(program)
    cluster.expect(cluster.seal(), "there is a horizon")
    cluster.add(program)


def increment_on_one_replica(cluster: CounterCluster) -> None:
    """A degraded increment is on one replica, which had no space for hints. The other two cannot seal without it."""
    alone = cluster.replicas[2]
    cluster.cut_off([alone])
    cluster.add(cluster.program(alone), timeout_s=4, degrade=True)
    cluster.wait(6)
    replica = alone.node.cluster.replica
    for target in sorted(replica.hints.pending):
        for key, _, digest in pack(replica, replica.hints.keys(target, b"", 10)).items:
            replica.hints.end(target, key, digest)
    cluster.unite([alone], cluster.fallbacks)
    cluster.wait(2)
    cluster.expect(cluster.seal(cluster.fallbacks[0]), "there is a horizon")


def copy_during_a_seal(cluster: CounterCluster) -> None:
    """A mirror copies the base before a seal, and the lanes after it. Later the lanes are deleted."""
    cluster.use(MANUAL._replace(delay_ms=10_000))
    cluster.add()
    began_ns, copied = cluster.world.now + 1, cluster.read()
    cluster.expect(cluster.seal(), "there is a horizon")
    copied.lanes = _stored(cluster).lanes
    cluster.counted.check(copied, began_ns)
    cluster.wait(10)
    cluster.seal()
    cluster.expect(not _stored(cluster).lanes, "only the base is left")


def _stored(cluster: CounterCluster) -> View:
    program = cluster.program()
    view: View = program.call(lambda call: scan(call, cluster.window, {}, 0))
    cluster.expect(view.reach == NEVER, "the range is complete")
    return view


@shaped(nodes=6, regions=2, distance_ms=80)
def fold_across_distant_regions(cluster: CounterCluster) -> None:
    """A client that has no time for the other region does not wait for it. One that has gets the counter folded."""
    for _ in range(3):
        cluster.add()
    cluster.wait(ENDED_S + 1)
    cluster.counted.series = Series("views", 0, LARGE_PAGES)
    hasty = Counting(cluster.sim, "hasty", timeout_ms=1000, region=0)
    hasty.call(lambda call: call.status())
    began_ns = cluster.world.now
    cluster.read(hasty)
    took_ns = cluster.world.now - began_ns
    patient = Counting(cluster.sim, "patient", region=0)
    patient.finish(patient.check_fold(cluster.counted))
    cluster.expect(took_ns < 80 * MS, "a read without time for a fold stays in its region")


# ---- summaries, which only clients of release 0.4.0 write


def summary_on_the_small_side(cluster: CounterCluster) -> None:
    """A summary lacks an increment of the other side. After the split it counts, although no seal is possible."""
    cluster.add()
    small = [cluster.replicas[0], cluster.fallbacks[0]]
    cluster.cut_off(small)
    cluster.add(cluster.program(*cluster.besides(*small)), timeout_s=4)
    cluster.wait(2)
    cluster.summarise(*small)
    cluster.unite()
    cluster.settle()
    cluster.kill(cluster.fallbacks[1])
    cluster.read(r=3, is_final=True)


def summary_from_the_future(cluster: CounterCluster) -> None:
    """A node whose clock has leapt makes a client summarise an hour ahead. Later increments show at once."""
    cluster.add()
    cluster.summarise(ahead_ms=HOUR_MS)
    cluster.add()
    cluster.read()


# ---- rate limits


def _limiter(program: Counting, history: CounterHistory, calls: int, counts: list[int]) -> Script[None]:
    for _ in range(calls):
        count = yield from program.add_and_get(history)
        counts.append(count or 0)


def limiter_at_the_end_of_a_window(cluster: CounterCluster) -> None:
    """An increment goes to one window, and its read begins in the next. It gets the count of the first."""
    cluster.use(Tuning(), 2000)
    program = cluster.program()
    cluster.add(program)
    for host in cluster.hosts:
        host.slow = 100
    cluster.wait((-memory_of(program.core).time() % 2000 - 5) / 1000)
    program.finish(program.add_and_get(cluster.counted))


def limiter_in_a_burst(cluster: CounterCluster) -> None:
    """Twenty tasks of one program share their puts. Each gets a count of its own, so a limit of 5 admits five."""
    program = cluster.program()
    counts: list[int] = []
    tasks = [program.spawn(_limiter(program, cluster.counted, 1, counts)) for _ in range(20)]
    cluster.until(lambda: all(task.done for task in tasks), "the calls end")
    cluster.expect(sorted(counts) == list(range(1, 21)), f"the counts differ: {sorted(counts)}")


@shaped(nodes=3)
def limiter_while_a_node_fails(cluster: CounterCluster) -> None:
    """Three programs with four tasks each share a limiter, whose first replica dies. No call fails."""
    cluster.use(Tuning(), 600_000)
    counts: list[int] = []
    programs = [cluster.program() for _ in range(3)]
    tasks = [program.spawn(_limiter(program, cluster.counted, 8, counts)) for program in programs * 4]
    cluster.as_soon_as(lambda: len(counts) > 30, "a third of the calls end")
    cluster.kill(cluster.replicas[0])
    cluster.until(lambda: all(task.done for task in tasks), "the calls end")
    cluster.expect(all(counts), "each call gets a count")


# ---- eras


def counter_across_a_clock_reset(cluster: CounterCluster) -> None:
    """A counter is sealed while all clocks are an hour ahead, and then ``reset-clock`` sets the cluster's time back.

    A reader and a writer keep running throughout, and the writer has missed the step.
    """
    cluster.use(MANUAL._replace(lease_min_ms=60_000, lease_max_ms=60_000))
    writer, reader = cluster.program(), cluster.program()
    cluster.add(writer)
    cluster.step_clocks(HOUR_MS)
    cluster.add()
    cluster.expect(cluster.seal(), "there is a horizon")
    cluster.read(reader)
    for host in cluster.hosts:
        host.set_clock(0)
        reset_clock(host)
    cluster.restart(*cluster.hosts)
    cluster.wait(2)
    cluster.add(w=3)
    cluster.read(reader, is_final=True)
    writer.finish(writer.add(cluster.counted))
    cluster.add(writer)
    cluster.grow()
    cluster.step_clocks(120_000)
    cluster.expect(cluster.seal(), "there is a horizon in the new era")
    cluster.add(cluster.program(cluster.hosts[-1]), timeout_s=10)
    cluster.expect(
        len(cluster.read(reader).unfolded()) == 2, "only the newest lane, and that from the future, are open"
    )
