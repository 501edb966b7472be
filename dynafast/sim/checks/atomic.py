"""The history of an atomic key: what its users asked and were told, and the check that this is linearizable.

A history is linearizable if there is an order of its operations that explains every result, and in which an operation
that had ended comes before those that began later (Herlihy and Wing, 1990). The check searches for such an order. Its
cost grows with the operations that overlap or have no outcome, and hardly with the length of the history.

Linearizability lets a change with an unknown outcome take effect at any later time. The guarantees do not: once a
client was told that the outcome is unknown, the change cannot follow that client's next operation with a known outcome.
"""

from bisect import bisect_left
from dataclasses import dataclass, field, replace

from dynafast.sim.checks.clocks import ClockWatch
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.orders import FOREVER, Event, State, explain
from dynafast.sim.machines.world import MS

COMES_LATER = "nothing-comes-later"
OPERATIONS_MAX = 50  # on one key, unless it is hot
SHOWN_MAX = 50  # operations in the message of a failure
VALUE_SHOWN_MAX = 40  # characters of each value there
SEARCHED_MAX = 2_000_000  # states of a search; longer ones are given up


@dataclass(slots=True, eq=False)
class Operation:
    """One read or change of an atomic key.

    Attributes:
        kind: ``get``, ``set``, ``delete`` or ``add``; ``insert`` or ``remove`` for a member of a collection; or
            ``end``, when a value may end by itself.
        value: what a get has found or a set writes, in decimal the number to add, or the value that may end.
        expected: for a change that depends on a version: the value with that version. Empty: it does not.
        outcome: ``ok``, ``conflict`` or ``unknown``.
        result: what the user was told of a delete or an add; of a collection, its size before and after.
        offset_ns: how far the clock from which the TTL counts was ahead, at least.
        client: who has made it, if that client makes one operation at a time.
        sender: the process that has stamped it. That is the node of a Redis client, and None for the Python client.
        given_up_ns: when the client was told that the outcome is unknown.
    """

    kind: str
    started_ns: int
    value: bytes | None = None
    expected: tuple[bytes | None, ...] = ()
    ttl_ns: int = 0
    ended_ns: int = FOREVER
    outcome: str = "unknown"
    result: int | tuple[int, int] | None = None
    offset_ns: int = 0
    client: str = ""
    sender: object = None
    given_up_ns: int = FOREVER

    def settles(self, earlier: Operation) -> bool:
        """Whether an *earlier* change, which was given up, must take effect before this operation or never.

        Another sender does not know of that change. So its operation counts only if it has changed the key.
        """
        if self.client != earlier.client or self.started_ns < earlier.given_up_ns or self.ended_ns == FOREVER:
            return False
        has_changed = self.outcome == "ok" and (self.kind in ("set", "add") or (self.kind == "delete" and self.result))
        return self.sender == earlier.sender or bool(has_changed)

    def effect(self, state: State) -> State | None:
        """See `Effect`. The state is a tuple of the key's value."""
        [value] = state
        if self.kind in ("get", "end"):
            return None if value != self.value else state if self.kind == "get" else (None,)
        if self.outcome == "conflict":
            return None if self.expected == state else state
        if self.expected and self.expected != state:
            return None
        if self.kind == "set":
            return (self.value,)
        known = self.outcome == "ok"
        if self.kind in ("insert", "remove"):
            before, member = set(value or b""), set(self.value or b"")
            members = before | member if self.kind == "insert" else before - member
            return None if known and self.result != (len(before), len(members)) else (bytes(sorted(members)) or None,)
        if self.kind == "delete":
            return None if known and bool(self.result) != (value is not None) else (None,)
        number = int(value or b"0") + int(self.value or b"0")
        return None if known and self.result != number else (b"%d" % number,)


