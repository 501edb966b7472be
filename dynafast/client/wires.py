"""The sockets of the blocking client: connects, encrypts, sends and receives. The driver holds its lock meanwhile.

Sockets are those of `_socket`, which gevent and eventlet leave alone. Nothing here waits: looking up a host name has no
timeout, so it runs in the background. An exception may interrupt any line; the driver then calls `Wires.end_all`.
"""

import _socket
import codecs
import errno
import os
import socket
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from select import POLLIN, POLLOUT
from typing import Any

from dynafast._ext.client.core import Core
from dynafast._ext.client.driver import RECEIVE_S
from dynafast._ext.client.link import Link
from dynafast.client.schedulers import Events, Masks, current_scheduler
from dynafast.client.tcp import progress
from dynafast.protocol.address import parse_address
from dynafast.security.filter import Filter

RECEIVE_SIZE = 64 * 1024

_RECEIVE_TIME = struct.pack("@ll", 0, int(RECEIVE_S * 1e6))  # a struct timeval

# `getaddrinfo` would import this codec at the first call. A signal handler's call could then find it half imported,
# and Python would remember it as unknown.
codecs.lookup("idna")

_Choices = list[tuple[int, Any]]  # address families and socket addresses
_Locked = Callable[[Callable[[], None]], None]


class Wire:
    """The socket of one link. It blocks, since the reader waits in it; all others pass `MSG_DONTWAIT`."""

    __slots__ = ("choices", "connecting", "link", "socket", "tls", "unsent")

    def __init__(self, link: Link) -> None:
        self.link = link
        self.choices: _Choices = []  # addresses of the host that were not tried yet
        self.socket: _socket.socket | None = None
        self.connecting = True
        self.unsent: bytes | memoryview = b""
        self.tls: Filter | None = None


