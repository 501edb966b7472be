"""``dynafast leave``, ``remove``, ``weight``, ``plan`` and ``check``: change the members of a cluster and check it.

The cluster accepts or refuses a change at once, and makes it in the background. With ``--wait`` a command ends when the
change is done.
"""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import click

from dynafast import Client, DynafastError, RefusedError
from dynafast.cli.addresses import first_response
from dynafast.cli.main import CommandGroup, Exit
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import cell, print_json, print_table, print_text, some_of
from dynafast.cli.waiting import CHANGE_S, PAUSE_S, TELL_S, poll
from dynafast.client.calls import CHECK_S
from dynafast.errors import WriteUncertainError
from dynafast.protocol import GONE, Status, all_nodes
from dynafast.protocol.limits import WEIGHT_MAX
from dynafast.text.wording import size_text, streaming_text

NOT_CLEAN = 1  # the exit status of `check` if all nodes answer but something is amiss
RETRY_PAUSES_S = (0.5, 1.0)
SPREAD_S = 5.0  # by then all nodes have usually heard of a change
NEW_NODE = "(new)"
SHORT_ID_MIN = 4  # hex digits

_DIGITS = re.compile(f"[0-9a-f]{{{SHORT_ID_MIN},}}")

_name = click.argument("name")
_weight = click.IntRange(1, WEIGHT_MAX)
_wait_option = click.option(
    "--wait", is_flag=True, help="Wait until the change is done. Ctrl-C stops waiting, not the change."
)


