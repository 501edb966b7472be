"""Decides when a node responds to each new TLS connection. May not: wait, or touch a socket.

The response to a ClientHello needs a key exchange and a signature, which cost as much as dozens of requests. So these
responses run in short slices. They get the time that established connections leave, and a fixed share if those leave
none. The later steps of a handshake follow at the same rate, so they need no limit of their own.

Three kinds of waiting connections take turns. Peers have a turn, so a storm of clients cannot cut a node off from its
cluster. The oldest has one, so everybody gets in eventually. The newest has one, so some callers get in although the
queue is longer than their timeout.
"""

from collections import deque
from collections.abc import Callable
from typing import Protocol

from dynafast._ext.wire.connection import Connection
from dynafast.core.connections.closures import Closures, Limit

SHARE = 3  # responses take at most 1/SHARE of a busy loop's CPU time
BURST_NS = 5_000_000  # for how long they may follow each other without a pause
PAUSE_NS = 1_000_000  # between two slices. A loop that computes for less than half of it has time to spare
WAITING_MAX = 16_384  # of clients, and again of peers; each holds only its socket and its ClientHello
BEGUN_MAX = 1024  # handshakes that have their response and are not finished; each holds buffers of OpenSSL
BEGUN_NS = 5_000_000_000  # at that bound, an older one is closed to make way

_AHEAD_NS = (SHARE - 1) * BURST_NS


class Handshake(Protocol):
    """An accepted connection whose ClientHello has arrived."""

    connection: Connection

    @property
    def is_from_peer(self) -> bool:
        """Whether the caller claims to be a node. That decides only its place in the queue."""

    def respond(self) -> None:
        """Compute the response, or close the connection if there is none."""


class Handshakes:
    """The TLS handshakes of one node.

    Args:
        closures: is told of the connections that the bounds close.
        clock: returns monotonic nanoseconds.
        cpu_clock: returns the CPU time of the event loop. Other processes do not shorten a slice that it measures.
        wake: called when a handshake has to wait. Until none is `waiting`, the process must then serve its connections
            for `PAUSE_NS`, and call `run_slice`.
    """

    def __init__(
        self, closures: Closures, *, clock: Callable[[], int], cpu_clock: Callable[[], int], wake: Callable[[], None]
    ) -> None:
        self._closures, self._clock, self._cpu_clock, self._wake = closures, clock, cpu_clock, wake
        self._peers: deque[Handshake] = deque()
        self._clients: deque[Handshake] = deque()
        self._turns = deque([self._peers.popleft, self._clients.popleft, self._clients.pop])
        self._begun: deque[tuple[int, Connection]] = deque()  # of clients, with the time of the response
        self._paid_ns = 0  # the CPU time at which the responses so far will have taken no more than their share
        self._paused_ns = 0  # the CPU time at the start of the present pause

    @property
    def waiting(self) -> int:
        """How many handshakes wait for their response."""
        return len(self._peers) + len(self._clients)

    def submit(self, handshake: Handshake) -> None:
        """Respond to *handshake* at once if the node has time for it, and else queue it."""
        if not self.waiting and self._has_time() and (handshake.is_from_peer or self._make_way()):
            self._respond(handshake)
            return
        queue = self._peers if handshake.is_from_peer else self._clients
        if len(queue) >= WAITING_MAX:
            self._close(queue.popleft().connection)
        if not self.waiting:
            self._paused_ns = self._cpu_clock()
        queue.append(handshake)
        self._wake()

    def run_slice(self) -> list[Connection]:
        """Respond to waiting handshakes while there is time. Return their connections, whose output is to be sent."""
        if self._cpu_clock() - self._paused_ns < PAUSE_NS // 2:
            self._paid_ns = 0
        responded = []
        while self._has_time():
            if self._clients and self._make_way():
                self._turns.rotate(-1)
                take = self._turns[0]
            elif self._peers:
                take = self._peers.popleft
            else:
                break
            try:
                handshake = take()
            except IndexError:  # it is the turn of the peers, and none is waiting
                continue
            if not handshake.connection.closing:
                self._respond(handshake)
                responded.append(handshake.connection)
        self._paused_ns = self._cpu_clock()
        return responded

    def _has_time(self) -> bool:
        return self._paid_ns - self._cpu_clock() <= _AHEAD_NS

    def _respond(self, handshake: Handshake) -> None:
        begun_ns = self._cpu_clock()
        handshake.respond()
        self._paid_ns = max(self._paid_ns, begun_ns) + SHARE * (self._cpu_clock() - begun_ns)
        if not handshake.is_from_peer:
            self._begun.append((self._clock(), handshake.connection))

    def _make_way(self) -> bool:
        """Forget the handshakes that are over, and return whether that of another client may begin."""
        while self._begun and _is_over(self._begun[0][1]):
            self._begun.popleft()
        if len(self._begun) >= BEGUN_MAX:
            self._begun = deque(each for each in self._begun if not _is_over(each[1]))
        if len(self._begun) >= BEGUN_MAX and self._clock() - self._begun[0][0] >= BEGUN_NS:
            self._close(self._begun.popleft()[1])
        return len(self._begun) < BEGUN_MAX

    def _close(self, connection: Connection) -> None:
        if not connection.closing:
            self._closures.note(Limit.HANDSHAKES, connection)
            connection.close()


def _is_over(connection: Connection) -> bool:
    return connection.closing or connection.caller is not None
