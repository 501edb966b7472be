"""Keeps a machine from becoming two hosts by accident, since its disk could then acknowledge a write alone.

Two nodes seem to be on one machine if they share an address, or a running kernel as containers do. Neither is proof.
Machines behind NAT share an address, and clones of a running virtual machine share the id of its kernel.
So a node that names its host is admitted.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from dynafast.core.cluster.entries import Entry
from dynafast.errors import RefusedError
from dynafast.protocol.messages import Applicant
from dynafast.text.hosts import machine_of


class _Occupant(NamedTuple):
    host: str
    address: str
    kernel: bytes


class SharedAddresses:
    """Compares the address and kernel of each new node with those of the members, and of nodes that are about to join.

    Args:
        reserve_ns: for how long a node that has passed the check counts, although it is not a member.
    """

    def __init__(self, reserve_ns: int) -> None:
        self._reserve_ns = reserve_ns
        self._expected_until: dict[_Occupant, int] = {}

    def check(self, request: Applicant, entries: Collection[Entry], now_ns: int) -> None:
        """Raise RefusedError if the default host of a new node would be a further host on its machine."""
        applicant = _Occupant(str(request.get("host")), request.get("address", ""), request.get("kernel", b""))
        if machine_of(applicant.address) is None:
            return
        self._expected_until = {one: until for one, until in self._expected_until.items() if until > now_ns}
        if not request.get("has_host"):
            self._check_alone(applicant, request, entries)
        self._expected_until[applicant] = now_ns + self._reserve_ns

    def _check_alone(self, applicant: _Occupant, request: Applicant, entries: Collection[Entry]) -> None:
        continued = _continued_hosts(request, entries)
        for sign in _signs(applicant):
            here = [entry for entry in entries if sign in _signs(entry)]
            if any(entry.host in continued for entry in here):
                continue
            occupants: list[Entry | _Occupant] = [entry for entry in here if entry.member]
            occupants += [one for one in self._expected_until if sign in _signs(one)]
            # If the new node has taken a host's very port, that host no longer runs at this address.
            displaced = {one.host for one in occupants if one.address == applicant.address}
            others = {one.host for one in occupants} - displaced - {applicant.host}
            if others:
                raise _refusal(applicant, min(others), sign)


def _signs(node: Entry | _Occupant) -> list[str | bytes]:
    """Return what a node may share with others on its machine. On loopback, nodes stand for machines: nothing."""
    machine = machine_of(node.address)
    if machine is None:
        return []
    return [machine, node.kernel] if node.kernel else [machine]


def _continued_hosts(request: Applicant, entries: Collection[Entry]) -> set[str]:
    """Return the hosts that the new node joins, or of which it replaces a node. It adds no host beside those."""
    replaced = request.get("replace") or request.get("replace_host")
    return {
        entry.host
        for entry in entries
        if replaced in (entry.name, entry.host) or (entry.member and entry.host == request.get("host"))
    }


def _refusal(applicant: _Occupant, other: str, sign: str | bytes) -> RefusedError:
    if isinstance(sign, str):
        evidence = f"has the address {sign} too"
        example = "as behind NAT"
    else:
        evidence = "runs on the same kernel"
        example = "as in a trial or on a cloned virtual machine"
    return RefusedError(
        f"host {other} {evidence}, so one machine could acknowledge a write alone. "
        f"If this node is on that machine, pass --host {other}. "
        f"To let it count as another machine, {example}, pass --host {applicant.host}",
        {"setting": "host"},
        code="config-mismatch",
    )


def shared_kernel_warnings(running: Iterable[Entry]) -> Iterator[str]:
    """Yield a warning for each kernel that runs several hosts, unless their shared address causes one already."""
    by_kernel: dict[bytes, list[Entry]] = {}
    for entry in running:
        if entry.kernel in _signs(entry):
            by_kernel.setdefault(entry.kernel, []).append(entry)
    for sharing in by_kernel.values():
        hosts = sorted({entry.host for entry in sharing})
        addresses = {machine_of(entry.address) for entry in sharing}
        if len(hosts) > 1 and len(addresses) > 1:
            yield (
                f"hosts {', '.join(hosts)} share a kernel. "
                "If they are one machine, it can acknowledge writes alone: restart its nodes with the same --host"
            )
