"""Chooses between the two implementations of `dynafast.net.sockets.Sockets`: the reactor and the trio streams."""

import sys
from collections.abc import Callable
from typing import Literal

from dynafast._ext.storage.readers import ReaderPool
from dynafast.core.node import Node
from dynafast.errors import ConfigError
from dynafast.net.sockets import Sockets
from dynafast.net.transport import StreamSockets
from dynafast.storage.syncer import Syncer
from dynafast.storage.throttle import Throttle

Kind = Literal["auto", "reactor", "streams"]


def make_sockets(
    kind: Kind, node: Node, turn: Callable[[], None], syncer: Syncer, reader: ReaderPool, throttle: Throttle
) -> Sockets:
    """Return the sockets of *node*.

    Args:
        kind: the implementation; ``auto``: the reactor on Linux, else the streams.
        node: the core of the node.
        turn: tells the core the time; called each time before the core gets anything. (The reactor does that itself.)
        syncer: syncs the store; it is closed with the sockets.
        reader: reads the store's records from the disk; it is closed with the sockets.
        throttle: tells how long a connection is not read after it has written.

    Raises:
        ConfigError: this system does not have that implementation.
    """
    if kind != "streams" and sys.platform == "linux":
        from dynafast.net.reactor import ReactorSockets  # here: it can be imported on Linux only

        return ReactorSockets(node, syncer, reader, throttle)
    if kind == "reactor":
        raise ConfigError(f"sockets must be auto or streams on {sys.platform}, which has no epoll, got 'reactor'")
    return StreamSockets(node, turn, syncer, reader, throttle)
