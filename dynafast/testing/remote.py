"""How ``dynafast dev kill`` and its variants reach the process that runs the nodes.

That process listens on a Unix socket for each of its nodes, which is named after the node's port. The names are in
Linux's abstract namespace, so they vanish with the process. They have no permissions, so both sides check the user.
A connection carries one line of JSON each way.
"""

import json
import os
import selectors
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Self

from dynafast.address import is_loopback, parse_address
from dynafast.errors import ConfigError, DynafastError, NotReachedError
from dynafast.testing.dev import DevCluster
from dynafast.testing.processes import ClusterError, Node

POLL_S = 0.2
REQUEST_S = 2.0
RESPONSE_S = 120.0
LINE_MAX = 1 << 16


def _socket_name(address: str) -> str:
    return f"\0dynafast-dev-{os.getuid()}-{parse_address(address).port}"


def _is_same_user(connection: socket.socket) -> bool:
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("iII"))
    _, user, _ = struct.unpack("iII", credentials)
    return bool(user == os.getuid())


def _send(connection: socket.socket, message: object) -> None:
    connection.sendall(json.dumps(message).encode() + b"\n")


def _receive(connection: socket.socket) -> Any:
    with connection.makefile("rb") as stream:
        return json.loads(stream.readline(LINE_MAX))


def _exchange(address: str, message: object) -> Any:
    """Return the response of the process that runs the node at *address*; None if this user has no such process."""
    if not is_loopback(parse_address(address).host):
        return None
    with socket.socket(socket.AF_UNIX) as connection, suppress(OSError, ValueError):
        connection.settimeout(RESPONSE_S)
        connection.connect(_socket_name(address))
        if _is_same_user(connection):
            _send(connection, message)
            return _receive(connection)
    return None


def request(addresses: Sequence[str], action: str, names: Sequence[str]) -> list[str]:
    """Kill, freeze or start the nodes *names* of the cluster at *addresses*. Return a sentence about each.

    Raises:
        NotReachedError: this user runs no such cluster.
        ConfigError: a name is unknown.
        ClusterError: a node did not start.
    """
    for address in addresses:
        response = _exchange(address, [action, list(names)])
        if response is None:
            continue
        if "error" in response:
            raise (ConfigError if response["is_usage"] else ClusterError)(response["error"])
        return list(response["done"])
    raise NotReachedError(
        f"no dynafast dev responds at {', '.join(addresses)}. Start it, or pass the address of one of its nodes as --at"
    )


class Remote:
    """Serves the requests for a cluster. Use it in a ``with`` statement, which opens and closes its sockets."""

    def __init__(self, cluster: DevCluster) -> None:
        self._cluster = cluster
        self._selector = selectors.DefaultSelector()
        self._sockets = ExitStack()

    def __enter__(self) -> Self:
        self._sockets.enter_context(self._selector)
        for address in self._cluster.addresses:
            listener = self._sockets.enter_context(socket.socket(socket.AF_UNIX))
            # The name is taken if another cluster's node had this port, and is dead now. Its other names remain.
            with suppress(OSError):
                listener.bind(_socket_name(address))
                listener.listen()
                self._selector.register(listener, selectors.EVENT_READ, listener)
        return self

    def __exit__(self, *_: object) -> None:
        self._sockets.close()

    def serve(self, report: Callable[[str], None]) -> None:
        """Serve until interrupted. *report* gets a sentence about each server that ends without a request."""
        while True:
            running = [server for server in self._cluster.servers if server.running]
            waiting = self._selector.select(POLL_S)
            for server in running:
                if not server.running:
                    report(f"{server.name} has exited with status {server.wait()}. Its log is in the data directory")
            for key, _ in waiting:
                connection, _ = key.data.accept()
                with connection, suppress(OSError, ValueError, TypeError):
                    connection.settimeout(REQUEST_S)
                    if _is_same_user(connection):
                        _send(connection, self._respond(*_receive(connection)))

    def _respond(self, action: str, names: Sequence[str]) -> dict[str, object]:
        try:
            return {"done": _ACTIONS[action](self._cluster.named(names))}
        except DynafastError as error:
            return {"error": str(error), "is_usage": isinstance(error, ConfigError)}


def _kill(nodes: list[Node]) -> list[str]:
    for node in nodes:
        node.kill()
    return [f"{node.name} is dead" for node in nodes]


def _freeze(nodes: list[Node]) -> list[str]:
    for node in nodes:
        node.pause()
    return [f"{node.name} is {'frozen' if node.running else 'dead'}" for node in nodes]


def _start(nodes: list[Node]) -> list[str]:
    dead = [node for node in nodes if not node.running]
    for node in nodes:
        node.resume()
    for node in dead:
        node.launch()
    for node in dead:
        node.await_ready()
    return [f"{node.name} is running" for node in nodes]


_ACTIONS = {"kill": _kill, "freeze": _freeze, "start": _start}
