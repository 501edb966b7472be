"""Checks a copy of a cluster, such as a restored backup: each key must have a state that the source had meanwhile.

What the source had is known from what its clients were told. The copy of a key must pass as a strict read that began
and ended with the copying, so it reflects each write that was acknowledged before, and none that began afterwards.
"""

from dataclasses import replace
from functools import partial
from typing import Any

from dynafast._ext.data.atomic import register_of
from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks import excuses, judge
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.history import KeyHistory, Reading, ViolationError
from dynafast.sim.checks.invariants import merged_record, until_restored
from dynafast.sim.checks.losses import Losses
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.collections import members_of


def state_of(site: SimulatedCluster, key: bytes, now: int) -> tuple[list[tuple[bytes, int]], tuple[int, ...]]:
    """Return the values that outlast *now* with their expiries, and an atomic key's version, fence and kind.

    Without a value, only the fence counts.
    """
    record = merged_record(site, key) or Record()
    if not key.startswith(ATOMIC_PREFIX):
        rows: list[Any] = sorted(record.shown_at(now), key=lambda row: (row[2], row[0], row[1]))
        return [(row[4], row[5] if len(row) > 5 else 0) for row in rows], ()
    register = register_of(record)
    if register.value is None or register.is_over(now):
        return [], (0, register.fence, False)
    return [(register.value, register.end)], (register.version, register.fence, register.collection)


class Period:
    """The time from now until `end`, in which the cluster *source* is copied.

    Args:
        source: the cluster.
        sloppy: whether the copy must also have the writes that were acknowledged with the help of fallbacks.
    """

    def __init__(self, source: SimulatedCluster, *, sloppy: bool = False) -> None:
        self._source, self._began_ns = source, source.world.now
        self._readings = {history.key: history.begin_read() for history in source.histories}
        if sloppy:
            self._readings = {one.key: replace(self._readings[one.key], must=one.acked) for one in source.histories}

    def allow_for_lag(self, lag_ms: int) -> None:
        """Require no write of another region than the primary within the lag that the copy admits."""
        source = self._source
        since_ns = self._began_ns - lag_ms * MS
        # While the voting seats move, the primary's own writes have to reach them too.
        voting = None if source.options.moves_votes else source.facts.primary_region
        for history in source.histories:
            if (reading := self._readings.get(history.key)) is not None:
                late = [write for write in history.writes if write.region != voting and write.acked_ns >= since_ns]
                self._readings[history.key] = history.without(reading, sum(write.bit for write in late))

    def end(self) -> Period:
        """Note that the copying has ended."""
        source = self._source
        self._ended_ns = source.world.now
        self._histories = [object.__new__(KeyHistory) for _ in source.histories]
        for frozen, history in zip(self._histories, source.histories, strict=True):
            vars(frozen).update(vars(history), writes=history.writes[:], losses=Losses(history.losses.events[:]))
        return self

    def check(self, target: SimulatedCluster, invariant: str) -> None:
        """Check the keys of the source's clients in *target*, all of whose nodes are up."""
        try:
            for history in self._histories:
                self._check_key(history, self._readings.get(history.key) or Reading(0, 0, 0, {}), target)
            for atomic in self._source.atomics:
                excuse = excuses.for_restored_key(self._source, ATOMIC_PREFIX + atomic.key, self._ended_ns)
                if not excuses.granted(excuse):
                    self._check_atomic(until_restored(self._source, atomic), target)
        except ViolationError as error:
            when = f"from {self._began_ns / MS:.3f} to {self._ended_ns / MS:.3f} ms"
            raise ViolationError(invariant, f"the copy that was made {when} violates {error}", error.history) from None

    def _check_key(self, history: KeyHistory, reading: Reading, target: SimulatedCluster) -> None:
        found, seen = [], 0
        for value, expiry in state_of(target, history.key, target.time)[0]:
            # Two touches that merge the same siblings write the same value, with different expiries.
            same = [write for write in reversed(history.writes) if write.value == value and not write.refused]
            write = min(same, key=lambda write: (write.end != expiry, write.end > 0, not write.touched), default=None)
            if write is None:
                raise ViolationError("values-written", f"nobody had written {value!r}", history)
            judge.check_expiry(history, write, expiry)
            found.append(((name_of(write.id), 1 << 62), write))  # a copy has no dots: it may be a stranded retry's
            seen |= write.bit | write.seen
        with excuses.waiving(excuses.for_stale_read(history, self._began_ns, strict=True)):
            target.clocks.refresh()
            now_ns = target.world.now + target.clocks.highest()  # a value may have expired by the target's clocks
            missable = partial(excuses.for_uncopied_writes, self._source, history)
            judge.check_fresh(history, reading, found, seen, now_ns, missable=missable)

    def _check_atomic(self, history: AtomicHistory, target: SimulatedCluster) -> None:
        """Check that a get could have found the copy's value. One with a TTL may expire sooner or later there."""
        values, marks = state_of(target, ATOMIC_PREFIX + history.key, target.time)
        value, expiry = values[0] if values else (None, 0)
        if marks and marks[2]:
            value, expiry = members_of(value), 0
        horizon = excuses.expiry_horizon(self._source, target)
        others, errors = excuses.for_other_atomic_values(history, value, expiry, horizon), []
        for choice in (value, *others):
            get = Operation("get", self._began_ns, choice, ended_ns=self._ended_ns, outcome="ok")
            try:
                is_checked = replace(history, operations=[*history.operations, get]).check(self._ended_ns)
            except ViolationError as error:
                errors.append(error)
            else:
                excuses.granted(others.get(choice))
                if not is_checked:
                    self._source.unchecked.append(f"the copy of atomic key {history.key!r}")
                return
        raise errors[0]