@dataclass(slots=True)
class AtomicHistory:
    """The operations on one atomic key."""

    key: bytes
    clocks: ClockWatch
    counts: bool  # whether its users only add to it
    collection: str | None = None  # the type of a key that holds one, see `dynafast.sim.workloads.collections`
    operations: list[Operation] = field(default_factory=list)

    def begin(self, operation: Operation) -> None:
        """Note that a user begins an operation."""
        if operation.ttl_ns:
            operation.offset_ns = self.clocks.lowest(operation.started_ns)
        self.operations.append(operation)

    def check(self, now_ns: int) -> bool:
        """Raise ViolationError if the history is not linearizable. Return False if the search gave up."""
        self.clocks.refresh()
        for operation in self.operations:
            self._check_end(operation)
        ends = [
            Operation("end", self.clocks.first_reached(one.started_ns + one.offset_ns + one.ttl_ns), one.value)
            for one in self.operations
            if one.ttl_ns
        ]
        operations = [*self.operations, *ends]
        explained = linearizable(operations)
        if explained is False:
            times = [*sorted(one.ended_ns for one in operations if one.ended_ns < now_ns), now_ns]
            first = bisect_left(times[:-1], True, key=lambda ns: linearizable(known_at(operations, ns)) is False)
            shown = "; ".join(map(describe, known_at(self.operations, times[first])[-SHOWN_MAX:]))
            detail = f"no order explains what {self.key!r} has shown by {times[first] / MS:.3f}: {shown}"
            raise ViolationError(COMES_LATER if has_late_change(operations) else "linearizable", detail)
        return explained is not None

    def _check_end(self, read: Operation) -> None:
        if read.kind != "get" or read.value is None:
            return
        for write in self.operations:
            if not write.ttl_ns or write.value != read.value or write.outcome != "ok":
                continue
            expiry_ns = write.ended_ns + self.clocks.highest(write.ended_ns) + write.ttl_ns
            if read.started_ns + self.clocks.lowest(read.started_ns, read.ended_ns) > expiry_ns:
                raise ViolationError("ended-is-gone", f"{read.value!r} of {self.key!r} is returned after its expiry")


def known_at(operations: list[Operation], time_ns: int) -> list[Operation]:
    """Return a history as it was at some time, when the *operations* in flight had no outcome yet."""
    return [
        one if one.ended_ns <= time_ns else replace(one, ended_ns=FOREVER, outcome="unknown", result=None)
        for one in operations
        if one.started_ns <= time_ns
    ]


def linearizable(operations: list[Operation]) -> bool | None:
    """Whether an order of *operations* explains their outcomes; None: the search takes too long."""
    events = {
        one: _event(one) for one in _without_unread_values(operations) if one.kind != "get" or one.outcome == "ok"
    }
    for one, event in events.items():
        if one.given_up_ns != FOREVER and (later := [other for other in events if other.settles(one)]):
            closing = events[min(later, key=lambda other: other.ended_ns)]
            closing.closes += (event,)
            event.alike = event.alike, closing
    return explain(list(events.values()), (None,), SEARCHED_MAX)


def has_late_change(operations: list[Operation]) -> bool:
    """Whether a history that is not `linearizable` would be, if changes that were given up could come at any time."""
    return bool(linearizable([replace(one, given_up_ns=FOREVER) for one in operations]))


def _event(one: Operation) -> Event:
    event = Event("", one.effect, one.started_ns, one.ended_ns, reads=one.kind == "get" or one.outcome == "conflict")
    if one.ended_ns == FOREVER:
        event.alike = one.kind, None if one.kind == "delete" else one.value, one.expected
    return event


def _without_unread_values(operations: list[Operation]) -> list[Operation]:
    """Give one common value to the sets whose values no other operation depends on."""
    if any(one.kind in ("add", "insert", "remove") for one in operations):
        return operations
    read = {one.value for one in operations if one.kind in ("get", "end")}
    read.update(value for one in operations for value in one.expected)
    unread = {one: one.value for one in operations if one.kind == "set" and one.value not in read}
    common = next(iter(unread.values()), None)
    return [replace(one, value=common) if one in unread else one for one in operations]


def describe(one: Operation) -> str:
    """Return an operation as text, for the message of a failure."""
    end = "" if one.ended_ns == FOREVER else f"{one.ended_ns / MS:.3f}"
    if one.given_up_ns != FOREVER:
        end = f"({one.given_up_ns / MS:.3f})"
    expected = f" for {one.expected[0]!r:.{VALUE_SHOWN_MAX}}" if one.expected else ""
    what = f"{one.kind} {one.value!r:.{VALUE_SHOWN_MAX}}{expected}"
    return f"{one.started_ns / MS:.3f}-{end} {one.client} {what}: {one.outcome} {one.result or ''}".strip()
