"""What all calls of one client share: the connections, the ring map, the clock, and the choice of the node to ask.

The duties of the shell around it:

1. Call `Core` and the generators of `dynafast.client.calls` from one thread at a time.
2. After each such call, perform the `effects()`: `Open` (connect, then call `connected` or `lost`), `Send` (send all
   that `output` returns), `Close` (close the socket), `Wake` (wake the owner of a ticket).
3. Report bytes that arrive by `received`, and the end of a connection by `lost`.

May not: touch a socket or a thread, or a clock or random source other than those it is given.
"""

from dynafast.protocol.address import parse_address
from dynafast.protocol.backoff import Backoff
from dynafast.errors import (
    ConfigError,
    DynafastError,
    NotReachedError,
    OverloadedError,
    PeerProtocolError,
    RefusedError,
    RequestError,
)
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.protocol import Next, Op, is_label, is_uint, meaning

from dynafast._ext.client.link cimport CLOSED, GREETING, OPEN, OPENING
from dynafast._ext.client.messages cimport CHANGE, Done, Receipted
from dynafast._ext.clock cimport MAX_OFFSET, ms_to_time

RING_AGE_MAX_S = 10.0
RING_PAUSE_S = 0.2  # between two requests for the ring, however often nodes say that the ring map is out of date
RING_TIMEOUT_S = 2.0  # of silence
RING_WAIT_MAX_S = 60.0  # while bytes keep arriving
RING_DOUBT_S = 2.0  # between two requests for the ring that late responses cause
AVOID_S = Backoff(0.1, 1.5)  # for how long a node that has failed is not asked
OPENING_MAX_S = 10.0  # after that, a connection on which no hello has come is opened anew
LOOKUP_MAX_S = 30.0  # more time to connect to a host name: the C library's resolver may try three servers twice
FAR_S = 10.0  # how long a node must insist on a time from the far future, while no other node contradicts it
cdef double PATIENCE_MAX_S = 3.0  # a node that owes an answer and is silent for so long must answer a PING
cdef double PATIENCE_MIN_S = 0.25
cdef double TRIP_MAX_S = 0.5  # a longer round trip comes from a stall, not from distance
cdef double QUIET_S = 1.0  # a connection on which nothing has arrived for so long may have died unnoticed
cdef double _RING_AGE_MAX_S = RING_AGE_MAX_S

# The requests for which a node counts the seats of its own region.
cdef frozenset _LOCAL_OPS = frozenset(
    {Op.GET, Op.PUT, Op.RANGE, Op.SLOPPY_RANGE, Op.SCAN, Op.LOCAL_PAGE, Op.WIDE_LOCAL_PAGE}
)

__all__ = [
    "RING_AGE_MAX_S",
    "Close",
    "Core",
    "Open",
    "Turn",
    "Wake",
    "Send",
    "check_timeout",
]

include "core_silence.pxi"
include "core_reach.pxi"


cdef class Open:
    """Open a connection to the `Core.endpoint` of the link."""

    cdef readonly Link link

    def __cinit__(self, Link link):
        self.link = link


cdef class Send:
    """``link.output`` may have bytes to send."""

    cdef readonly Link link

    def __cinit__(self, Link link):
        self.link = link


cdef class Close:
    """Close the connection of the link, and drop what is unsent."""

    cdef readonly Link link

    def __cinit__(self, Link link):
        self.link = link


cdef class Wake:
    """Wake *owner*: the ticket or turn that it waits for is settled."""

    cdef readonly object owner

    def __cinit__(self, owner):
        self.owner = owner


cdef class Turn:
    """What a call waits for besides responses, such as its turn to update a key. It continues when this is `settled`."""

    def __cinit__(self, owner):
        self.owner = owner


cdef class Health:
    """What the client knows about a node beside its link."""


