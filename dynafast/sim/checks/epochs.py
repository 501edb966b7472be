"""Checks that GC epochs separate what was sent before a collection from what comes after it.

`dynafast.sim.checks.margin` lets a tombstone go once every seat has a later epoch than its old values. That is safe
only if nodes refuse what was sent in an earlier one, and if each replica had the tombstone before its epoch rose.
"""

from collections.abc import Iterator
from typing import Any

from dynafast._ext.data.gc import HOLDS_SAME
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.traffic import Served

# The requests that carry records or ask for votes, each with the place of the sender's epoch among its fields.
EPOCH_AT = {
    **dict.fromkeys((Op.STORE, Op.REPLACE), 3),
    **dict.fromkeys((Op.MERGE, Op.OFFER, Op.PREPARE, Op.ACCEPT, Op.PROPOSE, Op.GC_PROMISE, Op.GC_ACCEPT), 1),
    Op.HINT: 0,
}
_STEPS = frozenset({Op.GC_VERIFY, Op.GC_BARRIER, Op.GC_REAP})

Tombstone = tuple[bytes, bytes, bytes]  # the id of a node, an object key, and the digest of its record


class EpochWatch:
    """Compares the requests that nodes have granted with the GC epoch in which they arrived."""

    ops = _STEPS.union(EPOCH_AT)

    def __init__(self) -> None:
        self._verified: dict[Tombstone, int] = {}  # the epoch in which the node first confirmed that it has each

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        place = EPOCH_AT.get(request.op)
        if place is not None:
            if request.fields[place] < request.epoch and response[0] != Op.ERROR:
                _fail(request, f"which was sent in GC epoch {request.fields[place]}")
        elif request.op in _STEPS and response[0] == Op.OK:
            self._follow_step(request, response[2])

    def _follow_step(self, request: Served, result: Any) -> None:
        if request.op is Op.GC_VERIFY:
            epoch, _, verdicts = result
            for tombstone, verdict in zip(_tombstones(request), verdicts, strict=True):
                if verdict == HOLDS_SAME:
                    self._verified.setdefault(tombstone, epoch)
        elif request.op is Op.GC_REAP:
            for tombstone in _tombstones(request):
                if self._verified.get(tombstone, request.epoch) >= request.epoch:
                    _fail(request, f"but has not verified {tombstone[1][8:]!r} in an earlier GC epoch")
        elif request.fields[0] <= request.epoch:
            _fail(request, "although that does not raise its GC epoch")


def _tombstones(request: Served) -> Iterator[Tombstone]:
    keys, digests, _ = request.fields
    for number, key in enumerate(keys):
        yield request.host.id, key, digests[8 * number : 8 * number + 8]


def _fail(request: Served, why: str) -> None:
    detail = f"in GC epoch {request.epoch}, {request.host.name} grants a {request.op.name}, {why}"
    raise ViolationError("collected-safely", detail)
