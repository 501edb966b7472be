"""What ``status`` and the dashboard advise about members that are down."""

from collections.abc import Collection, Iterator, Sequence

from dynafast.client.secure import SCHEME
from dynafast.protocol import Status
from dynafast.protocol.address import host_of, is_loopback
from dynafast.text.advice import Blank, command_line
from dynafast.text.hosts import Member, by_host, has_joined, removal_flag, silent_regions, worker_index


def _workers_count(host: str, members: Sequence[Member]) -> int | None:
    """Return the ``--workers`` with which a host runs; None if its nodes are not named as the workers of a service."""
    names = [member["name"] for member in members]
    service = names[0].rpartition("-")[0]
    indexes = [index for name in names if (index := worker_index(name, service)) is not None]
    if len(indexes) < len(names) or host in names or (service != host and min(indexes) > 0):
        return None
    return max(indexes) + 1


def outage_warnings(members: Sequence[Member], access: Collection[str]) -> Iterator[str]:
    """Yield a warning for each host that is down and each other node that is down.

    It ends with a command once the cluster has found the nodes down, and says whether they can be replaced. That
    command runs as printed once its ``<PLACEHOLDERS>`` are filled in. *access* is that field of STATUS.
    """
    silent = silent_regions(members)
    for region in silent:
        removal = _removal(Blank("<HOST>"), _seed(members, ""), access, removal_flag(region, members))
        yield (
            f"region {region} is not responding. It may only be cut off, and still take writes. Once it is certainly "
            f"lost, remove each of its hosts: {removal}"
        )
    for subject, name, dead, options in _outages([one for one in members if (one.get("region") or "") not in silent]):
        seed = _seed(members, dead[0]["host"])
        warning = f"{subject} is not responding"
        if all(node["status"] == Status.JOINING for node in dead):
            warning += f" at {dead[0]['address']}, and is still joining. If it runs, check its --listen and --advertise"
        if not all("replaceable" in node for node in dead):
            yield f"{warning}. The other nodes do not consider it down."
        elif witness := _witness(dead, members):
            yield (
                f"{warning}. But {witness['name']} reaches more hosts, so a link may be broken. Check the network, "
                f"and compare: {_asking(['dynafast', 'status'], witness['address'], access)}"
            )
        elif not any(map(has_joined, dead)):
            yield f"{warning}. Otherwise remove it: {_removal(name, seed, access)}"
        elif all(node["replaceable"] for node in dead):
            yield f"{warning}. If it is lost: {_serving(options, seed, access)}"
        else:
            yield (
                f"{warning}. It may have the only copy of some writes, so start it if you can. If it is lost, remove "
                f"it before you add a machine: {_removal(name, seed, access, '--accept-loss')}"
            )


def join_command(options: list[object], members: Sequence[Member], access: Collection[str]) -> str:
    """Return the command that starts a new node with *options*. *access* is that field of STATUS."""
    return _serving(options, _seed(members, ""), access)


def _serving(options: list[object], seed: str, access: Collection[str]) -> str:
    words = ["dynafast", "serve", *options, "--data", Blank("<DIR>"), "--listen", Blank("<HOST:PORT>"), "--join", seed]
    if "certs" in access:
        words += ["--certs", Blank("<CERTS>")]
    if "trusted-network" in access or not (access or is_loopback(host_of(seed))):
        words += ["--trusted-network"]
    return command_line(*words)


def _removal(name: str, seed: str, access: Collection[str], *flags: str) -> str:
    return _asking(["dynafast", "remove", name, *flags], seed, access)


def _asking(words: list[str], address: str, access: Collection[str]) -> str:
    """Return the command *words*, with the options that send it to the node at *address*."""
    if "certs" in access:
        return command_line(*words, "--at", SCHEME + address, "--ca", Blank("<FILE>"), "--token", Blank("<TOKEN>"))
    return command_line(*words, "--at", address)


def _witness(dead: Sequence[Member], members: Sequence[Member]) -> Member | None:
    """Return a live member that may still reach the nodes of an outage, or None."""
    names = {node.get("witness") for node in dead}
    return next((member for member in members if member["alive"] and member["name"] in names), None)


def _outages(members: Sequence[Member]) -> Iterator[tuple[str, str, list[Member], list[object]]]:
    """Yield what to call each outage, its name for ``remove``, its nodes, and the options that would replace them."""
    for host, nodes in by_host(members).items():
        dead = [node for node in nodes if not node["alive"]]
        workers = _workers_count(host, nodes)
        if len(dead) == len(nodes) and (workers is not None or len(nodes) > 1):
            yield f"host {host}", host, dead, ["--workers", len(nodes), "--replace", host, *_place_options(nodes)]
        else:
            service = [] if workers is None else ["--workers", workers]
            for node in dead:
                affected = [node] if workers is None else nodes  # the options of a service apply to all its workers
                name = node["name"]
                yield name, name, [node], [*service, "--replace", name, *_place_options(affected)]


def _seed(members: Sequence[Member], host: str) -> str:
    """Return the address of a live member, if possible of one that stays and is not on *host*."""
    live = [member for member in members if member["alive"]]
    best = min(live, key=lambda member: (member["host"] == host, member["status"] != Status.UP), default=None)
    return Blank("<SEED>") if best is None else str(best["address"])


def _place_options(members: Sequence[Member]) -> list[object]:
    """Return the options for the zone and the weight that *members* have in common, unless those are the defaults."""
    options: list[object] = []
    for name, default in (("zone", "default"), ("weight", 1)):
        values = {member.get(name, default) for member in members}
        if len(values) == 1 and default not in values:
            options += [f"--{name}", values.pop()]
    return options
