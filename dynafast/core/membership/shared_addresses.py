"""Keeps a machine from becoming two hosts by accident, since its disk could then acknowledge a write alone.

A member sees only addresses. Machines behind one NAT address look like one, so a node that names its host is admitted.
"""

from collections.abc import Collection
from typing import NamedTuple

from dynafast.core.cluster.entries import Entry
from dynafast.errors import RefusedError
from dynafast.protocol.messages import Applicant
from dynafast.text.hosts import machine_of


class _Occupant(NamedTuple):
    host: str
    address: str


class SharedAddresses:
    """Compares the address of each new node with those of the members, and of the nodes that are about to join.

    Args:
        reserve_ns: for how long a node that has passed the check counts, although it is not a member.
    """

    def __init__(self, reserve_ns: int) -> None:
        self._reserve_ns = reserve_ns
        self._expected_until: dict[_Occupant, int] = {}

    def check(self, request: Applicant, entries: Collection[Entry], now_ns: int) -> None:
        """Raise RefusedError if the default host of a new node would be a further host at its address."""
        address = request.get("address", "")
        machine = machine_of(address)
        if machine is None:
            return
        applicant = _Occupant(str(request.get("host")), address)
        self._expected_until = {one: until for one, until in self._expected_until.items() if until > now_ns}
        here = [entry for entry in entries if machine_of(entry.address) == machine]
        if not request.get("has_host") and not any(_continues(request, entry) for entry in here):
            occupants = [_Occupant(entry.host, entry.address) for entry in here if entry.member]
            occupants += [one for one in self._expected_until if machine_of(one.address) == machine]
            _check_alone(applicant, occupants, machine)
        self._expected_until[applicant] = now_ns + self._reserve_ns


def _continues(request: Applicant, entry: Entry) -> bool:
    """Whether the new node adds no host beside *entry*, because it joins or replaces that node's host."""
    replaced = request.get("replace") or request.get("replace_host")
    return replaced in (entry.name, entry.host) or (entry.member and entry.host == request.get("host"))


def _check_alone(applicant: _Occupant, occupants: Collection[_Occupant], machine: str) -> None:
    # If the new node has taken a host's very port, that host no longer runs at this address.
    displaced = {one.host for one in occupants if one.address == applicant.address}
    others = sorted({one.host for one in occupants} - displaced - {applicant.host})
    if others:
        raise RefusedError(
            f"host {others[0]} has the address {machine} too, so one machine could acknowledge a write alone. "
            f"If this node is on that machine, pass --host {others[0]}. "
            f"To let it count as another machine, as behind NAT, pass --host {applicant.host}",
            {"setting": "host"},
            code="config-mismatch",
        )
