"""What the name in a LEAVE, STAY, REMOVE, WEIGHT or PLAN means: a node, or a host with all of its nodes.

A node keeps its name after it has left or was removed. So a repeated command cannot hit the other nodes of its host:
once db1 has left, the name db1 does not come to mean db1-2, which was started with ``--host db1``.

A successor can take the name over, though. That is a new node of that name, or a service of that name with workers,
as after ``serve --workers 2 --replace db1``. Such a service has no other name than that of its host.

If other nodes have come to the host db1 since the node db1 left, ``leave db1`` may be a repetition, or may be meant for
the rebuilt machine. Acting on the wrong one would do harm, and so would a success for the wrong one. So it is refused.
"""

from collections.abc import Sequence

from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import RefusedError
from dynafast.protocol import Status
from dynafast.text.advice import command_line
from dynafast.text.hosts import worker_index


def node_named(cluster: ClusterState, name: str) -> Entry | None:
    """Return the node with that name or id (in hex), a member if there is one. None: the name may mean a host.

    The id is needed when a node was replaced, and is still a member: then two nodes have the name.
    """
    entries = [entry for _, entry in sorted(cluster.membership.entries.items())]
    found = [entry for entry in entries if name in (entry.name, entry.id.hex())]
    on_host = [entry for entry in entries if entry.host == name]
    if not any(entry.member for entry in on_host):
        found = found or on_host  # so that the departure or removal of a host can be retried
    else:
        found = [entry for entry in found if entry.member or not _is_succeeded_by_workers(entry, on_host)]
    for entry in sorted(found, key=lambda entry: not entry.member):
        return cluster.own if entry.id == cluster.own.id else entry
    return None


def _is_succeeded_by_workers(former: Entry, on_host: Sequence[Entry]) -> bool:
    """Whether a service with workers has taken the place of a former node, under the same name.

    Such a service has a worker 0, unlike nodes that were merely given names such as db1-2. It has replaced a node that
    was removed. A node that has left may have run beside the workers, unless they have its address.
    """
    workers = [entry for entry in on_host if worker_index(entry.name, former.name) is not None]
    if not any(worker.member for worker in workers):
        return False
    if former.status is Status.LEFT:
        return any(worker.address == former.address for worker in workers)
    return any(worker_index(worker.name, former.name) == 0 for worker in workers)


def check_repetition(cluster: ClusterState, name: str, former: Entry, command: str) -> None:
    """Raise RefusedError unless a ``leave`` or ``remove`` of *name* can only mean the *former* node."""
    namesakes = {entry.id for entry in cluster.membership.entries.values() if entry.name == name}
    on_host = sorted((entry for entry in cluster.members() if entry.host == name), key=lambda entry: entry.name)
    if any(_has_come_after(entry, namesakes) for entry in on_host):
        for_node = command_line("dynafast", command, former.id.hex())
        for_host = " && ".join(command_line("dynafast", command, entry.name) for entry in on_host)
        raise RefusedError(
            f"nothing was changed, because {name} is ambiguous: a node of that name has left or was removed, and other "
            f"nodes have joined the host {name} since.\nFor the former node, run: {for_node}\n"
            f"For the host, run: {for_host}",
            {"name": name, "nodes": [entry.name for entry in on_host]},
            code="name-taken",
        )


def _has_come_after(member: Entry, namesakes: set[bytes]) -> bool:
    """Whether *member* came to its host when all nodes with the name of that host had gone.

    An entry stored before release 0.5.0 does not say so. Then only a service with workers counts as a successor.
    """
    if member.follows is None:
        return worker_index(member.name, member.host) == 0
    return namesakes <= set(member.follows)


def unknown_node(name: str) -> RefusedError:
    """Return the refusal of a name that means no node. The client then tries the host of that name."""
    return RefusedError(f"the cluster has no node named {name!r}", {"name": name}, code="unknown-node")


def former_node(cluster: ClusterState, name: str) -> RefusedError:
    """Return the refusal to change a node that is gone. Its detail ``former`` keeps the client from trying a host."""
    message = f"{name} has left or was removed: to bring it back, let it join with an empty data directory"
    if others := sorted(entry.name for entry in cluster.members() if entry.host == name != entry.name):
        message += f". To change the other nodes of its host, name each of them: {', '.join(others)}"
    return RefusedError(message, {"name": name, "former": True}, code="unknown-node")
