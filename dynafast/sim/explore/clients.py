"""A shell around the Python client's core, which itself retries, takes new timestamps and chooses nodes."""

from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any

from dynafast._ext.client.core import Close, Core, Open, Send
from dynafast._ext.client.exchange import Wait
from dynafast._ext.client.link import Link, Ticket
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader, frame
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import ACTIVE, nothing
from dynafast.sim.explore.cluster import Cluster
from dynafast.sim.explore.schedule import AHEAD_MS, BEHIND_MS, Begin
from dynafast.sim.explore.wires import Channel
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND


class _TrialCore(Core):
    """Reports each request that it sends, and keeps the first ring that it has read."""

    on_send: Callable[[Request, Ticket], None]
    away_ms = 0  # as in `Begin`
    rewound_ms = 0  # by which its clock is set back for the moment

    @contextmanager
    def in_the_past(self) -> Iterator[None]:
        """Set the clock back by the client's distance.

        Steps take too little time for a distant client. So it sends in its past: each message then has a time that
        lags by the distance, and each round trip seems to take at least as long.
        """
        self.rewound_ms = self.away_ms
        yield
        self.rewound_ms = 0

    def hear(self, time: int, address: str) -> int:
        """See `Core`. Its time must be known for the past too."""
        if not self.away_ms:
            return super().hear(time, address)
        with self.in_the_past():
            return super().hear(time - from_ms(self.away_ms), address)

    def send(self, address: str, request: Request, deadline: float, owner: Any) -> Ticket:
        """See `Core`."""
        if "unmarked-repeat" in ACTIVE:
            request.repeat = False
        ticket = super().send(address, request, deadline, owner)
        self.on_send(request, ticket)
        return ticket

    def is_deserted(self, address: str) -> bool:
        """See `Core`. The worst case: an update leaves its home although no node suspects that."""
        return self.link(address).silent

    def refresh(self) -> None:
        """See `Core`."""
        if self.ring is None:
            super().refresh()


class TrialClient:
    """A client that makes one call at a time. Its connections open at once, and last from trial to trial.

    To give it an outdated ring, the shell changes which of the *nodes* is behind each address.

    Attributes:
        wait: what the call waits for; None: there is no call.
    """

    def __init__(self, cluster: Cluster, name: str, nodes: range) -> None:
        self._cluster, self._name, self._known = cluster, name, nodes
        self._nodes = {cluster.machines[node].address: node for node in nodes}
        self._addresses = list(self._nodes)
        self._links: dict[int, Link] = {}  # by node, as are the channels
        self._channels: dict[int, Channel] = {}
        self._is_rankless = False
        self._rank = 0  # that its puts ask for; 0: none
        self._script: Generator[Any]
        self.wait: Wait | None = None
        self.core = _TrialCore(self._addresses, timeout_s=1, clock=self._now_s, random=Random(0))  # noqa: S311 - must be repeatable
        self.core.on_send = nothing
        self.core.refresh()
        self._perform_effects()

    def _now_s(self) -> float:
        return (self._cluster.now_ns - self.core.rewound_ms * MS) / SECOND

    def start(self, begin: Begin, ids: int, script: Generator[Any], on_send: Callable[[Request, Ticket], None]) -> None:
        """Begin a call. *script* yields what it waits for, and *ids* seeds its write ids."""
        core, machines = self.core, self._cluster.machines
        order = [node for node in dict.fromkeys([*begin.via, *self._known]) if node in self._known]
        if (begin.away_ms or core.away_ms) and not begin.resumes:
            core.away_ms = begin.away_ms
            core.disconnect("the client has moved")
            self._perform_effects()
        if len(self._links) < len(order):
            missing = [node for node in self._nodes.values() if node not in self._links]
            for address in self._addresses:
                core.link(address)
            self._perform_effects()

            # The client may time a new connection by a PING, whose response must come before the nodes change places.
            for node in missing:
                self._channels[node].flush()

        # A client that continues still has messages in flight, so its addresses keep their nodes.
        if not begin.resumes:
            self._nodes = dict(zip(self._addresses, order, strict=True))
            self._links = {self._nodes[link.address]: link for link in self._links.values()}
        core.hedging.budget = 0
        core.random.seed(ids << 8 | ord(begin.client))
        time_ms = EPOCH_MS + (self._cluster.now_ns + machines[begin.clock % len(machines)].skew_ns) // MS
        if not begin.resumes:
            with core.in_the_past():
                core.set_time(from_ms(time_ms - BEHIND_MS * begin.behind - begin.away_ms))
        self._rank = from_ms(EPOCH_MS + self._cluster.now_ns // MS + AHEAD_MS) if begin.ahead else 0
        core.on_send, self._script, self._is_rankless = on_send, script, begin.rankless
        self._resume()

    def fire_timers(self) -> None:
        """Continue the call if its pause or its timeout is over. When to give up on a silent node is left to `drop`."""
        if self.wait is not None:
            ticket = self.wait.ticket
            if self._now_s() >= (ticket.deadline if isinstance(ticket, Ticket) else self.wait.until):
                self._resume()

    def drop(self) -> None:
        """Lose the connection on which the call waits for a response."""
        if self.wait is not None and isinstance(self.wait.ticket, Ticket):
            self.core.lost(self.wait.ticket.link, "the connection was reset")
            self._resume()

    def hedge(self) -> None:
        """Find the connection silent on which the call waits for a response."""
        if self.wait is not None and isinstance(self.wait.ticket, Ticket) and not self.wait.ticket.settled:
            self.wait.ticket.link.silent = True
            self._resume()

    def _resume(self) -> None:
        self.wait = next(self._script, None)
        if self.wait is not None and self.wait.ticket is None:
            self._cluster.pausing[self._name] = int(self.wait.until * SECOND)
        else:
            self._cluster.pausing.pop(self._name, None)
        self._perform_effects()

    def _receive(self, node: int, data: bytes) -> None:
        self.core.received(self._links[node], data, self)
        if self.wait is not None and self.wait.settled:
            self._resume()

    def _perform_effects(self) -> None:
        while effects := self.core.effects():
            for effect in effects:
                if isinstance(effect, Send):
                    self._write(effect.link)
                elif isinstance(effect, Open):
                    self._open(effect.link)
                elif isinstance(effect, Close):
                    node = self._nodes[effect.link.address]
                    del self._links[node]
                    self._channels.pop(node).abandon()

    def _write(self, link: Link) -> None:
        with self.core.in_the_past():
            data = self.core.output(link)
        if data:
            channel = self._channels[self._nodes[link.address]]
            if self._rank:
                data = _with_rank(data, self._rank)
            channel.requests.send(_without_rank(data) if self._is_rankless else data)
            if self.core.ring is None:
                channel.flush()

    def _open(self, link: Link) -> None:
        node = self._nodes[link.address]
        self._links[node] = link
        channel = self._channels[node] = self._cluster.connect(self._name, node, partial(self._receive, node))
        with self.core.in_the_past():
            self.core.connected(link)
        self._write(link)
        channel.flush()


def _without_rank(data: bytes) -> bytes:
    """Return a client's frames without the *rank* of any put."""
    messages = FrameReader().feed(data)
    for message in messages:
        if message[0] == Op.PUT:
            message[-1].pop("rank", None)
    return b"".join(map(frame, messages))


def _with_rank(data: bytes, rank: int) -> bytes:
    """Return a client's frames with a *rank* for each put to which no node has given one."""
    messages = FrameReader().feed(data)
    for message in messages:
        if message[0] == Op.PUT:
            message[-1].setdefault("rank", rank)
    return b"".join(map(frame, messages))
