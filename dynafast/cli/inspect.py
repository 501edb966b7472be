"""``dynafast status`` and ``ring``: show what a node knows about its cluster. They change nothing."""

from collections.abc import Iterator
from typing import Any

import click

from dynafast._ext.keys import item_key
from dynafast.cli.addresses import first_response
from dynafast.cli.members import short_id
from dynafast.cli.options import json_option, key_argument, node_options, open_client
from dynafast.cli.output import cell, print_json, print_table, print_text, some_of
from dynafast.config import OPTIONS, default_of
from dynafast.wording import availability_lines, duration_text, estimate_text, garbage_text, size_text, streaming_text

# The columns of the two tables of members. The second table is shown only if the members differ in it.
_MEMBER_FIELDS = ("name", "id", "address", "state", "partitions", "keys", "size", "free")
_PLACE_FIELDS = ("name", "id", "weight", "zone", "host")

# Work that a node has still to do: key in its answer to STATUS -> title and columns of the table.
_WORK = {
    "hints": ("writes kept for other nodes (hints)", ("target", "count", "size", "reason")),
    "transfers": ("partitions being streamed to this node", ("partition", "from", "progress", "waiting")),
}


@click.command()
@click.option("--config", is_flag=True, help="Show the node's settings, with their values and sources.")
@click.option("--explain", is_flag=True, help="Like --config, with a description of each setting.")
@json_option
@node_options()
def status(*, config: bool, explain: bool, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show the cluster and its members, as one node sees them.

    Warnings come last: unresponsive or slow nodes, full disks, old copies of a node's directory. Names and addresses
    that are too long for the screen are shortened; --json shows them in full.
    """
    with open_client(at, timeout) as client:
        # Ask only a node that the user has named, since the views of nodes can differ.
        found = first_response(at, client.status, config=config or explain)
    if as_json:
        print_json(found)
    elif explain:
        for name, item in found["config"].items():
            click.echo(f"{name} = {cell(item['value'])} ({item['source']})")
            if name in OPTIONS:  # a newer node may have others
                print_text(f"  {OPTIONS[name].meaning} Default: {default_of(name)}.")
    elif config:
        rows = [(name, cell(item["value"]), item["source"]) for name, item in found["config"].items()]
        print_table(("setting", "value", "source"), rows, whole=True)
    else:
        cluster = found["cluster"]
        facts = "  ".join(f"{name}={cluster[name]}" for name in ("partitions", "replicas", "r", "w"))
        click.echo(f"cluster {cluster['id']}  {facts}")
        for line in availability_lines(found.get("available_partitions", {}), cluster["partitions"]):
            print_text(line)
        if "standby" in found:
            print_text(_standby_text(found["standby"]))
        _show_members(found["members"])
        _show_storage(found)
        _show_feed(found)
        _show_work(found)
        warnings = list(_warnings(found))
        if warnings:
            click.echo("")
        for warning in warnings:
            print_text(f"warning: {warning}")


@click.command()
@key_argument
@click.option("--items", is_flag=True, help="Locate the items of KEY, which have their own position on the ring.")
@json_option
@node_options()
def ring(*, key: bytes, items: bool, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show the partition of KEY and its preference list.

    The list has all nodes: first those that should store KEY, then those that stand in for them.
    """
    with open_client(at, timeout) as client:
        found = first_response(at, client.ring, key=item_key(key, b"") if items else key)
    if as_json:
        print_json({name: found[name] for name in ("position", "partition", "preference")})
    else:
        click.echo(f"position   {found['position']:#018x}")
        click.echo(f"partition  {found['partition']}")
        print_text(f"preference {' '.join(found['preference'])}", indent=" " * len("preference "))


def _standby_text(standby: dict[str, Any]) -> str:
    if standby["phase"] == "promoting":
        return "read-only: being promoted. If dynafast promote has failed, run it again"
    if standby["source"] is None:
        return "read-only standby without a mirror"
    state = "" if standby["complete"] else ", full copy in progress"
    return f"read-only standby of cluster {standby['source'].hex()}, lag {standby['lag_seconds']:.1f} s{state}"


def _show_members(members: list[dict[str, Any]]) -> None:
    length = short_id([member["id"] for member in members])
    rows = [
        {
            **member,
            "id": member["id"][:length],
            "state": member["status"] if member["alive"] else "down",
            "keys": None if member["keys"] is None else estimate_text(member["keys"]),
            "size": _size(member),
            "free": size_text(member["disk"]["free"]) if member.get("disk") else None,
        }
        for member in members
    ]
    print_table(_MEMBER_FIELDS, [[row[name] for name in _MEMBER_FIELDS] for row in rows])
    print_text("keys are rough estimates: dynafast usage --all counts them")
    places = {(row["weight"], row["zone"]) for row in rows}
    if len(places) > 1 or any(row["host"] != row["name"] for row in rows):
        click.echo("")
        print_table(_PLACE_FIELDS, [[row[name] for name in _PLACE_FIELDS] for row in rows])


def _size(item: dict[str, Any]) -> str | None:
    return None if item["bytes"] is None else size_text(item["bytes"])


def _show_storage(status: dict[str, Any]) -> None:
    """Show the node's memory use, hit rates since its start, and compaction debt."""
    stats = status.get("storage", {})
    if "memory_budget" not in stats:  # an earlier release
        return
    used = stats["cache_bytes"] + stats.get("digest_bytes", 0) + stats["block_cache_bytes"] + stats["memtable_bytes"]
    parts = [f"memory {size_text(used)} of {size_text(stats['memory_budget'])}"]
    if lookups := stats["cache_hits"] + stats["cache_misses"]:
        parts.append(f"cache hits {stats['cache_hits'] / lookups:.1%}")
    if lookups := stats.get("digest_hits", 0) + stats.get("digest_misses", 0):
        parts.append(f"digest hits {stats['digest_hits'] / lookups:.1%}")
    if stats["lookups"]:
        parts.append(f"misses served from memory {1 - stats['disk_lookups'] / stats['lookups']:.1%}")
    parts.append(f"compaction debt {size_text(stats['compaction_debt'])}")
    if stats["write_limit"]:
        parts.append(f"writes throttled to {size_text(stats['write_limit'])}/s")
    click.echo("")
    print_text(f"{status['node']}: {', '.join(parts)}")


def _show_feed(status: dict[str, Any]) -> None:
    """Show the size and the age of the node's change log, with their limits."""
    if feed := status.get("feed"):
        size = f"{size_text(feed['bytes'])} of {size_text(feed['bytes_max'])}"
        age = f"{duration_text(feed['age_s'])} of {duration_text(feed['retention_s'])}"
        print_text(f"change log: size {size}, age {age}")


def _show_work(status: dict[str, Any]) -> None:
    """Show what the node has still to do: hints, partitions on their way to it, replicas that differ, tombstones."""
    for name, (title, fields) in _WORK.items():
        items = status.get(name, ())
        if items:
            click.echo(f"\n{title}:")
            print_table(
                fields, [[_size(item) if field == "size" else item[field] for field in fields] for item in items]
            )
    if progress := streaming_text(status):
        print_text(f"streaming: {progress}")
    if status.get("differ"):
        click.echo("")
        print_text(f"partitions whose replicas differ: {some_of(status['differ'])}")
    waiting = status.get("tombstones", {})
    if backlog := garbage_text(status):
        click.echo("")
        print_text(f"garbage backlog of this node: {backlog}")
    elif waiting.get("reason"):
        click.echo("")
        print_text(f"garbage collection is waiting, with at least {waiting['waiting']} queued ({waiting['reason']})")


def _warnings(status: dict[str, Any]) -> Iterator[str]:
    """Yield a sentence for everything in the cluster that an operator must repair or know of."""
    for member in status["members"]:
        name = member["name"]
        if not member["alive"]:
            yield f"{name} is not responding. If it is lost: dynafast serve --replace {name}"
        yield from (f"{name}: {warning}" for warning in member["warnings"])
    yield from status["cluster"]["warnings"]
