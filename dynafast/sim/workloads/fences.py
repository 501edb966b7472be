"""Programs that write atomic keys with fencing tokens. A key must refuse lower tokens than it has seen, permanently.

Most of their writes leave no value: they delete one, let it expire, or change nothing.
"""

from contextlib import suppress
from functools import partial
from random import Random

from dynafast._ext.data.atomic import register_of
from dynafast.client import atomic_calls
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import SECOND
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task

FENCE_HOLDS = "fence-holds"
KEYS = 8
PAUSE_NS = 2 * SECOND
WRITES = (
    partial(atomic_calls.change, action="set", argument=b"brief", ttl=1),
    partial(atomic_calls.change, action="set", argument=b"conflicting", version=1),
    partial(atomic_calls.change, action="expire", ttl=1),
    partial(atomic_calls.change, action="delete"),
)


class FencingUsers:
    """So many programs, which share some keys."""

    def __init__(self, sim: SimulatedCluster, count: int) -> None:
        self._sim = sim
        self._issued = 0
        # For each key, the highest token that it has surely seen.
        self._seen = {b"fenced-%d" % number: 0 for number in range(KEYS)}
        self.tasks: list[Task] = []
        for number in range(count):
            program = Program(sim, f"fenced{number}", timeout_ms=sim.options.habits.timeout_ms)
            self.tasks.append(program.spawn(self._work(program, sim.world.random(program.name))))

    def _work(self, program: Program, rng: Random) -> Script[None]:
        while self._sim.may_continue():
            if not self._sim.is_lull:
                with suppress(DynafastError):
                    yield from self._write(program, rng)
            yield Sleep(rng.randrange(1, PAUSE_NS))
        program.core.close()

    def _write(self, program: Program, rng: Random) -> Script[None]:
        """Write with a new token, or with one that is out of date."""
        key = rng.choice(list(self._seen))
        seen = self._seen[key]
        self._issued += 1
        token = seen - 1 if seen > 1 and rng.random() < 0.3 else self._issued
        try:
            yield from program.calling(partial(rng.choice(WRITES), key=key, fence=token))
        except RefusedError as error:
            if error.code != "conflict":
                raise
        else:
            if token < seen:
                raise ViolationError(FENCE_HOLDS, f"{key!r} has accepted the token {token} after {seen}")
        self._seen[key] = max(self._seen[key], token)

    def check(self) -> None:
        """Check that the converged cluster has kept each key's token."""
        for key, seen in self._seen.items():
            record = merged_record(self._sim, ATOMIC_PREFIX + key) if seen else None
            kept = 0 if record is None else register_of(record).fence
            if kept < seen:
                raise ViolationError(FENCE_HOLDS, f"{key!r} has seen the token {seen}, but keeps {kept}")
