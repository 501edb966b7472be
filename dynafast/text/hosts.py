"""Members as operators see them: grouped into hosts, which are machines. It works on the ``members`` of STATUS."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import permutations
from typing import Any

from dynafast.protocol.address import host_of, is_loopback

Member = Mapping[str, Any]

_WORKER = re.compile(r"(.+)-([0-9]{1,3})")


def by_host(members: Iterable[Member]) -> dict[str, list[Member]]:
    """Return the members of each host. Hosts and members are sorted as people count, so m2 comes before m10."""
    hosts: dict[str, list[Member]] = {}
    for member in sorted(members, key=lambda member: (_natural(member["host"]), _natural(member["name"]))):
        hosts.setdefault(member["host"], []).append(member)
    return hosts


def has_joined(member: Member) -> bool:
    """Whether a member has got a seat, or has become ready without one."""
    return bool(member.get("joined", True))


def may_lose_host(staying: Mapping[Any, int], region: object, replicas: int, *, closing: bool) -> bool:
    """Whether a host may go without ``--accept-loss``. Its region must keep a host for each replica.

    Args:
        staying: how many other hosts stay in each region. A cluster without regions counts as one.
        region: that of the host.
        replicas: N.
        closing: whether the region may shrink further, as long as another is larger. That one then keeps its seats.
    """
    left = staying.get(region, 0)
    return left >= replicas or (closing and any(count > left for count in staying.values()))


def overlap_of_regions(names: Iterable[str]) -> str | None:
    """Say which two regions a zone could not tell apart, since it begins with the name of its region; None: none."""
    for one, other in permutations(names, 2):
        if other.startswith(one):
            return f"a zone of region {other!r} would be in region {one!r} too"
    return None


def silent_regions(members: Collection[Member]) -> list[str]:
    """Return the regions that have members, none of which responds."""
    responding = {member.get("region") for member in members if member["alive"]}
    return sorted({member["region"] for member in members if "region" in member} - responding)


def removal_flag(region: str, members: Iterable[Member]) -> str:
    """Return the flag with which ``dynafast remove`` takes all hosts of a lost region."""
    is_voting = any(member.get("region_votes") for member in members if member.get("region") == region)
    return "--failover" if is_voting else "--accept-loss"


def _natural(name: str) -> str:
    return re.sub(r"[0-9]+", lambda digits: digits[0].zfill(20), name)


def worker_index(name: str, service: str) -> int | None:
    """Return 3 for the name m1-3 and the service m1. Return None if that service has no worker of such a name."""
    match = _WORKER.fullmatch(name)
    return int(match[2]) if match and match[1] == service else None


def collective_names(names: Iterable[str], members: Iterable[Member]) -> dict[str, str]:
    """Return what to call each of these nodes in a summary: its host if that has several of them, else its name."""
    called = {name: name for name in names}
    for host, nodes in by_host(member for member in members if member["name"] in called).items():
        if len(nodes) > 1:
            called |= {node["name"]: host for node in nodes}
    return called


def node_warnings(members: Iterable[Member]) -> Iterator[tuple[str, str]]:
    """Yield each warning after the names of the nodes that have it. One that a whole host has is yielded once."""
    for host, nodes in by_host(members).items():
        for warning in dict.fromkeys(warning for node in nodes for warning in node["warnings"]):
            names = [node["name"] for node in nodes if warning in node["warnings"]]
            yield f"host {host}" if len(names) == len(nodes) > 1 else ", ".join(names), warning


def machine_of(address: str) -> str | None:
    """Return what the addresses of one machine's nodes have in common. On loopback, nodes stand for machines: None."""
    machine = host_of(address).lower()
    return machine if machine and not is_loopback(machine) else None


def shared_address_warnings(members: Iterable[Member]) -> Iterator[str]:
    """Yield a warning for each address at which several hosts respond. Test clusters do that on loopback."""
    hosts: dict[str, set[str]] = {}
    for member in members:
        machine = machine_of(member["address"])
        # The address of a dead machine may have passed to another one.
        if member["alive"] and machine is not None:
            hosts.setdefault(machine, set()).add(member["host"])
    for address, sharing in sorted(hosts.items()):
        if len(sharing) > 1:
            yield (
                f"hosts {', '.join(sorted(sharing))} share the address {address}. "
                "If they are one machine, it can acknowledge writes alone: restart its nodes with the same --host"
            )
