"""Lets a server notice callers whose machine has vanished without closing its connections."""

import socket

IDLE_S = 60  # of silence before the first probe
INTERVAL_S = 20
PROBES = 6  # that get no response before the connection ends


def keep_alive(listener: socket.socket) -> None:
    """Turn on TCP keepalive for all connections that *listener* accepts, which inherit its options."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    options = {
        "TCP_KEEPIDLE": IDLE_S,
        "TCP_KEEPALIVE": IDLE_S,  # the same on macOS
        "TCP_KEEPINTVL": INTERVAL_S,
        "TCP_KEEPCNT": PROBES,
    }
    for name, value in options.items():
        if hasattr(socket, name):
            listener.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
