"""Members as operators see them: grouped into hosts, which are machines. It works on the ``members`` of STATUS."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from dynafast.address import host_of, is_loopback

Member = Mapping[str, Any]

_WORKER = re.compile(r"(.+)-([0-9]{1,3})")


def by_host(members: Iterable[Member]) -> dict[str, list[Member]]:
    """Return the members of each host. Hosts and members are sorted as people count, so m2 comes before m10."""
    hosts: dict[str, list[Member]] = {}
    for member in sorted(members, key=lambda member: (_natural(member["host"]), _natural(member["name"]))):
        hosts.setdefault(member["host"], []).append(member)
    return hosts


def _natural(name: str) -> str:
    return re.sub(r"[0-9]+", lambda digits: digits[0].zfill(20), name)


def worker_index(name: str, service: str) -> int | None:
    """Return 3 for the name m1-3 and the service m1. Return None if that service has no worker of such a name."""
    match = _WORKER.fullmatch(name)
    return int(match[2]) if match and match[1] == service else None


def _workers_count(host: str, members: Sequence[Member]) -> int | None:
    """Return the ``--workers`` with which a host runs; None if its nodes are not named as the workers of a service."""
    names = [member["name"] for member in members]
    service = names[0].rpartition("-")[0]
    indexes = [index for name in names if (index := worker_index(name, service)) is not None]
    if len(indexes) < len(names) or host in names or (service != host and min(indexes) > 0):
        return None
    return max(indexes) + 1


def outages(members: Iterable[Member]) -> Iterator[tuple[str, str]]:
    """Yield each host that is down and each other node that is down, with the command that would replace it."""
    for host, nodes in by_host(members).items():
        dead = [node for node in nodes if not node["alive"]]
        workers = _workers_count(host, nodes)
        serve = "dynafast serve" if workers is None else f"dynafast serve --workers {workers}"
        if len(dead) == len(nodes) and (workers is not None or len(nodes) > 1):
            yield f"host {host}", f"dynafast serve --workers {len(nodes)} --replace {host}{_place_options(nodes)}"
        else:
            for node in dead:
                affected = [node] if workers is None else nodes  # the options of a service apply to all its workers
                yield node["name"], f"{serve} --replace {node['name']}{_place_options(affected)}"


def _place_options(members: Sequence[Member]) -> str:
    """Return the options for the zone and the weight that *members* have in common, unless those are the defaults."""
    options = ""
    for name, default in (("zone", "default"), ("weight", 1)):
        values = {member.get(name, default) for member in members}
        if len(values) == 1 and default not in values:
            options += f" --{name} {values.pop()}"
    return options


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


def shared_address_warnings(members: Iterable[Member]) -> Iterator[str]:
    """Yield a warning for each address at which several hosts respond. Test clusters do that on loopback."""
    hosts: dict[str, set[str]] = {}
    for member in members:
        if member["alive"]:  # the address of a dead machine may have passed to another one
            hosts.setdefault(host_of(member["address"]).lower(), set()).add(member["host"])
    for address, sharing in sorted(hosts.items()):
        if len(sharing) > 1 and address and not is_loopback(address):
            yield (
                f"hosts {', '.join(sorted(sharing))} share the address {address}. "
                "If they are one machine, it can acknowledge writes alone: restart its nodes with the same --host"
            )
