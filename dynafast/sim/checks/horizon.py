"""Checks each horizon that a node gives out. It is rule 5 of docs/internals/counters.md.

A wrong horizon loses an increment only if that is acknowledged, or waits as a hint, within the milliseconds in which a
client seals its lane. This check asks whether any such write could exist.
"""

from typing import Any, NamedTuple

from dynafast.protocol import Op
from dynafast.sim.checks.expiry import STEADY
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import rests
from dynafast.sim.checks.ownership import Ownership, own_entry, seats_in
from dynafast.sim.machines.disk import hinted_for
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import Family

ERA = b"clock.era"  # where a data directory keeps how often the cluster's time was set back


class Hint(NamedTuple):
    """When a record became a hint: in virtual time, and by its node's steady time."""

    at_ns: int
    steady_ms: int


class HorizonWatch:
    """Compares each horizon with the saved times and the hints of all members."""

    ops = (Op.HORIZON,)

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        self._hints: dict[tuple[Host, bytes], Hint] = {}

    def stored(self, host: Host, key: bytes, before: bytes | None, after: bytes) -> None:
        """Take an object that the store of a machine has just written."""
        if host.up and hinted_for(after) and not (before and hinted_for(before)):
            self._hints[host, key] = Hint(host.world.now, host.node.cluster.clock.steady_ms)

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if response[0] == Op.ERROR or response[2]["time_ms"] is None:
            return
        horizon_ms = response[2]["time_ms"]
        for host in self._ownership.members():
            # A node without seats may have begun to join after the horizon was found.
            is_bound = seats_in(own_entry(host)) and _number(host, ERA) == response[2]["era"]
            if is_bound and (danger := self._danger(host, horizon_ms)):
                detail = f"{request.host.name} gives out the horizon {horizon_ms}, but {host.name} {danger}"
                raise ViolationError("horizon-is-safe", detail)

    def _danger(self, host: Host, horizon_ms: int) -> str | None:
        """Say how a machine can have a write from before a horizon that its replicas lack, or return None."""
        if _number(host, STEADY) <= horizon_ms:
            return f"could acknowledge a write at {_number(host, STEADY)} after a restart"
        for key, data in host.disk.objects().items():
            hint = self._hints.get((host, key))
            # A hint that has changed may have been delivered, and then brought back by a power cut.
            if hint and hint.steady_ms <= horizon_ms and hinted_for(data) and rests(host, key, hint.at_ns + 1):
                return f"has kept a hint of {key[8:]!r} since before that"
        return None


def _number(host: Host, key: bytes) -> int:
    return int.from_bytes(host.disk.last_synced(Family.META, key) or b"", "big")
