"""Tenants that write while an operator sets and clears their limits. What a limit refuses must never be written.

Each write has a key of its own, so the converged cluster shows whether it has taken effect.
"""

from contextlib import suppress
from functools import partial
from itertools import count
from random import Random
from typing import Any

from dynafast._ext.data.atomic import register_of
from dynafast.client import atomic_calls
from dynafast.client.calls import Call
from dynafast.errors import DynafastError, LimitError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import RedisConnection

REFUSED_IS_UNWRITTEN = "limited-is-not-written"
DELETE_IS_FREE = "deletes-pass-limits"
PATTERNS = ("tenant/*/", "tenant/0/")
LIMITS: tuple[dict[str, Any], ...] = (
    {"writes": 1, "reads": 1},
    {"bytes_per_second": 20},
    {"read_only": True},
    {"read_only": True, "duration": 1},
    {"stored": 40},
)
OPERATOR_PAUSE_NS = 3 * SECOND
TENANT_PAUSE_NS = 400 * MS
CLEARED_SHARE = 0.3
_REFUSALS = (b"-THROTTLED", b"-LIMITED")


class Tenants:
    """So many tenants, and their operator."""

    def __init__(self, sim: SimulatedCluster, number: int) -> None:
        self._sim = sim
        self._refused: list[bytes] = []
        self.tasks: list[Task] = []
        for tenant in range(number):
            program = Program(sim, f"tenant{tenant}", timeout_ms=sim.options.habits.timeout_ms)
            self.tasks.append(program.spawn(self._work(program, tenant, sim.world.random(program.name))))
        if number:
            operator = Program(sim, "limits")
            self.tasks.append(operator.spawn(self._operate(operator, sim.world.random(operator.name))))

    def _operate(self, program: Program, rng: Random) -> Script[None]:
        while self._sim.may_continue():
            pattern = rng.choice(PATTERNS)
            with suppress(DynafastError):
                if rng.random() < CLEARED_SHARE:
                    yield from program.calling(partial(Call.clear_limit, prefix=pattern))
                else:
                    yield from program.calling(partial(Call.set_limit, prefix=pattern, **rng.choice(LIMITS)))
            yield Sleep(rng.randrange(1, OPERATOR_PAUSE_NS))
        program.core.close()

    def _work(self, program: Program, tenant: int, rng: Random) -> Script[None]:
        for number in count():
            if not self._sim.may_continue():
                break
            key = b"tenant/%d/%d" % (tenant, number)
            if not self._sim.is_lull:
                with suppress(DynafastError):
                    yield from rng.choice((self._put, self._set, self._delete, self.transact))(program, key)
            yield Sleep(rng.randrange(1, TENANT_PAUSE_NS))
        program.core.close()

    def _put(self, program: Program, key: bytes) -> Script[None]:
        try:
            yield from program.calling(lambda call: call.put(key, b"value"))
        except LimitError:
            self._refused.append(key)

    def _set(self, program: Program, key: bytes) -> Script[None]:
        try:
            yield from program.calling(partial(atomic_calls.change, key=key, action="set", argument=b"value"))
        except LimitError:
            self._refused.append(ATOMIC_PREFIX + key)

    def _delete(self, program: Program, key: bytes) -> Script[None]:
        try:
            yield from program.calling(partial(atomic_calls.change, key=key, action="delete"))
        except LimitError as error:
            raise ViolationError(DELETE_IS_FREE, f"the delete of {key!r} was refused: {error}") from None

    def transact(self, program: Program, key: bytes) -> Script[None]:
        """Write a key in a Redis transaction."""
        hosts = self._sim.running or self._sim.hosts
        connection = RedisConnection(program.core.random.choice(hosts))
        replies = yield from connection.pipeline([(b"SELECT", b"1"), (b"MULTI",), (b"SET", key, b"value"), (b"EXEC",)])
        connection.close()
        if replies and replies[-1].startswith(_REFUSALS):
            self._refused.append(ATOMIC_PREFIX + key)

    @property
    def refusals(self) -> int:
        """How many writes a limit has refused."""
        return len(self._refused)

    def check(self) -> None:
        """Check that the converged cluster has no value of a refused write."""
        for key in self._refused:
            record = merged_record(self._sim, key)
            if record is None:
                continue
            if register_of(record).value if key.startswith(ATOMIC_PREFIX) else record.shown_at(0):
                raise ViolationError(REFUSED_IS_UNWRITTEN, f"{key!r} has the value of a write that a limit has refused")
