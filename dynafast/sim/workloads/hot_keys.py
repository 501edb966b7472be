"""Users who all work on one atomic key, so that it is busy and has a long history.

The other clients move on before a key is busy, and send each request to its home. Here most users are Redis clients
of some node, so several nodes compete to lead. They work in bursts, and move to another node now and then.
"""

from contextlib import suppress
from random import Random

from dynafast.client.calls import Call
from dynafast.errors import DynafastError, RequestError, WriteUncertainError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.atomic import AtomicHistory, Operation
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import check_with_last_read
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task, waits
from dynafast.sim.workloads.redis import RedisConnection

DATABASE = 1  # on the port of ``--resp``, it has the keys of `Client.atomic`
OPERATIONS_MAX = 400  # on one key
LIBRARY_ONE_IN = 3  # users who call the Python client
MOVING = 0.02  # share of the calls after which a user pauses, and a Redis client connects again
LISTING = 0.01  # share of the calls of the Python client that list the keys instead
BURST_PAUSE_NS = 2 * MS
LONG_PAUSE_NS = 1000 * MS
LOCK_KINDS = ("get", "lock", "lock", "delete", "delete", "set")
COUNTER_KINDS = ("get", "add", "add", "add")
_REDIS_COMMANDS = {"get": b"GET", "set": b"SET", "delete": b"DEL", "add": b"INCRBY"}


class HotKeys:
    """So many *users*, who go through a series of keys together. Each key is a lock or a counter."""

    def __init__(self, sim: SimulatedCluster, users: int) -> None:
        self._sim = sim
        self._histories: list[AtomicHistory] = []
        self.tasks: list[Task] = []
        for number in range(users):
            user = Program(sim, f"hot{number}", timeout_ms=sim.options.habits.timeout_ms)
            rng = sim.world.random(user.name)
            self.tasks.append(user.spawn(self._life(user, rng, uses_redis=number % LIBRARY_ONE_IN != 0)))

    def check(self) -> None:
        """Read each key a last time, and check that its history is linearizable."""
        for history in self._histories:
            check_with_last_read(self._sim, history)

    def _history(self) -> AtomicHistory:
        if not self._histories or len(self._histories[-1].operations) >= OPERATIONS_MAX:
            number = len(self._histories)
            key = b"hot-%d" % number
            self._histories.append(AtomicHistory(key, self._sim.clocks, counts=number % 3 == 1))
            self._sim.guarded[key] = None
        return self._histories[-1]

    def _life(self, user: Program, rng: Random, *, uses_redis: bool) -> Script[None]:
        sim, connection = self._sim, None
        while sim.may_continue():
            if rng.random() < MOVING or sim.is_lull:
                if connection is not None:
                    connection.close()
                yield Sleep(rng.randrange(1, LONG_PAUSE_NS))
            elif uses_redis and (connection is None or not connection.is_open):
                connection = RedisConnection(rng.choice(sim.hosts))
                yield from connection.command(b"SELECT", b"%d" % DATABASE)
            elif not uses_redis and rng.random() < LISTING:
                yield from self._list(user)
            else:
                history = self._history()
                history.begin(operation := self._draw(history, user, rng))
                if connection is None:
                    outcome = yield from self._by_library(user, history, operation)
                else:
                    outcome = yield from self._by_redis(connection, history, operation)
                sim.finished(f"hot {operation.kind}", outcome)
                yield Sleep(rng.randrange(1, BURST_PAUSE_NS if outcome in ("ok", "conflict") else LONG_PAUSE_NS))
        if connection is not None:
            connection.close()
        user.core.close()

    def _list(self, user: Program) -> Script[None]:
        """List the keys with ``r=1``, which must not matter. Nobody deletes a counter."""
        counters = (one for one in self._histories if one.counts)
        missing = {one.key for one in counters if any(op.kind == "add" and op.outcome == "ok" for op in one.operations)}
        cursor = None
        with suppress(DynafastError):
            while True:
                steps = Call(user.core, user, min).keys(ATOMIC_PREFIX, cursor, r=1, timeout=None, atomic=True)
                keys, cursor, _ = yield from waits(steps)
                missing -= {key.removeprefix(ATOMIC_PREFIX) for key in keys}
                if cursor is None:
                    break
            if missing:
                raise ViolationError("listed-once", f"a listing of atomic keys lacks {sorted(missing)}")

    def _draw(self, history: AtomicHistory, user: Program, rng: Random) -> Operation:
        now_ns, kind = self._sim.world.now, rng.choice(COUNTER_KINDS if history.counts else LOCK_KINDS)
        if kind in ("lock", "set"):
            value = b"%s-%d" % (user.name.encode(), now_ns)
            return Operation("set", now_ns, value, expected=(None,) if kind == "lock" else ())
        return Operation(kind, now_ns, b"1" if kind == "add" else None)

    def _by_library(self, user: Program, history: AtomicHistory, operation: Operation) -> Script[str]:
        argument = 1 if operation.kind == "add" else operation.value
        options: dict[str, object] = {"version": 0} if operation.expected else {}
        call = Call(user.core, user, min)
        try:
            result, *_ = yield from waits(call.change(history.key, operation.kind, argument, options, timeout=None))
        except DynafastError as error:
            code = error.code if isinstance(error, RequestError) else type(error).__name__
            if code == "conflict":
                return self._end(operation, code)
            if not isinstance(error, WriteUncertainError):
                history.operations.remove(operation)
            return code
        return self._end(operation, "ok", result)

    def _by_redis(self, connection: RedisConnection, history: AtomicHistory, operation: Operation) -> Script[str]:
        words = [_REDIS_COMMANDS[operation.kind], history.key, *filter(None, [operation.value])]
        reply = yield from connection.command(*words, *[b"NX"] * len(operation.expected))
        if reply is None or b"outcome unknown" in reply:
            return "uncertain"
        if reply.startswith(b"-"):
            history.operations.remove(operation)  # the error says that nothing was done
            return "refused"
        if reply.startswith(b"$-1"):
            return self._end(operation, "conflict" if operation.expected else "ok")
        last = reply.split()[-1]
        return self._end(operation, "ok", int(last[1:]) if reply.startswith(b":") else last)

    def _end(self, operation: Operation, outcome: str, result: bytes | int | None = None) -> str:
        operation.ended_ns, operation.outcome = self._sim.world.now, outcome
        if operation.kind == "get" and not isinstance(result, int):
            operation.value = result
        elif operation.kind != "set" and isinstance(result, int):
            operation.result = result
        return outcome
