"""Which releases a node serves with, and how it tells them apart by their HELLO.

A node serves with release 0.5.0 and later ones. Whatever 0.5.0 lacks may be used only with a peer that
`Peer.is_current`, or once `ClusterState.outdated_members` is empty.
"""

from collections.abc import Mapping
from typing import Any

from dynafast.errors import RefusedError
from dynafast.protocol import Op, is_label, is_uint
from dynafast.protocol.limits import NEWEST_FORMAT

# This rises with each release that adds to what peers may ask of each other. Release 0.5.0 states none.
REVISION = 1

# What the field `stage` calls the current data format. A HELLO to a peer, or the response to one, must never have that
# field: a node of 0.5.0 would switch its format at once, without checking its keys.
FORMAT_STAGE = 7

FORMAT_REMEDIES = (
    "Either run dynafast upgrade while all nodes have release 0.5.0, and then upgrade them one by one. "
    "Or stop all nodes, and then start them with the new release"
)


def own_release() -> dict[str, object]:
    """Return the fields of a HELLO that describe this release. Nodes of 0.5.0 require ``formats`` and ``ops``."""
    return {"revision": REVISION, "formats": NEWEST_FORMAT, "ops": [op.value for op in Op]}


def is_current(hello: Mapping[Any, Any]) -> bool:
    """Whether the sender of a HELLO runs this release, or a later one."""
    revision = hello.get("revision")
    return is_uint(revision) and revision >= REVISION


def check_release(hello: Mapping[Any, Any]) -> None:
    """Refuse a peer that runs a release before 0.5.0, or an earlier data format. Raises RefusedError."""
    ops = hello.get("ops")
    name = hello.get("name")
    node = f"node {name}" if is_label(name) else "the other node"
    # PROPOSE came with release 0.5.0.
    if not isinstance(ops, list) or Op.PROPOSE not in ops:
        raise RefusedError(f"{node} runs a release before 0.5.0: upgrade it to 0.5.0 first", code="version-mismatch")
    if hello.get("stage", FORMAT_STAGE) != FORMAT_STAGE:
        raise RefusedError(f"{node} runs in an earlier data format. {FORMAT_REMEDIES}", code="version-mismatch")
