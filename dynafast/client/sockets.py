"""Runs the calls of many threads over shared sockets, with one connection per node and no thread of its own.

A thread that waits for an answer reads what arrives, for itself and for all others. One lock guards everything; threads
release it only while they wait, in one of three ways:

- The *reader* waits for bytes on one connection, if nothing is expected on any other. A single thread is always the
  reader, so its request costs one send and one receive.
- The *watcher* waits for all connections that the reader does not read. Other threads wake it by a byte on a socket
  pair, the bell, when it must look at another connection too.
- All others sleep until their answers have come, or until they must take over from the reader or the watcher.

Looking up a host name has no timeout, so that is done in a short-lived thread of its own. Numeric addresses need none.

After a fork, the child process has copies of the sockets, but the connections belong to the parent. What the child sent
or received there would disturb the parent. So the child closes its copies at once, and connects anew when it needs to.
"""

import errno
import os
import select
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, TypeVar
from weakref import WeakSet

from dynafast._ext.client.core import Close, Core, Open, Wake, Write
from dynafast._ext.client.exchange import Wait, advance
from dynafast._ext.client.limiter import Limiter, Slot
from dynafast._ext.client.link import Link, Ticket
from dynafast.address import parse_address
from dynafast.client.calls import Call, CallSteps, Run
from dynafast.client.health import log_changes
from dynafast.client.results import Resolver
from dynafast.security.filter import Filter

RECEIVE_SIZE = 64 * 1024
RECEIVE_S = 0.1  # the reader looks at the time so often
IDLE_S = 0.05  # if nobody has watched for so long, a call first looks whether connections have ended meanwhile

_RECEIVE_TIME = struct.pack("@ll", 0, int(RECEIVE_S * 1e6))  # a struct timeval

_T = TypeVar("_T")
_SocketAddress = tuple[Any, ...]


class _Waiter(Slot):
    """Lets the thread of one call sleep and be woken."""

    _condition: threading.Condition | None = None

    def wait(self, lock: threading.Lock, timeout_s: float | None = None) -> None:
        """Release the lock and sleep until the next `wake`, or for *timeout_s* seconds."""
        self._condition = threading.Condition(lock)
        try:
            self._condition.wait(timeout_s)
        finally:
            self._condition = None

    def wake(self) -> None:
        """Wake the thread if it waits."""
        if self._condition is not None:
            self._condition.notify()


class _Wire:
    """The socket of one link. It blocks, since the reader waits in it; all others pass `MSG_DONTWAIT`."""

    __slots__ = ("choices", "connecting", "link", "socket", "tls", "unsent")

    def __init__(self, link: Link) -> None:
        self.link = link
        self.choices: list[tuple[int, _SocketAddress]] = []  # addresses of the host that were not tried yet
        self.socket: socket.socket | None = None
        self.connecting = True
        self.unsent: bytes | memoryview = b""
        self.tls: Filter | None = None


