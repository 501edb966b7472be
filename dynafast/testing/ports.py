"""The ports of ``dynafast dev``. It keeps each until its end, also while the server behind it is dead.

A port is claimed with a Unix socket that is named after it, in Linux's abstract namespace. Only one process can have
such a name, and it vanishes with that process. So the name of a port always leads to the cluster that uses it.
"""

import socket
from contextlib import ExitStack
from itertools import chain, repeat

from dynafast.testing.processes import ClusterError

HOST = "127.0.0.1"
FREE_TRIES_MAX = 8


def socket_name(port: int) -> str:
    """Return the name of the Unix socket that claims a port."""
    return f"\0dynafast-dev-{port}"


class Claims:
    """The ports of one cluster.

    Attributes:
        listeners: their Unix sockets, on which `dynafast.testing.remote` takes requests.
    """

    def __init__(self) -> None:
        self.listeners: list[socket.socket] = []
        self._sockets = ExitStack()

    def claim(self, *wanted: int) -> int:
        """Claim and return the first of these ports that is free, or else any free one. Zeros are skipped."""
        for port in chain(filter(None, wanted), repeat(0, FREE_TRIES_MAX)):
            try:
                return self._claim(port)
            except OSError as error:
                failure = error
        raise ClusterError(f"no port of {HOST} can be used: {failure.strerror}")

    def _claim(self, port: int) -> int:
        with ExitStack() as sockets:
            # A server can listen beside this socket, but the system gives the port to nobody who asks for any.
            placeholder = sockets.enter_context(socket.socket())
            placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            placeholder.bind((HOST, port))
            port = int(placeholder.getsockname()[1])
            listener = sockets.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(socket_name(port))
            listener.listen()
            self.listeners.append(listener)
            self._sockets.push(sockets.pop_all())
        return port

    def release(self) -> None:
        """Give up all ports."""
        self.listeners.clear()
        self._sockets.close()
