"""Lets a server notice callers whose machine has vanished without closing its connections."""

import socket

IDLE_S = 60  # of silence before the first probe
INTERVAL_S = 20
PROBES = 6  # that get no response before the connection ends


def keep_alive(listener: socket.socket) -> None:
    """Turn on TCP keepalive for all connections that *listener* accepts, which inherit its options.

    Where the system's own settings are shorter, they stay in force.
    """
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    options = {
        "TCP_KEEPIDLE": IDLE_S,
        "TCP_KEEPALIVE": IDLE_S,  # the same on macOS
        "TCP_KEEPINTVL": INTERVAL_S,
        "TCP_KEEPCNT": PROBES,
    }
    for name, value in options.items():
        if hasattr(socket, name):
            option = getattr(socket, name)
            default = listener.getsockopt(socket.IPPROTO_TCP, option) or value  # some systems report 0
            listener.setsockopt(socket.IPPROTO_TCP, option, min(default, value))
