"""Calls that change the members of the cluster. Each takes a node, or a host, which stands for all of its nodes.

The cluster changes one node at a time, and checks each change. A call for a host first looks for the usual reasons for
which the cluster would refuse a later node, so that it does not leave a machine half changed.
"""

from collections import Counter
from collections.abc import Generator, Sequence
from typing import Any

from dynafast._ext.client.arguments import check_name, check_weight
from dynafast._ext.client.messages import Request
from dynafast.client.calls.base import Step
from dynafast.client.calls.scan import ScanCalls
from dynafast.errors import DynafastError, RefusedError, WriteUncertainError
from dynafast.protocol import Op, Status
from dynafast.text.hosts import Member, by_host, has_joined, may_lose_host

_Change = Generator[Step, Any, dict[str, Any]]
_REMOVALS = (Op.REMOVE, Op.FAILOVER)


class MemberCalls(ScanCalls):
    """Departures, removals, weights and regions."""

    __slots__ = ()

    def leave(self, name: str) -> _Change:
        """Tell a node or a host to hand over its data and leave the cluster."""
        return (yield from self._change_named(Op.LEAVE, check_name(name)))

    def cancel_leave(self, name: str) -> _Change:
        """Tell a leaving node or host to stay."""
        return (yield from self._change_named(Op.STAY, check_name(name)))

    def remove(self, name: str, *, accept_loss: bool = False, failover: bool = False) -> _Change:
        """Remove a dead node or host from the cluster permanently.

        *failover* is only one step of `dynafast.copies.failover.fail_over`, which also repairs the DynamoDB tables.
        """
        _check_flag("accept_loss", accept_loss)
        if failover:
            return (yield from self._change_named(Op.FAILOVER, check_name(name)))
        return (yield from self._change_named(Op.REMOVE, check_name(name), accept_loss))

    def weight(self, name: str, weight: int) -> _Change:
        """Change the weight of a node, or of each node of a host."""
        return (yield from self._change_named(Op.WEIGHT, check_name(name), check_weight(weight)))

    def add_region(self, name: str, *, first: str | None, dry_run: bool) -> _Change:
        """Give the cluster another region. The nodes check the names."""
        _check_flag("dry_run", dry_run)
        if not isinstance(name, str) or not isinstance(first, str | None):
            raise TypeError("the name of a region must be a string")
        return (yield from self._done(None, Request(Op.ADD_REGION, (name, first, dry_run)), effect=not dry_run))

    def _change_named(self, op: Op, name: str, *fields: object) -> _Change:
        """Change the node *name*. If the name means no node, not even a former one, change the host of that name."""
        try:
            return (yield from self._change_node(name, Request(op, (name, *fields))))
        except RefusedError as error:
            if error.code != "unknown-node" or error.details.get("former"):
                raise
            status = yield from self._done(None, Request(Op.STATUS, (), {}))
            hosts = by_host(status["members"])
            if name not in hosts or any(member["name"] == name for member in status["members"]):
                raise
        _check_states(op, name, hosts[name])
        accepts_loss = op is Op.REMOVE and fields[0]
        if op in (Op.LEAVE, Op.REMOVE) and not accepts_loss:
            _check_enough_hosts(op, name, status)
        return (yield from self._change_host(op, hosts[name], fields))

    def _change_host(self, op: Op, nodes: Sequence[Member], fields: Sequence[object]) -> _Change:
        changed: list[str] = []
        lost: set[int] = set()
        for node in nodes:
            self._renew_limit(None)
            try:
                result = yield from self._change_node(node["name"], Request(op, (node["id"], *fields)))
            except DynafastError as error:
                if not changed:
                    raise
                raise WriteUncertainError(  # any other error would claim that nothing was changed
                    f"the change was accepted for {', '.join(changed)}, but failed at {node['name']}: {error}. "
                    "Repeat it for the rest of the host",
                    {"name": node["name"], "nodes": changed},
                ) from error
            changed.append(node["name"])
            lost.update(result.get("lost", ()))
        return {"nodes": changed, "lost": sorted(lost)} if op in _REMOVALS else {"nodes": changed}

    def _change_node(self, name: str, request: Request) -> _Change:
        """Ask for a change of the node *name*.

        Asking again does no harm, but a later refusal does not tell whether an earlier try took effect.

        If possible, another node than the one concerned is asked. Other nodes notice when that one hangs. If it were
        asked itself, it might make the change much later, when it runs again.
        """
        self._core.spare(name)
        return (yield from self._done(None, request, effect=True))


def _check_flag(name: str, value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be a boolean, not {type(value).__name__}")


def _check_states(op: Op, host: str, nodes: Sequence[Member]) -> None:
    """Raise RefusedError unless the state of each node of a host allows the change."""
    for node in nodes:
        if op in _REMOVALS and node["alive"]:
            code, problem = "alive", "is alive: use dynafast leave, or remove only the dead nodes"
        elif op not in _REMOVALS and not node["alive"]:
            code, problem = "unreachable", "is not responding: start it or remove it first"
        elif op is Op.WEIGHT and node["status"] == Status.LEAVING:
            code, problem = "leaving", "is leaving: wait for that, or cancel it"
        else:
            continue
        raise RefusedError(f"{node['name']} of host {host} {problem}", {"name": node["name"]}, code=code)


def _check_enough_hosts(op: Op, host: str, status: dict[str, Any]) -> None:
    """Raise RefusedError if the nodes would refuse the last worker of *host*, since too few hosts would be left."""
    if not any(has_joined(member) for member in status["members"] if member["host"] == host):
        return
    regions = {member["host"]: member.get("region") for member in status["members"]}
    present = [member for member in status["members"] if has_joined(member) or member["alive"]]
    others = {member["host"] for member in present if member["status"] != Status.LEAVING} - {host}
    staying = Counter(regions[other] for other in others)
    region = regions[host]
    replicas = status["cluster"]["replicas"]
    if not may_lose_host(staying, region, replicas, closing=op is Op.LEAVE):
        where = "" if region is None else f" in region {region}"
        raise RefusedError(
            f"without {host} there would be {staying[region]} hosts for {replicas} replicas{where}:"
            " let another machine join first, or replace this one",
            {"hosts": staying[region], "replicas": replicas},
            code="too-few-hosts",
        )
