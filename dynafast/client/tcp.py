"""Asks the kernel how far a socket has got with sending. Its buffer can hold many seconds' worth for a narrow link."""

import socket
import struct
import sys
from typing import Any

_BYTES_ACKED = struct.Struct("=120xQ")  # of Linux's struct tcp_info


def progress(sock: Any) -> tuple[int, int]:
    """Return how many bytes the other machine has acknowledged, and how many are left. Zeros: that is unknown."""
    if sys.platform != "linux":
        return 0, 0
    from fcntl import ioctl
    from termios import TIOCOUTQ

    try:
        (delivered,) = _BYTES_ACKED.unpack(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.size))
        return delivered, int.from_bytes(ioctl(sock.fileno(), TIOCOUTQ, bytes(4)), sys.byteorder)
    except struct.error:  # a kernel without that field
        return 0, 0
    except OSError as error:
        if error.errno is None:  # a signal handler has raised it
            raise
        return 0, 0
