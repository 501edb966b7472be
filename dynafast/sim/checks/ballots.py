"""Checks each vote on an atomic key against the ballots that the voter's disk had when the request arrived.

A wrong vote breaks linearizability only if a rival's agreement crosses it at the worst moment. The rules are those of
"Atomic keys" in docs/internals/peer-protocol.md, and hold for single keys and for pages alike.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from dynafast._ext.data.atomic import ACCEPTED, is_atomic_key
from dynafast._ext.data.record import Record
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.votes import PROMISED, STATES_PER_PROMISE
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.traffic import Served


class Ballot(NamedTuple):
    """What a request asks about one object key.

    Attributes:
        promise: the promise that the node is to give, or 0.
        state: the ballot of the state that it is to accept, or 0.
        base: the latest state that the leader knows, or None if the node is to tell it.
    """

    key: bytes
    promise: int = 0
    state: int = 0
    base: int | None = None


class BallotWatch:
    """Notes which of the votes that a request asks for are forbidden, and fails if the node gives one."""

    ops = (Op.PREPARE, Op.ACCEPT, Op.PROPOSE, Op.GC_PROMISE, Op.GC_ACCEPT, Op.LOAD)

    def __init__(self) -> None:
        # For each request in flight: the forbidden votes, by their place in the request, each with the reason.
        self._forbidden: dict[Served, dict[int, str]] = {}

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""
        for place, ballot in enumerate(_ballots(request)):
            held = request.host.disk.context(ballot.key) if is_atomic_key(ballot.key) else None
            if held and (reason := _objection(ballot, held)):
                self._forbidden.setdefault(request, {})[place] = f"on {ballot.key[8:]!r}, although {reason}"

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        for place, reason in self._forbidden.pop(request, {}).items():
            if response[0] != Op.ERROR and _seats(request, response)[place]:
                raise ViolationError("votes-are-legal", f"{request.host.name} grants a {request.op.name} {reason}")


def _objection(ballot: Ballot, held: dict[int, int]) -> str | None:
    """Say why a node whose record has the context *held* may not vote, or return None."""
    promised, accepted = held.get(PROMISED, 0), held.get(ACCEPTED, 0)
    if 0 < ballot.promise <= max(promised, accepted):
        return "it has promised or accepted that ballot, or a higher one"
    if ballot.state and (_promise_of(ballot.state) < promised or ballot.state < accepted):
        return "it has promised or accepted a higher ballot"
    if ballot.base is not None and accepted > ballot.base:
        return "it has accepted a state that the leader has missed"
    return None


def _promise_of(state: int) -> int:
    return state - state % STATES_PER_PROMISE


def _state_in(context: Iterable[Sequence[int]]) -> int:
    return next((counter for actor, counter, _ in context if actor == ACCEPTED), 0)


def _ballots(request: Served) -> list[Ballot]:
    """Return what a request asks about each of its keys."""
    op, fields = request.op, request.fields
    if op is Op.PREPARE:
        return [Ballot(stored_as(fields[0]), promise=fields[2])]
    # On the wire, a record ends with its context and its versions.
    if op is Op.ACCEPT:
        return [Ballot(stored_as(fields[0]), state=_state_in(fields[2][-2]))]
    if op is Op.PROPOSE:
        state = _state_in(fields[3][-2])
        return [Ballot(stored_as(fields[0]), _promise_of(state), state, fields[2])]
    if op is Op.GC_PROMISE:
        keys, _, promise, states = fields
        bases = [int.from_bytes(states[at : at + 8], "big") for at in range(0, len(states), 8)]
        return [Ballot(key, promise, base=base) for key, base in zip(keys, bases, strict=True)]
    if op is Op.GC_ACCEPT:
        return _proposals(fields[0], fields[2])
    step, _, _, rows = fields
    if step == "prepare":
        return [Ballot(key, promise=rows[0]) for key in rows[1]]
    return _proposals(*rows) if step == "accept" else []


def _proposals(keys: list[bytes], records: list[bytes]) -> list[Ballot]:
    return [Ballot(key, state=_state_in(Record.decode(data).context)) for key, data in zip(keys, records, strict=True)]


def _seats(request: Served, response: list[Any]) -> Any:
    """Return the seats with which a node has voted on each key of a request."""
    if request.op is Op.LOAD:
        return response[2][1][0]
    return response[2] if request.op in (Op.GC_PROMISE, Op.GC_ACCEPT) else response[2:3]