cdef class Core:
    """The state of one client.

    Args:
        addresses: "HOST:PORT" or a sequence of such; asked in this order while the ring is unknown.
        timeout_s: seconds for one call, retries included; in (0, 60].
        clock: returns monotonic seconds, which count suspend.
        random: the source of write ids, and of random parts of pauses.
        token: what gives the client its rights, or a function that returns it, called for each new connection; None: the
            client has none.
        probe: whether to compare the cluster ids of *addresses* before the first request.
        zone: the zone whose replicas are asked first; None: there is none.

    Attributes:
        pending: the effects that `effects` will return.
        down: address → why the node is considered down; a new map for each change.
        region: that of the first seed to respond; None: unknown, or the cluster has none. The client stays in it.
        era: the highest that a node has stated in its HELLO (`dynafast.core.health.timekeeper`).
        counters: what `dynafast.client.counters` remembers, or None. It must not outlive a fork or a change of cluster.
        route: a function from the address of a node to the one that is dialled for it, or None. Test clusters set it.

    Raises:
        ConfigError: there is no address, an address is malformed, or the timeout or the zone is invalid.
    """

    def __init__(self, addresses, *, timeout_s, clock, random, token=None, bint probe=False, zone=None):
        given = [addresses] if isinstance(addresses, str) else addresses
        self.seeds = tuple(dict.fromkeys([str(parse_address(address)) for address in given]))
        if not self.seeds:
            raise ConfigError("addresses must name at least one node, as HOST:PORT")
        if zone is not None and not is_label(zone):
            raise ConfigError(f"zone must be 1 to 64 letters, digits, dots, dashes or underscores, got {zone!r}")
        self.zone = zone
        self.timeout_s = check_timeout(timeout_s)
        self.clock = clock
        self.random = random
        self.token = token
        self.agreed = not probe or len(self.seeds) == 1
        self.link_watchers = []
        self.down = {}
        self._health = {}
        self.far = {}
        self.turns = {}
        self.links = {}
        self.hedging = Hedging()
        self.pending = []
        self.ring_stale = True
        self.ring_asked_at = -RING_PAUSE_S

    # ---- for the shell

    def twin(self):
        """Return a new core with the same arguments, for the same cluster."""
        cdef Core twin = Core(
            self.seeds, timeout_s=self.timeout_s, clock=self.clock, random=self.random, token=self.token, zone=self.zone
        )
        twin.cluster, twin.agreed, twin.ring, twin.closed = self.cluster, self.agreed, self.ring, self.closed
        twin.route, twin.region = self.route, self.region
        return twin

    def effects(self):
        """Return the effects that the shell must perform, in order. Each is returned once."""
        cdef list effects = self.pending
        if effects:
            self.pending = []
            for effect in effects:
                if type(effect) is Send:
                    (<Send>effect).link.announced = False
        return effects

    def endpoint(self, Link link):
        """Return the address that the shell dials for *link*."""
        return link.address if self.route is None else self.route(link.address)

    def connected(self, Link link):
        """The shell has opened the connection of *link*."""
        link.connected(self.now())
        self.write(link)

    def received(self, Link link, bytes data, reader=None):
        """Bytes have arrived on the connection of *link*. *reader*: an owner that is awake, and needs no `Wake`."""
        cdef bint greeting = link.state == GREETING
        cdef double now = self.now()
        cdef list settled
        if link.silent:
            _note_return(self, link, link.silence, now)
        try:
            settled = link.receive(data, now)
        except (PeerProtocolError, RequestError) as error:
            self.lost(link, error)
            return
        if greeting and link.state == OPEN:
            self.greeted(link)
        self.settle(settled, reader)
        if link.queue:
            self.write(link)

    cpdef lost(self, Link link, reason):
        """The connection of *link* has ended, could not be opened, or must end. Later calls for a link do nothing.

        *reason* is an error or a text.
        """
        if link.state == CLOSED:
            return
        self.set_back(link.address, str(reason))
        self.drop(link, reason if isinstance(reason, DynafastError) else NotReachedError(f"{link.address}: {reason}"))

    def close(self):
        """Close every link. Calls under way raise, and so do all later calls."""
        self.closed = True
        self.disconnect("the client is closed")

    def reopen(self):
        """Undo `close`, and forget the cluster: the addresses may belong to a new one by now, as between two tests."""
        self.closed = False
        self.cluster = self.region = self.ring = self.ring_ticket = None
        self.heard = self.era = 0
        self.__init__(
            self.seeds, timeout_s=self.timeout_s, clock=self.clock, random=self.random, token=self.token, probe=True,
            zone=self.zone,
        )

    def disconnect(self, str reason):
        """Close every link without blaming the nodes. New links are opened when they are needed."""
        cdef Link link
        self.counters = None
        for link in list(self.links.values()):
            link.blameless = True
            self.drop(link, NotReachedError(reason))

    def begin_in_child(self):
        """Forget what belongs to the threads of the parent, in a process that was forked a moment ago."""
        self.turns = {}
        self.disconnect("the process was forked")
        self.pending = []

    def output(self, Link link):
        """Return the next bytes to send on the connection of *link*; empty: nothing for now."""
        cdef double now
        if not link.queue and not link.out.size:
            return b""
        now = self.now()
        return link.output(now, self.present(now), _lead(self, link))

    cpdef bint is_alone(self, ticket) except -1:
        """Whether *ticket* is a request on an open connection, and nothing is expected on any other connection."""
        cdef Link link, other
        if type(ticket) is not Ticket:
            return False
        link = (<Ticket>ticket).link
        if link.state != OPEN or link.full:
            return False
        for other in self.links.values():
            if other is not link and (other.state != OPEN or other.handed or other.queue):
                return False
        return True

    @property
    def time(self):
        """The present hybrid time: the latest that a node has sent, and the time since then; 0 before any came."""
        return self.present(self.now())

    cdef uint64_t present(self, double now) noexcept:
        if not self.heard:
            return 0
        return self.heard + <uint64_t>((now - self.heard_at) * ms_to_time(1000))

    cdef double now(self) except? -1:
        return self.clock()

    # ---- for the calls

    cpdef Ticket send(self, str address, Request request, double deadline, owner):
        """Queue a request to one node. Open a connection to it if there is none."""
        cdef Link link = self.link(address)
        cdef Ticket ticket
        if link.region is not None and _would_change_region(self, link, request):
            self.lost(link, _in_other_region(link))
            link = self.link(address)       # its HELLO decides again
        ticket = link.send(request, deadline, owner)
        if link.state == OPEN:
            self.write(link)
        return ticket

    cpdef Link link(self, str address):
        """Return the link to *address*. Open one if there is none."""
        cdef Link link = self.links.get(address)
        if link is None:
            cluster = self.cluster if self.agreed else None     # a probe asks for any
            link = self.links[address] = Link(address, cluster=cluster, now=self.now(), token=self.present_token())
            self.pending.append(Open(link))
        return link

    def reach(self, str address):
        """Return the link to *address* as `link` does, but give it up if it has waited too long for a hello."""
        cdef Link link = self.link(address)
        cdef double overdue_s = self.now() - link.since - OPENING_MAX_S
        if link.state == OPENING and overdue_s > 0 and _has_name(address):
            overdue_s -= LOOKUP_MAX_S
        if link.state != OPEN and overdue_s > 0:
            self.lost(link, "no response to the HELLO")
        return link

    def take_turn(self, bytes key, owner):
        """Enter the queue for updates of *key*. Without it, updates of one client would make each other begin again."""
        cdef Turn turn = Turn(owner)
        cdef list line = self.turns.setdefault(key, [])
        line.append(turn)
        turn.settled = line[0] is turn
        return turn

    def end_turn(self, bytes key, Turn turn):
        """End an update of *key*, and let the next one in the queue begin."""
        cdef list line = self.turns.get(key, [])
        cdef Turn first
        if turn not in line:
            return  # the process was forked in the middle of the update
        line.remove(turn)
        if not line:
            del self.turns[key]
            return
        first = line[0]
        if not first.settled:
            first.settled = True
            self.pending.append(Wake(first.owner))

    cdef int end_turns(self, owner) except -1:
        """End the updates of *owner*, whose call was interrupted and may not have done so."""
        for key, line in list(self.turns.items()):
            for turn in list(line):
                if turn.owner is owner:
                    self.end_turn(key, turn)
        return 0

    cdef Turn await_link_change(self, owner):
        """Return a turn that is settled when the next link opens or ends."""
        cdef Turn turn = Turn(owner)
        self.link_watchers.append(turn)
        return turn

    cdef int agree(self, Link link) except -1:
        """Adopt the cluster of an open link."""
        self.cluster = link.cluster
        self.agreed = True
        return self.hear(link.time, link.address)

    cpdef str first(self, bytes key, bint near=False, besides=None):
        """Return the address of the first node that serves *key* and is up, even if it is busy; None: there is none.

        With *near*, the nodes in the client's zone come first. The addresses in *besides* are left out.
        """
        cdef double now = self.now()
        cdef Health health
        if self.ring is None:
            return None
        for address in self.ring.nearest(key) if near else self.ring.serving(key):
            if besides is not None and address in besides:
                continue
            health = self._health.get(address)
            if self.is_up(address, now) or (health is not None and not health.failures and not self.closed):
                return address
        return None

    cpdef str choose(self, key: bytes | None, tried, bint poor):
        """Return the address of the node to ask next: one that serves *key* and is up, else any node that is up.

        Args:
            key: the key of the request, or None.
            tried: addresses not to choose.
            poor: whether to choose a node that is silent or failed lately, if no other is left.

        Return None if no node is left.
        """
        cdef double now = self.now()
        cdef str last_resort = None, slow = None, silent = None
        cdef tuple addresses
        cdef Py_ssize_t start
        cdef int step
        for step in range(3):           # those that serve the key, then all nodes, then the addresses given at first
            if step == 2:
                addresses = self.seeds
                if self.ring is not None and self.ring.remote:      # another region may lack this client's writes
                    addresses = tuple([address for address in addresses if address not in self.ring.remote])
            elif self.ring is None:
                continue
            elif step == 0:
                addresses = () if key is None else self.ring.nearest(key)
            else:
                addresses = self.ring.addresses
                start = self.random.randrange(len(addresses)) if addresses else 0
                addresses = _other_hosts_first(self, addresses[start:] + addresses[:start], tried)
            for address in addresses:
                if address in tried:
                    continue
                if not self.is_up(address, now):
                    self.try_back(address, now)
                    last_resort = last_resort or address
                elif _skips(self, address, now):
                    silent = address
                elif address == self.hedging.outlier or (step == 1 and address in self.ring.slow):
                    slow = address
                else:
                    return address
            if slow is not None:
                return slow
        return (silent or last_resort) if poor and not self.closed else None

    def watch(self, Ticket ticket not None, double since):
        """Check the node of a request that could have had its response *since* a time. Return when to call again."""
        return listen(self, ticket.link, None, since, self.now())

    cpdef bint is_silent(self, str address) except -1:
        """Whether requests should go around a node: nothing arrives from it, or it hears none of its peers."""
        cdef Link link = self.links.get(address)
        return link is not None and is_out(self, link)

    def skip(self, str address):
        """Note that a request is not sent to a silent node. This gives up its connection in time, or opens a new one."""
        _skips(self, address, self.now())
        if address in self.links:
            self.reach(address)

    cpdef bint is_deserted(self, str address) except -1:
        """Whether a node is silent, and its peers suspect it too. Only then do they take over its updates."""
        if not self.is_silent(address):
            return False
        if self.ring is not None and address in self.ring.dead and _has_ring_of_this_fault(self, self.links[address]):
            return True
        self.suspect, self.ring_stale = address, True
        if not _ask_witness_for_ring(self, self.links[address]):
            self.refresh()
        return False

    cdef bint has_replica(self, bytes key, besides) except -1:
        """Whether a replica of *key* is left to ask, besides those at the given addresses. A silent one is not."""
        cdef tuple replicas = self.seeds if self.ring is None else self.ring.serving(key)
        cdef list skipped = [address for address in replicas if address in besides or self.is_silent(address)]
        if self.ring is None:
            return len(skipped) < len(replicas)
        return self.first(key, near=False, besides=skipped) is not None

    cdef str not_ruled_out(self, tried):
        """Return a node that is not in *tried*, and that this client has not seen fail; None: there is none.

        That other nodes cannot reach it proves nothing, since they may be the ones that are cut off. All such nodes are
        dialled at once, so that the unreachable ones cost one wait together.
        """
        cdef str found = None
        cdef Link link
        if self.closed:
            return None
        for address in self.seeds if self.ring is None else self.ring.addresses:
            if address in tried or self.health(address).failures or self.is_silent(address):
                continue
            link = self.link(address)
            if link.state != OPEN and self.now() - link.since > TRIP_MAX_S:
                self.set_back(address, "did not accept the connection")
            elif found is None:
                found = address
        return found

    cdef str detour(self, bytes key):
        """Return where to send a read in order to skip a stalled node or to test the outlier; None: as usual."""
        cdef str address = self.hedging.outlier
        cdef double now = self.now()
        if self.hedging.stalled is not None:
            return self.choose(key, (self.hedging.stalled,), False)
        if self.ring is None or address in self.ring.slow or address not in self.ring.serving(key):
            return None
        if not self.is_up(address, now) or self.is_silent(address):
            return None
        return address if self.hedging.takes_probe(now) else None

    cdef int doubt(self, str address, double now) except -1:
        """Read the ring from another node soon, to learn whether it considers this one slow or dead."""
        self.suspect = address
        if now - self.ring_read_at >= RING_DOUBT_S:
            self.ring_stale = True
        return 0

    cdef int confirm(self, str address) except -1:
        """If the connection to a node has been quiet, send no request on it until the node has responded to a PING."""
        cdef Link link = self.links.get(address)
        cdef double now = self.now()
        if link is not None and link.state == OPEN and not link.unconfirmed and now - link.heard_at > QUIET_S:
            link.unconfirmed = True
            link.ping(now)
        return 0

    def spare(self, str name):
        """Avoid the node with that name or id for a while, as long as there are others to ask."""
        address = None if self.ring is None else self.ring.named.get(name)
        if address is not None:
            self.health(address).avoid_until = self.now() + AVOID_S.longest

    cdef str present_token(self):
        """Return the token for a new connection. One that was read from a file may end with a line end."""
        cdef str token = self.token() if callable(self.token) else self.token
        return None if token is None else token.strip()

    cdef bint renew(self, str address) except -1:
        """End a connection whose token the node does not take any more, if the client has a newer one by now."""
        cdef Link link = self.links.get(address)
        if link is None or link.state != OPEN or link.token == self.present_token():
            return False
        self.drop(link, NotReachedError("the connection's token has expired or was revoked"))
        return True

    cpdef refused(self, str address, error):
        """Learn from an error answer: avoid the node if it needs a pause, read the ring anew if the map is old."""
        said = meaning(error.code)
        if error.code == "future-time" and is_uint(error.details.get("time")):
            self.set_time(error.details["time"])
        if said.then is Next.WAIT:
            retry_after_ms = error.details.get("retry_after_ms")
            pause_s = retry_after_ms / 1000 if isinstance(retry_after_ms, int) else 0.0
            self.health(address).avoid_until = self.now() + min(max(pause_s, AVOID_S.first), AVOID_S.longest)
        if error.code in ("unavailable", "store-error"):
            self.doubt(address, self.now())
        if said.stale_ring:
            self.ring_stale = True

    cdef double patience_s(self, double left_s):
        """Return for how long a node may be silent that owes an answer, if the request has *left_s* seconds left."""
        return min(max(left_s / 4, PATIENCE_MIN_S), PATIENCE_MAX_S)

    cpdef examine(self, Ticket ticket, double patience_s):
        """Check a node that has owed an answer for *patience_s* seconds: send it a PING, or give up the connection.

        If the connection is not open yet, the request fails without having been sent. If the request waits for room on
        a connection that works, it goes on waiting.
        """
        cdef Link link = ticket.link
        cdef double now = self.now()
        if ticket.is_settled():
            return
        if link.state != OPEN:
            if now - link.since >= patience_s and link.recall(ticket):
                reason = f"did not accept the connection within {now - link.since:.1f} s"
                ticket.failure = NotReachedError(f"{link.address} {reason}")
                self.set_back(link.address, reason)
        else:
            self.examine_link(link, patience_s, now)

    cdef int examine_link(self, Link link, double patience_s, double now) except -1:
        if now - link.heard_at < patience_s:
            return 0
        if link.pinged_at < link.heard_at:
            link.is_uploading()
            link.ping(now)
            self.write(link)
        elif now - link.pinged_at < max(patience_s, 2 * _distance_s(self, link)):
            return 0
        elif link.is_uploading():
            link.pinged_at = now        # the PING is still behind a large request
        else:
            leave(self, link, f"silent for {now - link.heard_at:.1f} s")
        return 0

    def not_handed(self, Ticket ticket):
        """Return the error for a request that ran out of time before it was handed to the connection."""
        cdef Link link = ticket.link
        if link.state == OPEN and link.handed:
            count = len(link.handed)
            return OverloadedError(f"{count} requests of this client wait for {link.address}", {"outstanding": count})
        return NotReachedError(f"{link.address} was not reached in time")

    cpdef refresh(self):
        """Read the ring in the background if the ring map is missing, old, or known to be out of date."""
        cdef double now = self.now()
        if not self.ring_stale and now - self.ring_read_at < _RING_AGE_MAX_S:
            return
        if self.ring_ticket is not None and is_out(self, self.ring_ticket.link):
            self.ring_ticket.link.recall(self.ring_ticket)
            self.ring_ticket = None
        if now - self.ring_asked_at < (RING_TIMEOUT_S if self.ring_ticket is not None else RING_PAUSE_S):
            return
        if self.ring_ticket is not None:
            if now - self.ring_ticket.link.heard_at < RING_TIMEOUT_S and now - self.ring_asked_at < RING_WAIT_MAX_S:
                return                  # the response may be behind others on a narrow link
            self.ring_ticket.link.recall(self.ring_ticket)
            self.ring_ticket = None
        self.ring_asked_at = now        # before `choose`, which may give up a silent connection, and so come back here
        address = self.choose(None, (self.suspect,), False) if self.suspect is not None else None
        address = address or self.choose(None, (), True)
        if address is not None:
            self.ring_ticket = self.send(address, Request(Op.RING, (None,)), now + RING_TIMEOUT_S, None)

    # ---- inside

    cdef int write(self, Link link) except -1:
        """Let the shell call `output`, once for all that is queued before its next look at the effects."""
        if not link.announced:
            link.announced = True
            self.pending.append(Send(link))
        return 0

    cdef int greeted(self, Link link) except -1:
        """Take in the hello of a node. If it contradicts an earlier one, no request is sent before the next probe."""
        if self.cluster is not None and link.cluster != self.cluster and (self.agreed or link.queue):
            self.agreed = False
            return self.drop(link, RefusedError(f"{link.address} belongs to another cluster", code="wrong-cluster"))
        if self.region is None and self.cluster is not None:  # this client is older than the regions
            self.region = link.first_region
        if self.region is None and link.address in self.seeds:
            self.region = link.region
        for ticket in link.queue.values() if link.region is not None else ():
            if _would_change_region(self, link, (<Ticket>ticket).request):
                self.lost(link, _in_other_region(link))
                return 0
        self.era = max(self.era, link.era)
        if self.agreed:
            self.agree(link)
        _time_again_after_stall(self, link)
        self.health(link.address).failures = 0
        self.health(link.address).avoid_until = 0
        self.note(link.address, None)
        return self.link_changed()

    cdef int link_changed(self) except -1:
        cdef Turn turn
        for turn in self.link_watchers:
            turn.settled = True
            self.pending.append(Wake(turn.owner))
        self.link_watchers = []
        return 0

    cdef int drop(self, Link link, failure) except -1:
        cdef list settled
        _note_end(self, link)
        settled = link.lose(failure)
        if self.links.get(link.address) is link:
            del self.links[link.address]
        self.pending.append(Close(link))
        self.ring_stale = True
        self.link_changed()
        return self.settle(settled, None)

    cdef int settle(self, list settled, woken) except -1:
        """Learn from responses, and wake those who wait for them, but for the owner *woken*."""
        cdef Ticket ticket
        for ticket in settled:
            if isinstance(ticket.response, Receipted):
                self.hear((<Receipted>ticket.response).told, ticket.link.address)
                if (<Receipted>ticket.response).is_forwarded():
                    self.ring_stale = True
            elif ticket.request is not None and ticket.request.op == CHANGE and isinstance(ticket.response, Done):
                result = (<Done>ticket.response).result
                if isinstance(result, list) and len(result) == 4 and is_uint(result[3]):
                    self.hear(result[3], ticket.link.address)
            if ticket is self.ring_ticket:
                self.ring_ticket = None
                if isinstance(ticket.response, Done) and _is_in_region(self, ticket.link):
                    self.learn((<Done>ticket.response).result)
            if ticket.owner is not None and ticket.owner is not woken:
                woken = ticket.owner
                self.pending.append(Wake(woken))
        return 0

    cpdef int hear(self, uint64_t time, str address) except -1:
        """Take in the timestamp that a node has sent.

        One from the far future is followed only if most nodes send such times, or no node has sent another for a while.
        """
        cdef double now = self.now()
        cdef uint64_t present = self.present(now)
        if present and time > present + ms_to_time(MAX_OFFSET):
            since = self.far.setdefault(address, now)
            nodes = self.seeds if self.ring is None else self.ring.addresses
            return self.set_time(time) if 2 * len(self.far) > len(nodes) or now - since >= FAR_S else 0
        if self.far:
            self.far = {other: now for other in self.far if other != address}
        if time > present:
            self.heard = time
            self.heard_at = now
        return 0

    cpdef int set_time(self, uint64_t time) except -1:
        """Take over the timestamp of a node, even if it is earlier than the time of this client."""
        self.heard = time
        self.heard_at = self.now()
        self.far = {}
        return 0

    cdef int learn(self, result) except -1:
        cdef Health health
        cdef Link link
        try:
            self.ring = RingMap(result, self.zone)
        except PeerProtocolError:
            return 0  # keep the old map, since any node takes any request, and ask again after a pause
        self.ring_stale = False
        self.ring_read_at = self.now()
        known = {*self.ring.addresses, *self.seeds}
        for address in [address for address in self._health if address not in known]:
            del self._health[address]  # the node has left the cluster and is never asked again
        for address in sorted({*self.down, *self.ring.dead}):
            health = self._health.get(address)
            link = self.links.get(address)
            if address in self.ring.dead and (link is None or link.state != OPEN):
                self.note(address, self.down.get(address, "the other nodes cannot reach it"))
            elif health is None or not health.failures:
                self.note(address, None)
        return 0

    cdef bint is_up(self, str address, double now) except -1:
        cdef Health health = self._health.get(address)
        cdef Link link
        if self.closed or (health is not None and health.avoid_until > now):
            return False
        link = self.links.get(address)
        if link is not None and link.state == OPEN:
            return True
        if health is not None and health.failures:
            return False
        if link is not None:
            return now - link.since < PATIENCE_MAX_S
        return self.ring is None or address not in self.ring.dead

    cdef int try_back(self, str address, double now) except -1:
        """Connect in the background to a node that has failed. Once its hello comes, requests go to it again."""
        cdef Health health = self._health.get(address)
        if self.closed or health is None or not health.failures or health.avoid_until > now:
            return 0
        self.reach(address)
        return 0

    cdef int note(self, str address, str reason) except -1:
        """Record why a node is considered down; None: it is not."""
        if (reason is None) == (address in self.down):
            others = {other: why for other, why in self.down.items() if other != address}
            if reason is not None:
                others[address] = reason
            self.down = others
        return 0

    cdef int set_back(self, str address, str reason) except -1:
        """Count a failure of a node, and avoid the node for a while: longer after each failure."""
        cdef Health health = self.health(address)
        self.note(address, reason)
        pause_s = AVOID_S.pause(health.failures)
        health.failures += 1
        health.avoid_until = self.now() + pause_s * self.random.uniform(0.5, 1.0)
        return 0

    cdef Health health(self, str address):
        """Return what is known about a node. Begin to keep it if there is nothing yet."""
        return self._health.setdefault(address, Health())


