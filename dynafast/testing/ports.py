"""The ports of ``dynafast dev``. It keeps each until its end, also while the server behind it is dead.

A port is claimed with a Unix socket that is named after it, in Linux's abstract namespace. Only one process can have
such a name, and it vanishes with that process. So the name of a port always leads to the cluster that uses it.

Other systems have no such namespace. There the socket is a file in the user's temporary directory, and a lock on a file
beside it stands for the claim. The system may then give a dead server's port to another program.
"""

import fcntl
import os
import socket
import sys
import tempfile
from contextlib import ExitStack, suppress
from itertools import chain, repeat

from dynafast.system.files import private
from dynafast.testing.processes import ClusterError

HOST = "127.0.0.1"
FREE_TRIES_MAX = 8
IS_LINUX = sys.platform == "linux"


def socket_name(port: int) -> str:
    """Return the name of the Unix socket that claims a port."""
    return f"\0dynafast-dev-{port}" if IS_LINUX else f"{tempfile.gettempdir()}/dynafast-dev-{os.getuid()}-{port}"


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
            if IS_LINUX:
                listener.bind(socket_name(port))
            else:
                # There, no server could listen beside it.
                placeholder.close()
                _bind_file(listener, socket_name(port), sockets)
            listener.listen()
            self.listeners.append(listener)
            self._sockets.push(sockets.pop_all())
        return port

    def release(self) -> None:
        """Give up all ports."""
        self.listeners.clear()
        self._sockets.close()


def _bind_file(listener: socket.socket, path: str, stack: ExitStack) -> None:
    """Bind a socket to a file of this user until *stack* ends. Raises OSError if another process has it."""
    lock = stack.enter_context(open(f"{path}.lock", "a", opener=private))  # noqa: SIM115 - the stack closes it
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    # A process that was killed has left its socket behind.
    with suppress(FileNotFoundError):
        os.unlink(path)
    listener.bind(path)
    stack.callback(os.unlink, path)
    os.chmod(path, 0o600)
