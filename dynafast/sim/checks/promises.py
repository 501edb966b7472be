"""Checks that no promise leaves a node before its sync.

A power cut just after the response would reveal a broken promise, but a fault at a random time almost never falls
there. So this check asks at each response what such a power cut would take.
"""

from collections.abc import Callable
from typing import Any

from dynafast._ext.codec import dumps
from dynafast._ext.data.atomic import PROMISED
from dynafast._ext.data.feed import LOG_PREFIX
from dynafast._ext.data.record import Record
from dynafast.core.repair.offers import Verdict
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import dots_of, lacks, states
from dynafast.sim.checks.losses import context_of
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import Family

STORED_SYNCED = 1  # a flag of STORED

Condition = Callable[[list[Any], list[Any]], object]  # gets the fields of a request, and the whole response


def _always(_fields: list[Any], _response: list[Any]) -> bool:
    return True


# The responses that follow an fsync, according to docs/internals/peer-protocol.md.
PROMISES: dict[Op, Condition] = {
    **dict.fromkeys((Op.PREPARE, Op.ACCEPT, Op.PROPOSE, Op.GC_PROMISE, Op.GC_ACCEPT), _always),  # votes
    **dict.fromkeys((Op.GIVE, Op.CLAIM, Op.UNCLAIM, Op.PERMIT), _always),  # seats and departures
    **dict.fromkeys((Op.ROUND, Op.REAP, Op.GC_VERIFY, Op.GC_BARRIER, Op.GC_REAP), _always),  # GC
    **dict.fromkeys((Op.ROOTS, Op.TREE, Op.KEYS, Op.PIECES, Op.STREAM, Op.MERGE, Op.HINT), _always),  # copies
    **dict.fromkeys((Op.CONFIRM, Op.MATCH, Op.KEEP_LOG), _always),  # the feed and backups
    **dict.fromkeys((Op.STORE, Op.REPLACE), lambda _fields, response: response[3] & STORED_SYNCED),
    Op.OFFER: lambda _fields, response: Verdict.HAVE in response[2],
    Op.GOSSIP: lambda _fields, response: not response[2],  # it confirms entries, such as a removal
    Op.LOAD: lambda fields, _response: fields[0] in ("write", "prepare", "accept"),
    Op.STANDBY: lambda fields, _response: fields[0] == "merge",
}


class PromiseWatch:
    """Compares the responses of nodes with what their disks have synced."""

    ops = (*PROMISES, Op.FEED, Op.FETCH)

    def requested(self, request: Served) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if request.op is Op.PROPOSE:
            _check_own_promise(request)

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if response[0] == Op.ERROR or not request.host.disk.unsynced_bytes:
            return
        if request.op is Op.FEED:
            _check_position(request, response[2]["position"])
            _check_position(request, response[2]["head"])
        elif request.op is Op.FETCH:
            if request.fields[0].startswith(ATOMIC_PREFIX):
                _check_vote(request, seats=response[2], shown=response[4])
        elif request.op in PROMISES and PROMISES[request.op](request.fields, response):
            _check_synced(request)


def _check_synced(request: Served) -> None:
    """Check that a sync has covered all writes from before a request, and its own if they can be told from others."""
    disk = request.host.disk
    needed = disk.writes if request.is_alone else request.writes
    if disk.synced_writes < needed:
        detail = f"{request.host.name} responds to {request.op.name} before {needed - disk.synced_writes} writes are"
        raise ViolationError("promise-is-synced", f"{detail} synced")


def _check_vote(request: Served, seats: int, shown: object) -> None:
    """Check that a power cut cannot take the record of an atomic key that a seat has shown to a reader."""
    if not seats or shown is None:
        return
    host, key = request.host, stored_as(request.fields[0])
    digest = request.fields[1] if shown is True else Record.decode(dumps(shown)).digest()
    for record in states(host, key, synced=False) or ():
        if record.digest() == digest and lacks(host, key, dots_of(key, record)):
            raise ViolationError("promise-is-synced", f"{host.name} shows a state of {key[8:]!r} that is not synced")


def _check_own_promise(request: Served) -> None:
    """Check that a power cut cannot take from its leader the promise on which a PROPOSE relies."""
    key, _, _, record = request.fields
    leader = request.end.far.owner.host
    promise = [(PROMISED, context_of(Record.decode(dumps(record)))[PROMISED])]
    if lacks(leader, stored_as(key), promise) and not lacks(leader, stored_as(key), promise, synced=False):
        detail = f"{leader.name} proposes a change of {key!r} before its promise is synced"
        raise ViolationError("promise-is-synced", detail)


def _check_position(request: Served, position: bytes) -> None:
    """Check that a power cut cannot take the log entry whose position a consumer of the feed is given."""
    disk, key = request.host.disk, LOG_PREFIX + position
    if disk.last_written(Family.MERKLE, key) is not None and disk.last_synced(Family.MERKLE, key) is None:
        detail = f"{request.host.name} gives out the feed position {position.hex()}, whose entry is not synced"
        raise ViolationError("promise-is-synced", detail)