class Wires:
    """The connections of one client in one process.

    Args:
        core: gets what arrives, and has what is to be sent.
        encrypt: begins the TLS of a connection; None: there is none.

    Attributes:
        by_link: the connections.
        changed: whether the watcher must wake up and ask for `interests` again.
        retired: sockets that are shut down but not closed yet. Closing a file descriptor on which somebody waits would
            let it be reused behind that thread's back.
    """

    def __init__(self, core: Core, encrypt: Callable[[], Filter] | None) -> None:
        self._core = core
        self._encrypt = encrypt
        self._bell: tuple[_socket.socket, _socket.socket] | None = None  # a byte to the second end wakes the watcher
        self._inodes: dict[int, int] = {}  # file descriptor -> the inode of the last socket that had it
        self.by_link: dict[Link, Wire] = {}
        self.changed = False
        self.retired: list[tuple[Link | None, _socket.socket]] = []

    # ---- watching

    def interests(self, read: Link | None) -> tuple[Masks, dict[int, Wire]]:
        """Return what to poll, and the wire of each file descriptor. *read*: the link that the reader reads."""
        if self._bell is None:
            bell = _socket.socketpair()
            for end in bell:
                self._prepare(end)
            self._bell = bell
        masks, watched = {self._bell[0].fileno(): POLLIN}, {}
        for wire in self.by_link.values():
            mask = POLLOUT if wire.connecting or wire.link.full else 0
            if not wire.connecting and wire.link is not read:
                mask |= POLLIN
            if wire.socket is not None and mask:
                number = wire.socket.fileno()
                masks[number], watched[number] = mask, wire
        self.changed = False
        return masks, watched

    def handle(self, ready: Events, watched: dict[int, Wire], read: Link | None) -> None:
        """Handle what a poll of `interests` has found. Connections may have ended meanwhile."""
        for number, mask in ready:
            wire = watched.get(number)
            if wire is None:
                if self._bell is not None:
                    with suppress(BlockingIOError):
                        self._bell[0].recv(RECEIVE_SIZE)
            elif wire.socket is not None and wire.connecting:
                self._connected(wire, wire.socket)
            elif wire.socket is not None:
                if mask & ~POLLOUT and wire.link is not read:
                    self._receive(wire, wire.socket)
                if mask & POLLOUT:
                    self.write(wire.link)

    def ring_if_changed(self) -> None:
        """Wake the watcher if there is something else to watch."""
        if self.changed and self._bell is not None:
            with suppress(BlockingIOError):  # the buffer is full, so the watcher will wake anyway
                self._bell[1].send(b"\0")
            self.changed = False

    # ---- connecting

    def open(self, link: Link, locked: _Locked) -> None:
        """Begin to connect. *locked* calls a function with the driver's lock held."""
        wire = self.by_link[link] = Wire(link)
        host, port = parse_address(self._core.endpoint(link))
        try:
            choices = _resolve(_socket.getaddrinfo, host, port, socket.AI_NUMERICHOST)
        except socket.gaierror:
            current_scheduler().spawn(partial(self._look_up, wire, host, port, locked))
        else:
            self._dial(wire, choices, "no address")

    def _look_up(self, wire: Wire, host: str, port: int, locked: _Locked) -> None:
        try:
            choices, reason = _resolve(socket.getaddrinfo, host, port, 0), "no address"
        except OSError as error:
            choices, reason = [], f"cannot resolve {host}: {error.strerror}"
        locked(partial(self._dial, wire, choices, reason))

    def _dial(self, wire: Wire, choices: _Choices, reason: str) -> None:
        """Connect to the first of *choices* that can be tried. *reason*: why the attempt before failed."""
        self.changed = True
        wire.choices = choices
        while wire.link in self.by_link:
            self._retire(wire)
            if not choices:
                self._core.lost(wire.link, reason)
                return
            family, address = choices.pop(0)
            try:
                wire.socket = _socket.socket(family, socket.SOCK_STREAM)
                self._prepare(wire.socket)
                wire.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _RECEIVE_TIME)
                code = wire.socket.connect_ex(address)
            except OSError as error:
                _reraise_foreign(error)
                code = error.errno or errno.EIO
            if code in (0, errno.EINPROGRESS):
                return
            reason = os.strerror(code)

    def _prepare(self, sock: _socket.socket) -> None:
        self._inodes[sock.fileno()] = os.fstat(sock.fileno()).st_ino
        sock.settimeout(0)

    def _connected(self, wire: Wire, sock: _socket.socket) -> None:
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._dial(wire, wire.choices, os.strerror(code))
            return
        wire.connecting = False
        sock.settimeout(None)
        wire.link.progress = partial(progress, sock)
        if self._encrypt is None:
            self._core.connected(wire.link)
        else:  # `_decrypt` continues the handshake, and then tells the core that the link is connected
            wire.tls = self._encrypt()
            wire.tls.open(b"")
            self.write(wire.link)

    # ---- receiving and sending

    def _receive(self, wire: Wire, sock: _socket.socket) -> None:
        try:
            data, code = sock.recv(RECEIVE_SIZE, socket.MSG_DONTWAIT), 0
        except BlockingIOError:
            return
        except OSError as error:
            _reraise_foreign(error)
            data, code = b"", error.errno or errno.EIO
        self.arrived(wire, data, code, None)

    def arrived(self, wire: Wire, data: bytes, code: int, reader: object) -> None:
        """Handle the result of a receive: *data*, or the error *code*. *reader*: a waiter that is awake."""
        if not data:
            self._core.lost(wire.link, os.strerror(code) if code else "the node closed the connection")
        elif wire.tls is None:
            self._core.received(wire.link, data, reader)
        elif plain := self._decrypt(wire, wire.tls, data):
            self._core.received(wire.link, plain, reader)

    def _decrypt(self, wire: Wire, tls: Filter, data: bytes) -> bytes | None:
        """Return what has arrived, in plain; None: the other side breaks TLS or is not to be trusted."""
        ready = tls.ready
        try:
            data = tls.open(data)
        except OSError as error:
            _reraise_foreign(error)
            self.write(wire.link)  # says why
            self._core.lost(wire.link, f"TLS: {error.strerror or error}")
            return None
        if tls.waiting:
            self.write(wire.link)
        if tls.ready and not ready:
            self._core.connected(wire.link)
        return data

    def write(self, link: Link) -> None:
        """Send until the link has nothing left to send, or its socket takes no more."""
        wire = self.by_link.get(link)
        if wire is None or wire.socket is None or wire.connecting:
            return
        output = self._core.output if wire.tls is None else partial(self._encrypted, wire.tls)
        data = wire.unsent or output(link)
        try:
            while data:
                count = wire.socket.send(data, socket.MSG_DONTWAIT)
                data = memoryview(data)[count:] if count < len(data) else output(link)
        except BlockingIOError:
            self.changed = True  # the watcher must wait for buffer space too
        except OSError as error:
            _reraise_foreign(error)
            self._core.lost(link, error.strerror or str(error))
        wire.unsent = data
        link.full = bool(data)

    def _encrypted(self, tls: Filter, link: Link) -> bytes:
        """Return the next bytes to send on a connection with TLS."""
        return tls.seal(self._core.output(link) if tls.ready else b"")

    # ---- closing

    def end(self, link: Link) -> None:
        """End the connection of a link. Whoever waits for it wakes up."""
        if link in self.by_link:
            self._retire(self.by_link[link])
            del self.by_link[link]

    def end_all(self) -> None:
        """End all connections, and wake the watcher."""
        for link in list(self.by_link):
            self.end(link)
        for end in self._bell or ():
            self._shut_down(None, end)
        self._bell = None

    def close_retired(self, read: Link | None) -> None:
        """Close the retired sockets, but not that of the link *read*. There must be no watcher."""
        for link, sock in self.retired:
            if link is None or link is not read:
                sock.close()
        self.retired[:] = [(link, sock) for link, sock in self.retired if sock.fileno() >= 0]

    def close_copies(self) -> None:
        """Close the sockets in a forked child. Shutting them down would end the parent's connections.

        A child that has become a daemon may have closed all file descriptors, and reused their numbers.
        """
        sockets = [wire.socket for wire in self.by_link.values()] + [sock for _, sock in self.retired]
        for sock in (*sockets, *(self._bell or ())):
            if sock is not None and self._is_intact(sock):
                sock.close()
            elif sock is not None:
                sock.detach()
        self.by_link, self._bell = {}, None

    def _is_intact(self, sock: _socket.socket) -> bool:
        """Return whether the file descriptor of *sock* still refers to that socket."""
        try:
            status = os.fstat(sock.fileno())
        except OSError as error:
            _reraise_foreign(error)
            return False
        return stat.S_ISSOCK(status.st_mode) and status.st_ino == self._inodes.get(sock.fileno())

    def _retire(self, wire: Wire) -> None:
        if wire.socket is not None:
            self._shut_down(wire.link, wire.socket)
            wire.socket, wire.unsent = None, b""

    def _shut_down(self, link: Link | None, sock: _socket.socket) -> None:
        self.retired.append((link, sock))
        self.changed = True
        try:
            sock.shutdown(socket.SHUT_RDWR)
        except OSError as error:  # it is not connected
            _reraise_foreign(error)


def _reraise_foreign(error: OSError) -> None:
    """Raise *error* if a signal handler raised it, not a socket: `TimeoutError`, their favourite, is an `OSError`."""
    if error.errno is None and type(error).__module__ != "ssl":
        raise error


def _resolve(getaddrinfo: Callable[..., list[Any]], host: str, port: int, flags: int) -> _Choices:
    """Return the socket addresses of a host. Raises `socket.gaierror`, also if *host* is not even a possible name."""
    try:
        found = getaddrinfo(host, port, 0, socket.SOCK_STREAM, 0, flags)
    except UnicodeError as error:
        raise socket.gaierror(errno.EINVAL, str(error)) from error
    return [(family, address) for family, _, _, _, address in found]
