"""Members as operators see them: grouped into hosts, which are machines. It works on the ``members`` of STATUS."""

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from dynafast.address import host_of, is_loopback
from dynafast.protocol import Status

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


def outage_warnings(members: Sequence[Member], access: Collection[str]) -> Iterator[str]:
    """Yield a warning for each host that is down and each other node that is down. It ends with a command.

    That command runs as printed once its ``<PLACEHOLDERS>`` are filled in. *access* is that field of STATUS.
    """
    is_one_host = len({member["host"] for member in members if not member["alive"]}) == 1
    for subject, name, dead, options in _outages(members):
        seed = _seed(members, dead[0]["host"])
        warning = f"{subject} is not responding"
        if all(node["status"] == Status.JOINING for node in dead):
            warning += f" at {dead[0]['address']}, and is still joining. If it runs, check its --listen and --advertise"
        if all(node.get("replaceable", is_one_host) for node in dead):  # earlier releases do not tell
            options += f" --data <DIR> --listen <HOST:PORT> --join {shlex.quote(seed)}"
            options += " --certs <CERTS>" if "certs" in access else ""
            if "trusted-network" in access or not (access or is_loopback(host_of(seed))):
                options += " --trusted-network"
            yield f"{warning}. If it is lost: dynafast serve {options}"
        else:
            options = f"--at {shlex.quote(seed)}" + " --ca <FILE> --token <TOKEN>" * ("certs" in access)
            yield (
                f"{warning}. It may have the only copy of some writes, so start it if you can. If it is lost, remove "
                f"it before you add a machine: dynafast remove {name} --accept-loss {options}"
            )


def _outages(members: Sequence[Member]) -> Iterator[tuple[str, str, list[Member], str]]:
    """Yield what to call each outage, its name for ``remove``, its nodes, and the options that would replace them."""
    for host, nodes in by_host(members).items():
        dead = [node for node in nodes if not node["alive"]]
        workers = _workers_count(host, nodes)
        if len(dead) == len(nodes) and (workers is not None or len(nodes) > 1):
            yield f"host {host}", host, dead, f"--workers {len(nodes)} --replace {host}{_place_options(nodes)}"
        else:
            service = "" if workers is None else f"--workers {workers} "
            for node in dead:
                affected = [node] if workers is None else nodes  # the options of a service apply to all its workers
                name = node["name"]
                yield name, name, [node], f"{service}--replace {name}{_place_options(affected)}"


def _seed(members: Sequence[Member], host: str) -> str:
    """Return the address of a live member, if possible of one that stays and is not on *host*."""
    live = [member for member in members if member["alive"]]
    best = min(live, key=lambda member: (member["host"] == host, member["status"] != Status.UP), default=None)
    return "<SEED>" if best is None else str(best["address"])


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
