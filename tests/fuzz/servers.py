"""What the fuzzers of real processes share."""

import socket
from collections.abc import Callable
from contextlib import suppress

from dynafast.protocol.address import parse_address

PATIENCE_S = 0.05  # a mutation may leave the server waiting for more bytes


def exchange(address: str, data: bytes, is_complete: Callable[[bytes], object]) -> bytes:
    """Send bytes over a new connection. Return what comes until it is complete, or the server is silent or hangs up."""
    received = b""
    with suppress(ConnectionError, TimeoutError), socket.create_connection(parse_address(address), timeout=30) as link:
        link.sendall(data)
        link.settimeout(PATIENCE_S)
        while not is_complete(received) and (chunk := link.recv(1 << 20)):
            received += chunk
    return received


def check_alive(*servers) -> None:
    """Fail if a process has ended, or has logged an unexpected exception."""
    for server in servers:
        log = server.log
        assert server.running, f"{server.name} has stopped: {log[-3000:]}"
        for sign in ("Traceback", "gateway.failed"):
            assert sign not in log, f"{server.name}: {log[log.index(sign) :][:3000]}"
