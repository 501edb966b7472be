"""Checks proposals: whom a seat trusts, what a leader denies, and which outcomes a state forgets.

Each mistake shows in an outcome only after further faults: a removal, a client that does not retry, or a slow retry.
"""

from collections import Counter
from typing import Any

from xxhash import xxh3_64_intdigest

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import Register, register_of
from dynafast._ext.data.record import Record
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import states
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served

DENIALS = ("unavailable", "no-seat", "store-error")  # errors of a leader that say that nothing was done
SHORT_LIST_COUNT = 8  # a state with fewer changes has had no need to drop a recent one


class ProposalWatch:
    """Follows each proposal and each CHANGE that a node receives."""

    ops = (Op.PROPOSE, Op.ACCEPT, Op.CHANGE, Op.APPLY, Op.APPLY_PAGE)

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._copies: Counter[bytes | None] = Counter()  # write id -> how many requests have carried it
        self._first_leaders: dict[int, Host | None] = {}  # the name of a change -> who has first proposed it
        self._seatless: list[Served] = []  # each PROPOSE in flight whose leader had no seat when it arrived
        self._has_copied_states = False  # a restore or a mirror has written, which replaces the whole list of a key

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""
        if request.op is Op.CHANGE:
            self._copies[request.fields[3]] += 1
            return
        if request.op in (Op.APPLY, Op.APPLY_PAGE):
            self._has_copied_states = True
            return
        proposal = request.fields[3 if request.op is Op.PROPOSE else 2]
        register = register_of(Record.decode(dumps(proposal)))
        if not self._has_copied_states:
            _check_forgotten(request.fields[0], register)
        for name, _, _ in register.changes:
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


def _check_forgotten(key: bytes, register: Register) -> None:
    """Check that a state with a short list has forgotten no change whose sender may still retry it."""
    is_recent = register.forgotten + from_ms(TIMEOUT_MAX_MS) > register.version
    if register.forgotten and is_recent and len(register.changes) < SHORT_LIST_COUNT:
        detail = f"a state of {key!r} lists only {len(register.changes)} changes, and has forgotten a recent one"
        raise ViolationError("outcomes-kept", detail)


def _lacks_seat(request: Served) -> bool:
    """Whether a node sees no voting seat at the leader of a PROPOSE. One removal could then take its promise."""
    cluster, leader = request.host.node.cluster, request.end.far.owner.host
    holders = cluster.voters.holders[cluster.partition_of(stored_as(request.fields[0]))]
    return leader.id not in [peer.id for peer in holders]
