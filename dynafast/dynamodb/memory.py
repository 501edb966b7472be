"""A driver of steps that keeps everything in memory, in virtual time. For tests and for the simulator's scenarios."""

from bisect import bisect_left, insort
from dataclasses import dataclass
from random import Random
from typing import Any

from dynafast.dynamodb.items import times
from dynafast.dynamodb.steps import (
    Address,
    Context,
    Follow,
    InTurn,
    Operation,
    Pause,
    Read,
    ReadAll,
    ReadRange,
    Start,
    Step,
    Together,
    Write,
    interpret,
    perform,
)

START_S = 1_800_000_000.0


@dataclass(slots=True)
class _Held:
    value: bytes
    version: int
    expires: float | None


class Memory:
    """The atomic items of a cluster that never fails. Time passes only by `advance` and by pauses.

    Attributes:
        clock_error_s: by how much the system clocks of the gateways are ahead.
    """

    def __init__(self, seed: int = 0) -> None:
        self.now = START_S
        self.clock_error_s = 0.0
        self._random = Random(seed)  # noqa: S311 - must be repeatable
        self._tables: dict[str, Any] = {}
        self._items: dict[Address, _Held] = {}
        self._sorted: list[Address] = []
        self._version = 0

    def context(self, request_id: str | None = None, *, own_cache: bool = False) -> Context:
        """Return the context of a request. With *own_cache* it is that of a new gateway."""
        tables = {} if own_cache else self._tables
        arrived = None if request_id is None else self.now
        return Context(self._time, lambda: self.now, self._random, tables, request_id=request_id, arrived=arrived)

    def _time(self) -> float:
        return times.present(self.now, lambda: self.now + self.clock_error_s)

    def advance(self, seconds: float) -> None:
        """Let time pass."""
        self.now += seconds

    def contents(self) -> dict[Address, bytes]:
        """Return everything that is stored and has not expired."""
        return {address: held.value for address in self._sorted if (held := self._live(address))}

    def run[T](self, operation: Operation[T]) -> T:
        """Run an operation to its end, and return its result."""
        steps, result = sequential(operation), None
        try:
            while True:
                result = self.perform(steps.send(result))
        except StopIteration as stop:
            value: T = stop.value
            return value

    def perform(self, step: Step) -> Any:
        """Return the result of a step that holds no operations."""
        match step:
            case Read(address):
                held = self._live(address)
                return (held.value, held.version) if held else (None, 0)
            case Write():
                return self._write(step)
            case ReadRange():
                return self._read_range(step)
            case Follow():
                return self._follow(step)
            case Pause(seconds):
                return self.advance(seconds)
        raise TypeError(f"pass {step} through sequential()")

    def _follow(self, step: Follow) -> tuple[list[tuple[Address, bytes | None]], bytes]:
        """Return at once, and without deletions. A cursor is a version."""
        after = self._version if step.cursor is None else int(step.cursor)
        step.cursor = b"%d" % self._version
        changed = [one for one in self._sorted if one.key.startswith(step.prefix) and self._items[one].version > after]
        return [(address, self._items[address].value) for address in changed], step.cursor

    def _live(self, address: Address) -> _Held | None:
        held = self._items.get(address)
        return held if held and (held.expires is None or self.now < held.expires) else None

    def _write(self, step: Write) -> int | None:
        held = self._live(step.address)
        if step.version not in (None, held.version if held else 0):
            return None
        if step.value is None:
            if self._items.pop(step.address, None):
                del self._sorted[bisect_left(self._sorted, step.address)]
            return 0
        if step.address not in self._items:
            insort(self._sorted, step.address)
        self._version += 1
        self._items[step.address] = _Held(step.value, self._version, step.ttl and self.now + step.ttl)
        return self._version

    def _has_items(self, key: bytes) -> bool:
        first = bisect_left(self._sorted, Address(key, b""))
        return first < len(self._sorted) and self._sorted[first].key == key

    def _read_range(self, step: ReadRange) -> tuple[list[tuple[bytes, bytes, int]], bytes | None]:
        step.empty = {key for key in step.ahead if not self._has_items(key)}
        start = Address(step.key, step.start)
        stop = Address(step.key + b"\0", b"") if step.stop is None else Address(step.key, step.stop)
        if step.cursor is not None and step.reverse:
            stop = Address(step.key, step.cursor)
        elif step.cursor is not None:
            start = Address(step.key, step.cursor + b"\0")
        found = self._sorted[bisect_left(self._sorted, start) : bisect_left(self._sorted, stop)]
        page = (found[::-1] if step.reverse else found)[: step.limit]
        rows = [(address.name, held.value, held.version) for address in page if (held := self._live(address))]
        return rows, page[-1].name if len(page) < len(found) else None


def sequential[T](operation: Operation[T]) -> Operation[T]:
    """Return an operation without `Together`, `ReadAll` and `InTurn`: their parts run in order. Starts nothing."""
    return interpret(operation, _unfold)


def _unfold(step: Step) -> Operation[Any]:
    if isinstance(step, InTurn):
        return (yield from sequential(step.operation))
    if isinstance(step, Start):
        return False
    if isinstance(step, ReadAll):
        step = Together([perform(read) for read in step.reads])
    if not isinstance(step, Together):
        return (yield step)
    results, errors = [], []
    for operation in step.operations:
        try:
            results.append((yield from sequential(operation)))
        except Exception as error:  # noqa: BLE001 - raised once the others have ended
            errors.append(error)
    if errors:
        raise errors[0]
    return results
