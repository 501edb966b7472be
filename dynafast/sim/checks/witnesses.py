"""Checks that each response to a client rests on enough seats, by the messages that its node has really been sent.

While replicas are equal, a quorum that is too small gives the right result. So this check ignores the result. It counts
the *witnesses* of a request: its node, and the peers that were asked after it had arrived, and have responded.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from dynafast._ext.keys import item_key
from dynafast._ext.states import StatePage
from dynafast.protocol import ATOMIC_PREFIX, Op, cursor_parts, partition_at
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import rests
from dynafast.sim.checks.ownership import own_seats
from dynafast.sim.checks.pages import PAGES, partitions_read, regions_read, seats_to_read, voting_regions
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import ENTRY
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served

# A message is about a stored key, or about a range of the partition with this number.
Subject = bytes | int

VOTES = (Op.FETCH, Op.STORE, Op.REPLACE, Op.PREPARE, Op.ACCEPT, Op.PROPOSE)
BULK_VOTES = (Op.SLICE, Op.LIST, Op.SAME_ROOTS, Op.MATCH, Op.CONFIRM, Op.LOAD, Op.GC_PROMISE, Op.GC_ACCEPT)
DECISIONS = ("conflict", "fenced")  # errors that tell a client what state an atomic key has


class Witness(NamedTuple):
    """The label of a node's host, and the seats that the node has stated, as bits."""

    label: str
    seats: int


