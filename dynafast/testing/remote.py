"""How ``dynafast dev kill`` and its variants reach the process that runs the nodes.

That process listens on the Unix sockets with which it claims its ports (`dynafast.testing.ports`). On Linux they have
no permissions, so both sides check the user. A connection carries one line of JSON each way.
"""

import json
import os
import selectors
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from dynafast.errors import ConfigError, DynafastError, NotReachedError
from dynafast.protocol.address import is_loopback, parse_address
from dynafast.testing import ports
from dynafast.testing.dev import DevCluster, is_former
from dynafast.testing.processes import ClusterError, Node

POLL_S = 0.2
REQUEST_S = 2.0
RESPONSE_S = 120.0
LINE_MAX = 1 << 16


def _is_same_user(connection: socket.socket) -> bool:
    if not ports.IS_LINUX:
        # Only its owner may connect to the socket's file, which only the listening side is bound to.
        return bool(os.stat(connection.getsockname() or connection.getpeername()).st_uid == os.getuid())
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
        connection.connect(ports.socket_name(parse_address(address).port))
        if _is_same_user(connection):
            _send(connection, message)
            return _receive(connection)
    return None


def request(addresses: Sequence[str], action: str, names: Sequence[str]) -> list[str]:
    """Kill, freeze or start the nodes *names* of the cluster at *addresses*. Return a sentence about each.

    Raises:
        NotReachedError: this user runs no such cluster.
        ConfigError: a name is unknown.
        ClusterError: a node did not start, or there is none to act on.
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


def serve(cluster: DevCluster, report: Callable[[str], None]) -> None:
    """Serve requests until interrupted. *report* gets a sentence about each server that ends unasked."""
    with selectors.DefaultSelector() as selector:
        for listener in cluster.claims.listeners:
            selector.register(listener, selectors.EVENT_READ, listener)
        while True:
            waiting = selector.select(POLL_S)
            for sentence in cluster.exits():
                report(sentence)
            for key, _ in waiting:
                connection, _ = key.data.accept()
                with connection, suppress(OSError, ValueError, TypeError, LookupError):
                    connection.settimeout(REQUEST_S)
                    if _is_same_user(connection):
                        _send(connection, _respond(cluster, *_receive(connection)))


def _respond(cluster: DevCluster, action: str, names: Sequence[str]) -> dict[str, object]:
    """Act on the nodes. That fails for a name unless one of its nodes is then as it was asked to be."""
    act, goal = _ACTIONS[action]
    try:
        groups = [cluster.named(name) for name in names]
        nodes = [node for node in cluster.nodes if any(node in group for group in groups)]
        states = dict(zip(nodes, act(nodes), strict=True))
    except DynafastError as error:
        return {"error": str(error), "is_usage": isinstance(error, ConfigError)}
    for node in nodes:
        if node.running:
            cluster.failures.pop(node.name, None)
    sentences = [f"{node.name} is {state}" for node, state in states.items()]
    if all(any(states[node] == goal for node in group) for group in groups):
        return {"done": sentences}
    return {"error": f"cannot {action} all of them: {', '.join(sentences)}", "is_usage": False}


def _kill(nodes: list[Node]) -> list[str]:
    for node in nodes:
        node.kill()
    return ["dead"] * len(nodes)


def _freeze(nodes: list[Node]) -> list[str]:
    for node in nodes:
        node.pause()
    return ["frozen" if node.running else "dead" for node in nodes]


def _start(nodes: list[Node]) -> list[str]:
    dead = [node for node in nodes if not node.running]
    for node in nodes:
        node.resume()
    for node in dead:
        node.launch()
    for node in dead:
        try:
            node.await_ready()
        except ClusterError:
            if not is_former(node):
                raise
    return ["no member any more" if is_former(node) else "running" for node in nodes]


# What each action does, which returns the states of the nodes afterwards, and the state that it aims at.
_ACTIONS = {"kill": (_kill, "dead"), "freeze": (_freeze, "frozen"), "start": (_start, "running")}