class Sockets:
    """The connections of one client, and the threads that wait for them."""

    def __init__(self, core: Core, resolver: Resolver | None, encrypt: Callable[[], Filter] | None = None) -> None:
        self._core = core
        self._resolver = resolver
        self._encrypt = encrypt  # begins the TLS of a connection; None: there is none
        self._logged = core.down
        self._begin()
        _everyone.add(self)

    def _begin(self) -> None:
        """Set up everything that belongs to one process, without any socket or waiting thread."""
        self._lock = threading.Lock()
        self._limiter = Limiter(self._core.timeout_s)
        self._wires: dict[Link, _Wire] = {}
        self._sleepers: dict[_Waiter, None] = {}  # threads that wait for an answer and are neither reader nor watcher
        self._read: Ticket | None = None  # what the reader waits for
        self._watcher: _Waiter | None = None
        self._watched_at = 0.0  # when all connections were last looked at
        self._bell: tuple[socket.socket, socket.socket] | None = None  # a byte sent to the second end wakes the watcher

    def begin_in_child(self) -> None:
        """Start afresh in a process that was forked a moment ago, and leave all connections to the parent.

        Only the thread that forked exists in this process. Another thread may have held the lock, or may have been in
        the middle of any change. So this method uses nothing of the old state but the sockets, which it closes.
        """
        for wire in self._wires.values():
            if wire.socket is not None:
                wire.socket.close()
        for end in self._bell or ():
            end.close()
        self._begin()
        self._core.begin_in_child()

    def close(self) -> None:
        """Close all connections. Calls under way in other threads raise, and so do all later calls."""
        with self._lock:
            self._core.close()
            self._perform()
            self._ring_bell()
            for end in self._bell or ():
                end.close()
            self._bell = None

    # ---- one call

    def run(self, begin: Callable[[Call], CallSteps[_T]], *, size: int = 0) -> _T:
        """Run one call as soon as the limiter has room for it. *size*: bytes of its value."""
        waiter = _Waiter(size)
        try:
            with self._lock:
                self._enter(waiter)
                try:
                    steps = begin(Call(self._core, waiter, self._resolver))
                except BaseException:  # a bad argument
                    self._leave(waiter, succeeded=False)
                    raise
                outcome = self._drive(steps, waiter)
            while type(outcome) is Run:
                outcome.call()  # without the lock: the function may take long, use this client, or fork
                with self._lock:
                    self._limiter.resume(waiter)
                    outcome = self._drive(steps, waiter)
            return outcome
        finally:
            if self._logged is not self._core.down:
                self._log_changes()

    def _enter(self, waiter: _Waiter) -> None:
        """Wait until there is room for one more call."""
        now = monotonic()
        if now - self._watched_at > IDLE_S and self._wires and self._watcher is None:
            self._watch(waiter, 0.0)
        self._limiter.enter(waiter, now)
        try:
            while waiter.waiting:
                waiter.wait(self._lock)
        except BaseException:
            self._leave(waiter, succeeded=False)
            raise
        if waiter.failure is not None:
            raise waiter.failure

    def _leave(self, waiter: _Waiter, *, succeeded: bool) -> None:
        for other in self._limiter.leave(waiter, monotonic(), succeeded):
            other.wake()

    def _drive(self, steps: CallSteps[_T], waiter: _Waiter) -> Run[Any] | _T:
        """Continue a call until it ends, or needs a function of the user to be called. Then give up its slot.

        Return the result of the call, or the function.
        """
        succeeded = False
        try:
            while isinstance(step := advance(steps), Wait):
                self._perform()
                self._wait(waiter, step)
        except BaseException as error:
            steps.close()
            if not isinstance(error, Exception):
                # Ctrl-C can interrupt anything, also the sending of a frame. So no connection can be used any more.
                self._core.disconnect("interrupted")
            raise
        else:
            succeeded = True
            return step
        finally:
            if self._core.pending:
                self._perform()
            if self._sleepers and not self._is_covered():
                next(iter(self._sleepers)).wake()  # it looks at the connections from now on
            self._leave(waiter, succeeded=succeeded)

    def _log_changes(self) -> None:
        """Log which nodes went down or came back, without the lock: a log handler may be slow, or use this client."""
        with self._lock:
            before, after = self._logged, self._core.down
            self._logged = after
        log_changes(before, after)

    # ---- waiting; always with the lock held

    def _wait(self, waiter: _Waiter, step: Wait) -> None:
        """Wait until the call can go on."""
        while left_s := step.left_s(self._core):
            ticket = step.ticket
            unread = self._watcher is None and self._read is None
            if unread and left_s > RECEIVE_S and self._core.is_alone(ticket):
                self._read = ticket
                try:
                    self._receive(self._wires[ticket.link], waiter)
                finally:
                    self._read = None
                    if self._watcher is not None:
                        self._ring_bell()  # it must look at this connection too from now on
            elif self._is_covered():
                self._sleepers[waiter] = None
                try:
                    waiter.wait(self._lock, left_s)
                finally:
                    del self._sleepers[waiter]
            else:
                self._watch(waiter, left_s)

    def _is_covered(self) -> bool:
        """Whether other threads look at all connections on which something is expected."""
        return self._watcher is not None or (self._read is not None and self._core.is_alone(self._read))

    def _watch(self, waiter: _Waiter, timeout_s: float) -> None:
        """Become the watcher: wait for all connections but that of the reader, and handle what has arrived."""
        poll = select.poll()
        wires: dict[int, _Wire] = {}
        for wire in self._wires.values():
            mask = select.POLLOUT if wire.connecting or wire.link.full else 0
            if not (wire.connecting or self._is_read(wire)):
                mask |= select.POLLIN
            if wire.socket is not None and mask:
                wires[wire.socket.fileno()] = wire
                poll.register(wire.socket, mask)
        if self._bell is None:
            self._bell = socket.socketpair()
            for end in self._bell:
                end.settimeout(0)
        poll.register(self._bell[0], select.POLLIN)
        self._watcher = waiter
        self._lock.release()
        try:
            ready = poll.poll(timeout_s * 1000)
        finally:
            self._lock.acquire()
            self._watcher = None
        self._watched_at = monotonic()
        for number, mask in ready:
            if number in wires:
                self._ready(wires[number], mask)
            elif self._bell is not None:
                with suppress(BlockingIOError):
                    self._bell[0].recv(RECEIVE_SIZE)
        self._perform()

    def _is_read(self, wire: _Wire) -> bool:
        """Whether the reader reads this connection."""
        return self._read is not None and self._read.link is wire.link

    def _ring_bell(self) -> None:
        """Let the watcher look anew at what there is to watch."""
        if self._bell is not None:
            with suppress(BlockingIOError):  # the buffer is full, so the watcher will wake anyway
                self._bell[1].send(b"\0")

    # ---- connections; always with the lock held

    def _perform(self) -> None:
        """Perform the effects that the core asks for, until there are no more."""
        while self._core.pending:
            for effect in self._core.effects():
                if isinstance(effect, Write):
                    wire = self._wires.get(effect.link)
                    if wire is not None and not wire.connecting:
                        self._send(wire)
                elif isinstance(effect, Wake):
                    effect.owner.wake()
                    if effect.owner is self._watcher:
                        self._ring_bell()
                elif isinstance(effect, Open):
                    self._open(effect.link)
                elif isinstance(effect, Close):
                    self._end(effect.link)

    def _open(self, link: Link) -> None:
        wire = self._wires[link] = _Wire(link)
        host, port = parse_address(link.address)
        try:
            wire.choices = _resolve(host, port, socket.AI_NUMERICHOST)
        except OSError:
            threading.Thread(target=self._look_up, args=(wire, host, port), daemon=True).start()
        else:
            self._dial(wire, "no address")

    def _look_up(self, wire: _Wire, host: str, port: int) -> None:
        choices: list[tuple[int, _SocketAddress]] = []
        reason = "no address"
        try:
            choices = _resolve(host, port, 0)
        except OSError as error:
            reason = f"cannot resolve {host}: {error.strerror}"
        with self._lock:
            if wire.link in self._wires:
                wire.choices = choices
                self._dial(wire, reason)
                self._perform()

    def _dial(self, wire: _Wire, reason: str) -> None:
        """Connect to the next address of the host. *reason*: why the address before failed."""
        while True:
            if wire.socket is not None:
                wire.socket.close()
                wire.socket = None
            if not wire.choices:
                self._core.lost(wire.link, reason)
                return
            family, address = wire.choices.pop(0)
            try:
                wire.socket = socket.socket(family, socket.SOCK_STREAM)
                wire.socket.settimeout(0)
                wire.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _RECEIVE_TIME)
                code = wire.socket.connect_ex(address)
            except OSError as error:
                code = error.errno or errno.EIO
            if code in (0, errno.EINPROGRESS):
                if self._watcher is not None:
                    self._ring_bell()
                return
            reason = os.strerror(code)

    def _ready(self, wire: _Wire, mask: int) -> None:
        """Handle what `poll` tells of a connection, which may have been closed meanwhile."""
        if wire.link not in self._wires or wire.socket is None:
            return
        if wire.connecting:
            code = wire.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if code:
                self._dial(wire, os.strerror(code))
                return
            wire.connecting = False
            wire.socket.settimeout(None)
            if self._encrypt is None:
                self._core.connected(wire.link)
            else:  # `_receive` goes on with the handshake, and then tells the core that the link is connected
                wire.tls = self._encrypt()
                wire.tls.open(b"")
                self._send(wire)
            return
        if mask & ~select.POLLOUT and not self._is_read(wire):
            self._receive(wire, None)
        if mask & select.POLLOUT and wire.link in self._wires:
            self._send(wire)

    def _decrypt(self, wire: _Wire, tls: Filter, data: bytes) -> bytes | None:
        """Return what has arrived, in plain; None: the other side breaks TLS or is not to be trusted."""
        ready = tls.ready
        try:
            data = tls.open(data)
        except OSError as error:
            self._send(wire)  # says why
            self._core.lost(wire.link, f"TLS: {error.strerror or error}")
            return None
        if tls.waiting:
            self._send(wire)
        if tls.ready and not ready:
            self._core.connected(wire.link)
        return data

    def _receive(self, wire: _Wire, reader: _Waiter | None) -> None:
        """Handle what has arrived. The *reader* first waits for it, `RECEIVE_S` at most."""
        if wire.socket is None:
            return
        reason = "the node closed the connection"
        try:
            if reader is not None:
                self._lock.release()
                try:
                    data = wire.socket.recv(RECEIVE_SIZE)
                finally:
                    self._lock.acquire()
            else:
                data = wire.socket.recv(RECEIVE_SIZE, socket.MSG_DONTWAIT)
        except (BlockingIOError, InterruptedError):
            return
        except OSError as error:
            data, reason = b"", error.strerror or str(error)
        if not data:
            self._core.lost(wire.link, reason)
        elif wire.tls is None:
            self._core.received(wire.link, data, reader)
        elif plain := self._decrypt(wire, wire.tls, data):
            self._core.received(wire.link, plain, reader)
        if self._core.pending:
            self._perform()

    def _send(self, wire: _Wire) -> None:
        """Send until there is nothing left to send, or the socket takes no more."""
        if wire.socket is None:
            return
        output = self._core.output if wire.tls is None else partial(self._encrypted, wire.tls)
        data = wire.unsent or output(wire.link)
        try:
            while data:
                count = wire.socket.send(data, socket.MSG_DONTWAIT)
                data = memoryview(data)[count:] if count < len(data) else output(wire.link)
        except (BlockingIOError, InterruptedError):
            if self._watcher is not None:
                self._ring_bell()  # it must wait for room too
        except OSError as error:
            self._core.lost(wire.link, error.strerror or str(error))
        wire.unsent = data
        wire.link.full = bool(data)

    def _encrypted(self, tls: Filter, link: Link) -> bytes:
        """Return the next bytes to send on a connection with TLS."""
        return tls.seal(self._core.output(link) if tls.ready else b"")

    def _end(self, link: Link) -> None:
        """Close the socket of a link. Whoever waits for it is woken."""
        wire = self._wires.pop(link, None)
        if wire is not None and wire.socket is not None:
            wire.unsent = b""
            with suppress(OSError):  # it is not connected any more
                wire.socket.shutdown(socket.SHUT_RDWR)
            wire.socket.close()


def _resolve(host: str, port: int, flags: int) -> list[tuple[int, _SocketAddress]]:
    """Return the socket addresses of a host. Raises `OSError`, also if *host* is not even a possible name."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    except UnicodeError as error:
        raise OSError(errno.EINVAL, str(error)) from error
    return [(family, address) for family, _, _, _, address in found]


_everyone: WeakSet[Sockets] = WeakSet()


def _begin_in_child() -> None:
    for sockets in list(_everyone):
        sockets.begin_in_child()


os.register_at_fork(after_in_child=_begin_in_child)
