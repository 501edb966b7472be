"""Runs the schedules of many seeds, in batches that share their clusters, and adds up what they find."""

import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from dynafast.sim.coverage import watching
from dynafast.sim.explore.adversary import Adversary
from dynafast.sim.explore.oracle import EXCEPTIONS, Finding
from dynafast.sim.explore.schedule import Schedule, Shape
from dynafast.sim.explore.shrink import shrink
from dynafast.sim.explore.trial import Rig, Trial, replay
from dynafast.sim.registry import injected
from dynafast.sim.run import seldom_collected

BATCH_COUNT = 1000


class Example(NamedTuple):
    """A schedule with a finding. Its seed is the last of *seeds*, and the others ran before it in its batch."""

    finding: Finding
    schedule: Schedule
    seeds: range


@dataclass(slots=True)
class Tally:
    """What some schedules have shown.

    Attributes:
        failed: the schedules with a finding that is not a documented exception.
        collected: the schedules in which GC removed the key.
        findings: how many schedules had each finding. *examples* has the shortest of them.
        outcomes: the number of calls by their kind, whether their schedule drew a fault, and their outcome.
        reached: how many schedules have reached each rule.
    """

    schedules: int = 0
    failed: int = 0
    collected: int = 0
    cpu_s: float = 0.0
    findings: Counter[str] = field(default_factory=Counter)
    examples: dict[str, Example] = field(default_factory=dict)
    outcomes: Counter[tuple[str, bool, str]] = field(default_factory=Counter)
    reached: Counter[str] = field(default_factory=Counter)

    def add(self, other: Tally) -> None:
        """Add the tally of further schedules."""
        self.schedules += other.schedules
        self.failed += other.failed
        self.collected += other.collected
        self.cpu_s += other.cpu_s
        self.findings += other.findings
        self.outcomes += other.outcomes
        self.reached += other.reached
        for example in other.examples.values():
            self.offer(example)

    def offer(self, example: Example) -> None:
        """Keep an example if it is the shortest of its finding."""
        known = self.examples.get(example.finding.name)
        if known is None or len(example.schedule.steps) < len(known.schedule.steps):
            self.examples[example.finding.name] = example


@seldom_collected()
def explore(
    seeds: range,
    faults: Collection[str] | None = None,
    bugs: Collection[str] = (),
    regions: int = 0,
    *,
    primary: bool = False,
) -> Tally:
    """Run one batch of seeds."""
    tally, began_s = Tally(schedules=len(seeds)), time.process_time()
    rigs: dict[Shape, Rig] = {}
    reached: set[str] = set()
    with watching(reached), injected(bugs):
        for seed in seeds:
            adversary = Adversary(seed, faults, regions, primary=primary)
            shape = adversary.setup.shape
            # GC and the sweep would work through the keys of all earlier trials.
            shares_rig = {"gc", "ahead"}.isdisjoint(adversary.faults)
            rig = rigs.pop(shape) if shares_rig and shape in rigs else Rig(shape)
            trial = Trial(rig, adversary.setup)
            try:
                findings = trial.run(adversary.steps(trial))
            except Exception as error:
                error.add_note(f"A check has crashed at seed {seed}, in this schedule: {trial.schedule}")
                raise
            if shares_rig and trial.is_sound:
                rigs[shape] = rig
            tally.reached.update(reached)
            reached.clear()
            tally.collected += trial.collected
            tally.failed += has_failure(findings)
            for kind, outcome in trial.history.outcomes:
                tally.outcomes[kind, bool(adversary.faults), outcome] += 1
            for finding in findings:
                tally.findings[finding.name] += 1
                tally.offer(Example(finding, trial.schedule, range(seeds.start, seed + 1)))
    tally.cpu_s = time.process_time() - began_s
    return tally


def has_failure(findings: Iterable[Finding]) -> bool:
    """Whether any of the findings is not a documented exception."""
    return any(finding.name not in EXCEPTIONS for finding in findings)


def batches(first: int, count: int | None, minutes: float | None) -> Iterator[range]:
    """Yield batches of seeds from *first* on, until there were *count* seeds or *minutes* have passed."""
    began_s, end = time.monotonic(), first + (sys.maxsize if count is None else count)
    for start in range(first, end, BATCH_COUNT):
        yield range(start, min(start + BATCH_COUNT, end))
        if minutes is not None and time.monotonic() - began_s >= 60 * minutes:
            return


def shrunk(example: Example, bugs: Collection[str] = ()) -> Example | None:
    """Return an example with a minimal schedule; None if it fails only after the earlier seeds of its batch."""

    def find(schedule: Schedule) -> Finding | None:
        return next((finding for finding in replay(schedule) if finding.name == example.finding.name), None)

    with injected(bugs):
        if find(example.schedule) is None:
            return None
        schedule = shrink(example.schedule, lambda candidate: find(candidate) is not None)
        return Example(find(schedule) or example.finding, schedule, example.seeds)
