"""Checks what nodes make of a proposal whose fate they cannot see: whom a seat trusts, and what a leader denies.

Either mistake shows in an outcome only after further faults: a removal, or a client that does not retry.
"""

from collections import Counter
from typing import Any

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import register_of
from dynafast._ext.data.record import Record
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import states
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served

DENIALS = ("unavailable", "no-seat", "store-error")  # errors of a leader that say that nothing was done


class ProposalWatch:
    """Follows each proposal and each CHANGE that a node receives."""

    ops = (Op.PROPOSE, Op.ACCEPT, Op.CHANGE)

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._copies: Counter[bytes | None] = Counter()  # write id -> how many requests have carried it
        self._first_leaders: dict[int, Host | None] = {}  # the name of a change -> who has first proposed it
        self._seatless: list[Served] = []  # each PROPOSE in flight whose leader had no seat when it arrived

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""
        if request.op is Op.CHANGE:
            self._copies[request.fields[3]] += 1
            return
        proposal = request.fields[3 if request.op is Op.PROPOSE else 2]
        for name, _, _ in register_of(Record.decode(dumps(proposal))).changes:
            self._first_leaders.setdefault(name, request.asker)
        if request.op is Op.PROPOSE and _lacks_seat(request):
            self._seatless.append(request)

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if request.op is Op.CHANGE and response[0] == Op.ERROR and response[2] in DENIALS:
            self._check_denial(request, response[2])
        elif request.op is Op.PROPOSE and request in self._seatless:
            self._seatless.remove(request)
            if response[0] != Op.ERROR and _lacks_seat(request):
                detail = f"{request.host.name} trusts a leader without a seat of {request.fields[0]!r}"
                raise ViolationError("quorums-overlap", detail)

    def _check_denial(self, request: Served, code: str) -> None:
        """Check that no disk lists a change whose only copy was refused."""
        key, _, _, write_id, options = request.fields
        if write_id is None or self._copies[write_id] > 1 or options.get("repeat"):
            return
        name = xxh3_64_intdigest(write_id)
        # A relay that leads its retry itself has a second copy, which no CHANGE has carried.
        if request.asker is not None and self._first_leaders.get(name) is request.asker:
            return
        for host in self._sim.hosts:
            if host is request.asker and name not in self._first_leaders:  # its own proposal is still on its way
                continue
            for record in states(host, stored_as(ATOMIC_PREFIX + key)) or ():
                if any(listed == name for listed, _, _ in register_of(record).changes):
                    detail = f"{request.host.name} responds {code} to a change of {key!r} that {host.name} has stored"
                    raise ViolationError("refused-is-nothing", detail)


def _lacks_seat(request: Served) -> bool:
    """Whether a node sees no voting seat at the leader of a PROPOSE. One removal could then take its promise."""
    cluster, leader = request.host.node.cluster, request.end.far.owner.host
    holders = cluster.voters.holders[cluster.partition_of(stored_as(request.fields[0]))]
    return leader.id not in [peer.id for peer in holders]
