"""The tables of hosts and nodes in ``dynafast status``."""

from collections import Counter
from collections.abc import Sequence

import click

from dynafast.cli.members import short_id
from dynafast.cli.output import print_table, print_text
from dynafast.cli.pasting import cluster_command
from dynafast.protocol import Status
from dynafast.text.hosts import Member, by_host
from dynafast.text.wording import estimate_text, size_text

WORKERS_LISTED_MAX = 12  # in a larger cluster, a host's row stands for its workers

_USAGE_FIELDS = ("partitions", "keys", "size", "free")


def show_members(members: Sequence[Member], partitions: int, *, all_nodes: bool) -> None:
    """Print a row for each node. If there are workers, begin with their hosts, and omit nodes unless *all_nodes*."""
    hosts = by_host(members)
    nodes = [node for on_host in hosts.values() for node in on_host]
    digits = short_id([node["id"] for node in nodes])
    names = {node["name"] for node in nodes}
    has_workers = any(len(on_host) > 1 and host not in names for host, on_host in hosts.items())
    listed = nodes
    if has_workers:
        _show_hosts(hosts, partitions)
        if not all_nodes and len(nodes) > WORKERS_LISTED_MAX:
            listed = [node for node in nodes if _state(node) not in (Status.UP, _host_state(hosts[node["host"]]))]
        if listed:
            click.echo("")
    if listed:
        rows = [[it["name"], it["id"][:digits], it["address"], _state(it), *_usage([it], partitions)] for it in listed]
        print_table(("name", "id", "address", "state", *_USAGE_FIELDS), rows)
    if len(listed) < len(nodes):
        print_text(f"to list all {len(nodes)} nodes: {cluster_command('status', '--nodes')}")
    print_text(f"keys are rough estimates. To count them: {cluster_command('usage', '--all')}")
    differ = len({(node["weight"], node["zone"]) for node in nodes}) > 1
    if has_workers and not all_nodes:
        if differ:
            _show_host_places(hosts)
    elif differ or any(node["host"] != node["name"] for node in nodes):
        click.echo("")
        rows = [[it["name"], it["id"][:digits], it["weight"], it["zone"], it["host"]] for it in nodes]
        print_table(("name", "id", "weight", "zone", "host"), rows)


def _show_hosts(hosts: dict[str, list[Member]], partitions: int) -> None:
    rows = [
        [host, len(nodes), nodes[0]["address"].rpartition(":")[0], _host_state(nodes), *_usage(nodes, partitions)]
        for host, nodes in hosts.items()
    ]
    print_table(("host", "workers", "address", "state", *_USAGE_FIELDS), rows)


def _show_host_places(hosts: dict[str, list[Member]]) -> None:
    rows = [
        [host, sum(node["weight"] for node in nodes), sorted({node["zone"] for node in nodes})]
        for host, nodes in hosts.items()
    ]
    click.echo("")
    print_table(("host", "total weight", "zone"), rows)


def _state(node: Member) -> str:
    return str(node["status"]) if node["alive"] else "down"


def _host_state(nodes: Sequence[Member]) -> str:
    """Return the state that all *nodes* have, or else count those that are not up, as in "1 down"."""
    states = Counter(map(_state, nodes))
    if len(states) == 1:
        return next(iter(states))
    return ", ".join(f"{count} {state}" for state, count in sorted(states.items()) if state != Status.UP)


def _usage(nodes: Sequence[Member], partitions: int) -> list[object]:
    """Return the `_USAGE_FIELDS` of the nodes of one host. They usually share a disk, so free space is not added up."""
    stored = [node["stored_partitions"] for node in nodes if node["alive"]]
    keys = [node["keys"] for node in nodes if node["keys"] is not None]
    sizes = [node["bytes"] for node in nodes if node["bytes"] is not None]
    free = [node["disk"]["free"] for node in nodes if node.get("disk")]
    return [
        min(sum(stored), partitions) if stored else None,
        estimate_text(sum(keys)) if keys else None,
        size_text(sum(sizes)) if sizes else None,
        size_text(min(free)) if free else None,
    ]