cdef bint _has_name(str address) except -1:
    """Whether the host of *address* must be looked up."""
    host = parse_address(address).host
    return ":" not in host and not host.replace(".", "").isdigit()


cpdef double check_timeout(double timeout_s) except -1:
    """Return *timeout_s*. Raises `ConfigError` if it is out of range."""
    if not 0 < timeout_s <= TIMEOUT_MAX_MS / 1000:
        raise ConfigError(f"timeout must be in (0, {TIMEOUT_MAX_MS // 1000}] seconds, got {timeout_s!r}")
    return timeout_s


cdef bint _is_in_region(Core core, Link link) except -1:
    """Whether a node is in the client's region. A link without one is older than the regions of its cluster."""
    return core.region is None or link.region is None or link.region == core.region


cdef bint _would_change_region(Core core, Link link, Request request) except -1:
    """Whether a request would miss this client's earlier writes, since an address now leads to another region."""
    return core.region is not None and link.region != core.region and request is not None and request.op in _LOCAL_OPS


cdef str _in_other_region(Link link):
    return f"is in region {link.region}, but this client belongs to another: give it only addresses of one region"


cdef uint64_t _lead(Core core, Link link) except? 0:
    """Return what to add to the client's time, so that a put on *link* is not stamped before its call began.

    A timestamp is as old as the way back of its response, which is at most the round trip. The client keeps the best
    one, so its time lags by no more than the shortest round trip. Nodes round their time down to milliseconds anyway.
    """
    cdef double lag_s = link.shortest_s
    cdef Link other
    if lag_s < 0.001:
        return 0
    for other in core.links.values():
        if other.state == OPEN:
            lag_s = min(lag_s, other.shortest_s)
    return 0 if lag_s < 0.001 else <uint64_t>(lag_s * ms_to_time(1000))