class WitnessWatch:
    """Follows which seats have responded to each node, and checks that those were the responders' own."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        # For each machine that has asked about a subject: when the last request arrived to which a witness responded.
        self._heard: defaultdict[tuple[Host, Subject], dict[Witness, int]] = defaultdict(dict)
        # When a machine last left a subject to another node, whose response is checked instead.
        self._relayed_ns: dict[tuple[Host, Subject], int] = {}
        self._checks: dict[Op, Callable[[Served, list[Any]], None]] = {
            **dict.fromkeys((Op.GET, Op.PUT), self._check_receipt),
            **dict.fromkeys((Op.CHANGE, Op.GET_FOR_UPDATE), self._check_agreement),
            **dict.fromkeys((Op.RANGE, Op.SLOPPY_RANGE), self._check_range),
            **dict.fromkeys(PAGES, self._check_page),
            **dict.fromkeys((Op.APPLY, Op.APPLY_PAGE), self._check_applied),
            Op.SCAN: self._check_scan,
            Op.STATES: self._check_states,
        }
        self.ops = (*VOTES, *BULK_VOTES, *self._checks, Op.SETTLE)

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""
        if request.op not in VOTES and (asker := request.asker) is not None:
            for subject in self._relayed(request):
                self._relayed_ns[asker, subject] = request.arrived_ns

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        op = request.op
        if response[0] == Op.ERROR:
            if op is Op.CHANGE and response[2] in DECISIONS:
                self._check_agreement(request, response)
        elif op in VOTES:
            self._note(request, request.fields[0], response[2])
        elif op in BULK_VOTES:
            for subject, seats in self._votes(request, response[2]):
                self._note(request, subject, seats)
        elif op in self._checks:
            self._checks[op](request, response)

    # ---- the messages of peers

    def _relayed(self, request: Served) -> Iterable[Subject]:
        """Return the subjects that a peer's request leaves to this node."""
        op, fields = request.op, request.fields
        if op in (Op.GET, Op.PUT):
            return fields[:1]
        if op in (Op.CHANGE, Op.GET_FOR_UPDATE):
            return [ATOMIC_PREFIX + fields[0]]
        if op in (Op.RANGE, Op.SLOPPY_RANGE):
            return [self._partition_of_items(request)]
        if op in (Op.APPLY, Op.APPLY_PAGE):
            return _applied_keys(request)
        if op is Op.SETTLE:
            return [key[8:] for key in fields[0]]
        return range(self._sim.options.partitions) if op in PAGES else ()

    def _votes(self, request: Served, result: Any) -> Iterator[tuple[Subject, int]]:
        """Yield each subject of a response, with the seats that it states."""
        op, fields = request.op, request.fields
        if op is Op.SLICE:
            yield self._sim.partition(fields[0]), result[0]
        elif op is Op.LIST:
            yield fields[0], result[0]
        elif op is Op.SAME_ROOTS:
            yield from zip((partition for partition, _ in fields[0]), result, strict=True)
        elif op is Op.MATCH:
            for (after, *_), (seats, *_) in zip(fields[3], result, strict=False):
                yield partition_at(int.from_bytes(after[:8], "big"), self._sim.options.partitions), seats
        elif op is Op.CONFIRM:
            for (key, _), (seats, said) in zip(fields[1], result[1], strict=True):
                yield key[8:], 0 if said is False else seats
        elif op is not Op.LOAD:
            yield from zip((key[8:] for key in fields[0]), result, strict=True)
        elif fields[0] == "read":
            for (key, _), (seats, _) in zip(fields[3], result[1], strict=True):
                yield key[8:], seats
        elif fields[0] == "prepare":
            yield from zip((key[8:] for key in fields[3][1]), result[1][0], strict=True)

    def _note(self, request: Served, subject: Subject, seats: int) -> None:
        host, asker = request.host, request.asker
        if seats & ~self._own_seats(request, subject):
            detail = f"in a response to {request.op.name}, {host.name} states seats of {subject!r} that it lacks"
            raise ViolationError("statements-true", detail)
        if asker is not None:
            heard, witness = self._heard[asker, subject], Witness(host.label, seats)
            heard[witness] = max(heard.get(witness, 0), request.arrived_ns)

    def _own_seats(self, request: Served, subject: Subject) -> int:
        """Return the seats that a node can have had during a request. If its entry has changed, it can have had any."""
        host = request.host
        if not rests(host, ENTRY + host.id, request.arrived_ns):
            return (1 << self._sim.facts.replicas) - 1
        return own_seats(host, subject if isinstance(subject, int) else self._sim.partition(subject))

    # ---- the responses to clients

    def _expect(self, request: Served, subject: Subject, count: int, region: int | None = None) -> list[Witness]:
        """Check that the witnesses have so many seats, in one *region* or in all. Return them; none after a relay."""
        host, since_ns = request.host, request.arrived_ns
        if self._relayed_ns.get((host, subject), -1) >= since_ns:
            return []
        witnesses = [Witness(host.label, self._own_seats(request, subject))]
        witnesses += [witness for witness, at_ns in self._heard[host, subject].items() if at_ns >= since_ns]
        seats = 0
        for witness in witnesses:
            seats |= witness.seats
        if region is not None:
            size = self._sim.options.replicas
            seats = seats >> size * region & (1 << size) - 1
        if seats.bit_count() < count:
            _fail(request, subject, f"{count} seats, but has heard only {seats.bit_count()}")
        return witnesses

    def _expect_majority(self, request: Served, subject: Subject) -> None:
        self._expect(request, subject, len(self._sim.voting_seats) // 2 + 1, self._sim.facts.primary_region)

    def _check_receipt(self, request: Served, response: list[Any]) -> None:
        key, options = request.fields[0], request.fields[-1] or {}
        needed, replicas, primaries, *_ = response[4 if request.op is Op.GET else 5]
        is_local = max(options.get(name, 0) for name in ("r", "w", "pr", "pw", "dw")) <= self._sim.options.replicas
        witnesses = self._expect(request, key, primaries, request.host.region if is_local else None)
        hosts = len({witness.label for witness in witnesses})
        if 0 < hosts < min(needed, replicas):
            _fail(request, key, f"{needed} hosts, but has heard only {hosts}")

        # A receipt counts nodes. Two workers of a host both have seats while one hands its own to the other.
        nodes = len(set(witnesses))
        if 0 < nodes < replicas:
            _fail(request, key, f"{replicas} nodes, but has heard only {nodes}")

    def _check_agreement(self, request: Served, _response: list[Any]) -> None:
        # A leader may find the outcome of a retry in its memory.
        if not (request.fields[-1] or {}).get("repeat"):
            self._expect_majority(request, ATOMIC_PREFIX + request.fields[0])

    def _partition_of_items(self, request: Served) -> int:
        key, options = request.fields
        mark = ATOMIC_PREFIX if (options or {}).get("atomic") else b""
        return self._sim.partition(mark + item_key(key, b""))

    def _check_range(self, request: Served, response: list[Any]) -> None:
        partition = self._partition_of_items(request)
        _, _, _, replicas, *fallbacks = response[2]
        self._expect(request, partition, replicas - sum(fallbacks))
        if (request.fields[1] or {}).get("atomic"):
            self._expect_majority(request, partition)

    def _check_scan(self, request: Served, response: list[Any]) -> None:
        began, ended = (request.fields[0] or {}).get("cursor"), response[2]["cursor"]
        first = 0 if began is None else cursor_parts(began)[0]
        for partition in range(first, self._sim.options.partitions if ended is None else cursor_parts(ended)[0]):
            self._expect(request, partition, response[2]["replicas"])

    def _check_states(self, request: Served, response: list[Any]) -> None:
        for key, state in zip(request.fields[0], response[2]["states"], strict=True):
            if state is not None:
                self._expect_majority(request, key)

    def _check_page(self, request: Served, response: list[Any]) -> None:
        for partition in partitions_read(self._sim, request, response[2]):
            for region in regions_read(self._sim, request):
                self._expect(request, partition, seats_to_read(self._sim), region)

    def _check_applied(self, request: Served, response: list[Any]) -> None:
        """Check the first step of an APPLY, which must see every write that the second is to replace."""
        writer, _ = request.fields
        for key, is_applied in zip(_applied_keys(request), response[2]["applied"], strict=True):
            if is_applied:
                self._expect_majority(request, key)
            # A standby has only the writes of its mirror, which a majority has.
            if is_applied and writer[0] is None:
                for region in voting_regions(self._sim):
                    self._expect(request, key, seats_to_read(self._sim), region)


def _applied_keys(request: Served) -> list[bytes]:
    states = request.fields[1]
    return list(StatePage(states).keys()) if request.op is Op.APPLY_PAGE else [state[0] for state in states]


def _fail(request: Served, subject: Subject, lack: str) -> None:
    about = f"partition {subject}" if isinstance(subject, int) else repr(subject)
    raise ViolationError("quorum-is-heard", f"for a {request.op.name} of {about}, {request.host.name} needs {lack}")