@click.command()
@_name
@click.option("--cancel", is_flag=True, help="Take back a departure that has not finished: NAME gets its data again.")
@_wait_option
@json_option
@node_options(timeout_s=CHANGE_S)
def leave(*, name: str, cancel: bool, wait: bool, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Decommission node or host NAME, which hands over its data.

    Its process exits with status 0 when that is done. The cluster refuses the change if fewer hosts than replicas would
    be left, unless another node stays on the host of this one. A region may shrink further, and close, while another is
    at least as large. NAME may be the node's id, as `status` shows it.
    """
    with open_client(at, timeout) as client:
        name = _meant(client, at, name)
        result = _request(client.cancel_leave if cancel else client.leave, client, name, timeout)
        nodes = result.get("nodes", [name])
        if wait and cancel:
            _await(partial(_is_back, client, at, nodes), client, at, timeout)
        elif wait:
            _await(partial(_has_left, client, nodes, time.monotonic()), client, at, timeout)
    _show("cancel leave" if cancel else "leave", name, result, done=wait, as_json=as_json)


def _has_left(client: Client, nodes: list[str], accepted_s: float) -> bool:
    """Whether all *nodes* have left. Raises RefusedError if somebody has cancelled a departure."""
    found = _present(client.status(), nodes)
    for member in found:
        if member["status"] == Status.UP and time.monotonic() > accepted_s + SPREAD_S:
            name = member["name"]
            try:  # only the node itself knows: the one that has responded may be cut off from it
                stays = _are_up(_present(client.status(at=member["address"]), [member["id"]]))
            except DynafastError:
                return False
            if stays:
                raise RefusedError(f"the departure of {name} was cancelled", {"name": name}, code="conflict")
    return not found


def _is_back(client: Client, at: tuple[str, ...], nodes: list[str]) -> bool:
    return _are_up(_present(first_response(at, client.status), nodes)) and _is_settled(first_response(at, client.check))


def _are_up(found: list[dict[str, Any]]) -> bool:
    return {member["status"] for member in found} == {Status.UP}


@click.command()
@_name
@click.option("--accept-loss", is_flag=True, help="Remove NAME even if it may have the only copy of records.")
@click.option("--failover", is_flag=True, help="Remove NAME even if it is the last voter of a lost primary region.")
@_wait_option
@json_option
@node_options(timeout_s=CHANGE_S)
def remove(
    *, name: str, accept_loss: bool, failover: bool, wait: bool, as_json: bool, at: tuple[str, ...], timeout: float
) -> None:
    """Remove the dead node or host NAME permanently.

    Other nodes take over what it served, and it can never come back. The cluster refuses the change while the node
    responds: use `leave` instead. It also refuses while the node may have the only copy of records, for example because
    others have not yet taken over everything from a node that was removed before. NAME may be the node's id, as
    `status` shows it.

    If the primary region is lost, remove each of its hosts with --failover, which includes --accept-loss. Atomic keys
    then continue from the copies in another region, and lose the changes within its lag. For the last host, the command
    waits until they work again, and repairs DynamoDB tables. If it is interrupted, run it again.
    """

    def is_done() -> bool:
        is_gone = not _present(first_response(at, client.status), result.get("nodes", [name]))
        return is_gone and _is_settled(first_response(at, client.check))

    with open_client(at, timeout) as client:
        name = _meant(client, at, name)
        if failover:
            from dynafast.cli.failover import run_failover  # here: it takes long to load

            result = run_failover(client, name, timeout, as_json=as_json)
            # No seat moves while further hosts are silent.
            wait = wait and not result["remaining"]
        elif accept_loss:
            # A retry would not list the partitions that the first attempt has lost.
            result = client.remove(name, accept_loss=True)
        else:
            result = _request(client.remove, client, name, timeout)
        if wait:
            _await(is_done, client, at, timeout)
    _show("remove", name, result, done=wait, as_json=as_json)


@click.command()
@_name
@click.argument("share", metavar="W", type=_weight)
@_wait_option
@json_option
@node_options(timeout_s=CHANGE_S)
def weight(*, name: str, share: int, wait: bool, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Change the share of the data of node or host NAME.

    W is its new weight, relative to other nodes: a node of weight 2 has twice the data of a node of weight 1. NAME may
    be the node's id, as `status` shows it. For a host, each of its workers gets the weight W.
    """

    def is_done() -> bool:
        found = _present(first_response(at, client.status), result.get("nodes", [name]))
        weights = {member["weight"] for member in found}
        return weights == {share} and _is_settled(first_response(at, client.check))

    with open_client(at, timeout) as client:
        name = _meant(client, at, name)
        result = _request(partial(client.weight, weight=share), client, name, timeout)
        if wait:
            _await(is_done, client, at, timeout)
    _show("weight", name, result, done=wait, as_json=as_json)


@click.group(cls=CommandGroup)
def plan() -> None:
    """Show how much data a change would move between which nodes.

    It also shows each disk afterwards, and warns of those that may be too small. With regions, it shows how many failed
    hosts each kind of key survives. Nothing is changed.
    """


@plan.command("join")
@click.option(
    "--weight", "share", metavar="W", type=_weight, default=1, show_default=True, help="Weight of the new node."
)
@click.option("--zone", metavar="NAME", help="Zone of the new node. Default: that of some member.")
@json_option
@node_options()
def plan_join(*, share: int, zone: str | None, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show what would move if a new node of weight W joined."""
    _show_plan(at, timeout, as_json=as_json, change="join", weight=share, zone=zone)


@plan.command("leave")
@_name
@json_option
@node_options()
def plan_leave(*, name: str, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show what would move if node or host NAME left."""
    _show_plan(at, timeout, as_json=as_json, change="leave", name=name)


@plan.command("remove")
@_name
@json_option
@node_options()
def plan_remove(*, name: str, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show what would move if node or host NAME was removed."""
    _show_plan(at, timeout, as_json=as_json, change="remove", name=name)


@plan.command("weight")
@_name
@click.argument("share", metavar="W", type=_weight)
@json_option
@node_options()
def plan_weight(*, name: str, share: int, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show what would move if node or host NAME had the weight W."""
    _show_plan(at, timeout, as_json=as_json, change="weight", name=name, weight=share)


@plan.command("upgrade")
@json_option
@node_options()
def plan_upgrade(*, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Show what will move once all members run this release.

    Ask a node that runs it already. After the upgrade, this shows what has yet to move.
    """
    _show_plan(at, timeout, as_json=as_json, change="upgrade")


@click.command()
@json_option
@node_options(timeout_s=CHECK_S)
@click.pass_context
def check(ctx: click.Context, *, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Compare the replicas of every partition.

    Exit status: 0: all replicas agree, and no hints are pending. 1: all nodes are up, but replicas differ or are
    not complete yet, or hints are pending. 6: a node is unreachable.
    """
    with open_client(at, timeout) as client:
        found = first_response(at, client.check)
    if as_json:
        print_json(found)
    else:
        for sentence in _findings(found):
            print_text(sentence)
    if found["unreachable"]:
        ctx.exit(Exit.NOT_REACHED)
    ctx.exit(Exit.DONE if _is_settled(found) and not found["hints"] else NOT_CLEAN)


def _request(change: Callable[[str], dict[str, Any]], client: Client, name: str, timeout: float) -> dict[str, Any]:
    """Ask for a change of *name*. Retry within *timeout* if a node was slow, or a host may be half changed.

    An uncertain change of a single node is not retried here: once that node is gone, its name may mean its host.
    """
    deadline = time.monotonic() + timeout
    is_node = any(node["name"] == name for node in all_nodes(client.ring()))
    pauses = list(RETRY_PAUSES_S)
    uncertain = None
    while True:
        try:
            return change(name)
        except DynafastError as error:
            if isinstance(error, WriteUncertainError):
                uncertain, may_retry = uncertain or error, not is_node
            else:
                may_retry = isinstance(error, RefusedError) and error.code == "unreachable"
            if not may_retry or not pauses or time.monotonic() + pauses[0] >= deadline:
                raise uncertain or error from None  # a later refusal would claim that nothing was changed
        time.sleep(pauses.pop(0))


def _await(is_done: Callable[[], bool], client: Client, at: tuple[str, ...], timeout: float) -> None:
    """Wait for a change. Say from time to time what it waits for: a node that is down may need somebody's help."""
    tell_s = time.monotonic() + TELL_S
    while not poll(is_done, timeout):
        if time.monotonic() >= tell_s:
            tell_s = time.monotonic() + TELL_S
            for sentence in _streams(client):
                click.echo(sentence, err=True)
            with suppress(DynafastError):  # the node may have left
                found = first_response(at, client.check)
                for sentence in () if _is_settled(found) else _findings(found):
                    click.echo(f"waiting: {sentence}", err=True)
        time.sleep(PAUSE_S)


def _streams(client: Client) -> Iterator[str]:
    """Yield the progress of each node that receives partitions."""
    members = []
    with suppress(DynafastError):
        members = client.status()["members"]
    for member in members:
        with suppress(DynafastError):  # the findings of `check` name a node that does not respond
            if member["alive"] and (progress := streaming_text(client.status(at=member["address"]))):
                yield f"streaming to {member['name']}: {progress}"


def short_id(ids: Sequence[str]) -> int:
    """Return how many leading digits of the ids are enough to tell them apart, at least `SHORT_ID_MIN`."""
    whole = max(map(len, ids), default=0)
    return next((n for n in range(SHORT_ID_MIN, whole) if len({id[:n] for id in ids}) == len(ids)), whole)


def _meant(client: Client, at: tuple[str, ...], name: str) -> str:
    """Return the full id if *name* begins exactly one member's id, but names no node or host; else *name*."""
    if not _DIGITS.fullmatch(name):
        return name
    members = first_response(at, client.status)["members"]
    found = [member["id"] for member in members if member["id"].startswith(name)]
    return (
        found[0]
        if len(found) == 1 and all(name not in (member["name"], member["host"]) for member in members)
        else name
    )


def _present(status: dict[str, Any], nodes: list[str]) -> list[dict[str, Any]]:
    """Return the members with these names or ids that have neither left nor been removed."""
    members = [member for member in status["members"] if member["status"] not in GONE]
    return [member for member in members if member["name"] in nodes or member["id"] in nodes]


def _is_settled(check: dict[str, Any]) -> bool:
    """Whether all replicas answered and agree, according to a `check`. Hints may still wait."""
    return not check["divergent"] and not check["unreachable"]


def _findings(check: dict[str, Any]) -> Iterator[str]:
    """Yield the results of a `check` as sentences."""
    for name in check["unreachable"]:
        yield f"{name} is not responding: its replicas were not compared"
    if check["divergent"]:
        count = f"{len(check['divergent'])} of {check['partitions']} partitions"
        yield f"replicas differ, or are not complete yet, in {count}: {some_of(check['divergent'])}"
    else:
        yield f"{'the other' if check['unreachable'] else 'all'} replicas agree, in {check['partitions']} partitions"
    if check["hints"]:
        yield f"hints waiting for delivery: {check['hints']}"


def _show(change: str, name: str, result: dict[str, Any], *, done: bool, as_json: bool) -> None:
    if as_json:
        print_json({"change": change, "name": name, "done": done, **result})
        return
    click.echo(f"{change} {name}: {'done' if done else 'accepted'}")
    if "nodes" in result:
        print_text(f"nodes: {cell(result['nodes'])}")
    if result.get("lost"):
        print_text(f"lost partitions: {cell(result['lost'])}")


def _show_plan(at: tuple[str, ...], timeout: float, *, as_json: bool, **wish: Any) -> None:
    with open_client(at, timeout) as client:
        found = first_response(at, client.plan, **wish)
    if as_json:
        print_json(found)
        return
    rows = [
        (move["from"], move["to"] or NEW_NODE, move["partitions"], size_text(move["bytes"])) for move in found["moves"]
    ]
    if rows:
        print_table(("from", "to", "partitions", "size"), rows)
    click.echo(f"{found['partitions']} partitions would move, about {size_text(found['bytes'])}")
    if disks := found["disks"]:
        click.echo("")
        print_table(("disk of", "data", "data after", "free", "free after"), [_disk_row(disk) for disk in disks])
    if survives := found.get("survives"):
        click.echo("")
        print_table(("keys", "failed hosts survived", "after"), [_survives_row(row) for row in survives])
    for warning in found["warnings"]:
        print_text(f"warning: {warning}")


def _survives_row(row: dict[str, Any]) -> list[object]:
    return ["atomic" if row["region"] is None else f"ordinary, in {row['region']}", row["before"], row["after"]]


def _disk_row(disk: dict[str, Any]) -> list[object]:
    sizes = (disk[field] for field in ("bytes", "bytes_after", "free", "free_after"))
    return [disk["nodes"] or NEW_NODE, *(None if size is None else size_text(size) for size in sizes)]
