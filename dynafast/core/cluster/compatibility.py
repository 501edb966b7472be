"""Which releases a node serves with, and how it tells them apart by their HELLO.

A node serves with release 0.6.0 and later ones. Whatever 0.6.0 lacks may be used only with a peer that
`Peer.is_current`, or once `ClusterState.outdated_members` is empty.
"""

from collections.abc import Mapping
from typing import Any

from dynafast.errors import RefusedError
from dynafast.protocol import Op, is_label, is_uint
from dynafast.protocol.limits import NEWEST_FORMAT, REVISION

# What the field `stage` of a HELLO to a client calls the current data format.
FORMAT_STAGE = 7

_OPS = tuple(op.value for op in Op)


def own_release() -> dict[str, object]:
    """Return the fields of a HELLO that describe this release. Nodes of 0.6.0 require ``ops``."""
    return {"revision": REVISION, "formats": NEWEST_FORMAT, "ops": list(_OPS)}


def is_current(hello: Mapping[Any, Any]) -> bool:
    """Whether the sender of a HELLO runs this release, or a later one."""
    revision = hello.get("revision")
    return is_uint(revision) and revision >= REVISION


def check_release(hello: Mapping[Any, Any]) -> None:
    """Refuse a peer that runs a release before 0.6.0. Raises RefusedError."""
    if not is_uint(hello.get("revision")):
        name = hello.get("name")
        node = f"node {name}" if is_label(name) else "the other node"
        raise RefusedError(f"{node} runs a release before 0.6.0: upgrade it to 0.6.0 first", code="version-mismatch")
