"""Reduces a failing schedule until no single step or option can be left out."""

from collections.abc import Callable, Iterator

from dynafast.sim.explore.schedule import Begin, Schedule, Step


def shrink(schedule: Schedule, fails: Callable[[Schedule], bool]) -> Schedule:
    """Return a part of *schedule* for which *fails* is still true."""
    while True:
        before = schedule
        for simplify in (_without_tail, _without_client, _without_step, _without_option):
            position = 0
            while position < len(candidates := list(simplify(schedule))):
                if fails(candidates[position]):
                    schedule = candidates[position]
                else:
                    position += 1
        if schedule == before:
            return schedule


def _without_tail(schedule: Schedule) -> Iterator[Schedule]:
    """Cut off the end. A trial delivers by itself what is still in flight."""
    for part in (2, 4, 8):
        if cut := len(schedule.steps) // part:
            yield schedule._replace(steps=schedule.steps[:-cut])


def _without_client(schedule: Schedule) -> Iterator[Schedule]:
    for begin in reversed(schedule.steps):
        if isinstance(begin, Begin):
            yield schedule._replace(steps=tuple(step for step in schedule.steps if begin.client not in str(step)))


def _without_step(schedule: Schedule) -> Iterator[Schedule]:
    for position in reversed(range(len(schedule.steps))):
        yield _replaced(schedule, position)


def _without_option(schedule: Schedule) -> Iterator[Schedule]:
    for name, default in schedule.setup._field_defaults.items():
        if name != "atomic" and getattr(schedule.setup, name) != default:
            yield schedule._replace(setup=schedule.setup._replace(**{name: default}))
    for position, step in enumerate(schedule.steps):
        if isinstance(step, Begin):
            for name, default in step._field_defaults.items():
                if getattr(step, name) != default:
                    yield _replaced(schedule, position, step._replace(**{name: default}))


def _replaced(schedule: Schedule, position: int, *steps: Step) -> Schedule:
    return schedule._replace(steps=(*schedule.steps[:position], *steps, *schedule.steps[position + 1 :]))
