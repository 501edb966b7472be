"""One request until its response: when to try again, when to give up, what to raise.

`dynafast.protocol.ERRORS` says what an error code means. After most codes nothing was done, and another node can be
asked. The outcome is unknown after ``timeout`` and ``uncertain``, and when a connection ends after the first byte of
the request was handed over. Then a write is sent again, marked as a repeat, until its time is over. The nodes recognise
the write by its write id, and it takes effect once (docs/reference/protocol.md, section 9).

Every read, and every write with a write id, is hedged if its node is silent. Other requests leave such a node once its
peers suspect it. If no node has the quorum for a request, it keeps trying until its time is over, unless it has done
nothing, and the nodes had noticed the failure before its call began.

No node applies a change of an atomic key after its deadline. The client reports an unknown outcome only then, and its
next request about that key *settles* the change: whatever has not taken effect by then never will.

An `Exchange` has three parts: a `Choice` picks the nodes, a `Race` hedges the request, and a `Degradation` lowers the
quorums that no node can reach. A `PagedBatch` writes many items with few requests.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.text.advice import advice, lacks_own_replica, lacks_primaries
from dynafast.protocol.backoff import Backoff
from dynafast.errors import (
    DynafastError,
    NotReachedError,
    OverloadedError,
    PeerProtocolError,
    RequestError,
    RequestTimeoutError,
    WriteUncertainError,
)
from dynafast.protocol.limits import STAMP_AGE_MAX_MS, STAMP_LEAD_MAX_MS
from dynafast.protocol import Level, Next, Op, is_uint, meaning

from cpython.object cimport PyObject
from cpython.ref cimport Py_DECREF

cimport cython

from dynafast._ext.client.core cimport is_out, is_reached_by_peers, leave, listen, note_latency, quiet_s
from dynafast._ext.client.hedging cimport OVERDRAFT
from dynafast._ext.client.link cimport OPEN, Link, Ticket
from dynafast._ext.client.messages cimport CHANGE, GET, PUT, Response, Done, Receipted, Written
from dynafast._ext.clock cimport time_to_ms

cdef extern from "Python.h":
    int PyIter_Send(object, object, PyObject **) except -1

UNREACHED_ROUNDS = 4  # how often all nodes are tried when none can be reached
UNAVAILABLE_ROUNDS = 4  # and when they lack a quorum, unless the request is patient
PAUSES_S = Backoff(0.05, 0.5)  # between two rounds
RESTS_S = Backoff(0.1, 1.0)  # after each refusal as `overloaded` that the budget does not cover

# The put of a counter waits only so long for its quorum, because other increments wait behind it.
QUORUM_WAIT_S = 1.0
UNSETTLED_MAX = 4096  # atomic keys with a change whose outcome is unknown

# A request that cannot be hedged may be quiet for so long before its node gets a PING.
# So may a new connection to a distant node.
cdef double LONG_QUIET_S = 0.5
cdef double LATE_S = 0.1  # a response that takes longer may come from a sick node
cdef int _RANGE = Op.RANGE
cdef frozenset _READS = frozenset([op for op in Op if op.right is Level.READ])
cdef double _FOREVER = float("inf")

__all__ = ["Batch", "Exchange", "PagedBatch", "Steps", "Wait", "advance", "has_silent_home"]

include "exchange_choice.pxi"
include "exchange_race.pxi"
include "exchange_degradation.pxi"


cdef class Wait:
    """What a call waits for.

    Attributes:
        until: when to go on at the latest, a time of the core's clock.
        ticket: what to wait for until then: a `Ticket` or a `Turn`; None: nothing, or several tickets.
    """

    def __init__(self, double until, ticket):
        self.until = until
        self.ticket = ticket

    @property
    def settled(self):
        """Whether the call can go on before `until`."""
        return self.is_settled()

    def left_s(self, Core core not None):
        """Return for how many seconds the call must still wait; 0: it can go on."""
        return 0.0 if core.closed or self.is_settled() else max(0.0, self.until - core.now())

    cdef bint is_settled(self) except -1:
        return self.ticket is not None and self.ticket.settled


cdef class Steps(Wait):
    """The base of `Exchange` and `Batch`: what waits several times until it has a response."""

    @classmethod
    def __class_getitem__(cls, _answer):
        """Return the class: the type of the response is for type checkers alone."""
        return cls

    def __iter__(self):
        """Yield what to wait for, and at last return the response. If this generator is closed, give up."""
        try:
            while not self.proceed():
                yield self
        finally:
            self.give_up()
        return self.response

    def close(self):
        """Give up."""
        self.give_up()

    cdef bint proceed(self) except -1:
        """Continue as far as possible. Return whether the response has come."""
        raise NotImplementedError

    cdef int give_up(self) except -1:
        """Drop the response if it comes. A request that was not handed to a connection yet is never sent."""
        raise NotImplementedError


cdef class Exchange(Steps):
    """Sends a request to one node after the other until one of them responds to it.

    Args:
        core: what all calls of the client share.
        request: the request. Its option ``degrade`` is for this class, and is not sent.
        deadline: when to give up.
        owner: who waits for the response; the core names it in the effect `Wake`.
        key: the nodes that serve this key are asked first; None: any node.
        effect: whether the request changes something. If so, after an unknown outcome only a success is conclusive.
        only: the address of the only node to ask; None: all nodes may be asked.
        sloppy_range: whether fallbacks may take part in this RANGE, once no replica can serve it without them.

    Attributes:
        has_second_try: if the outcome stays unknown, the caller sends a new write, which needs fewer replicas than a
            retry. So this one waits for its quorum only for `QUORUM_WAIT_S`, and as an update not for a silent home.
            Nor does it wait at a node that may be relaying it to one: the error's details then have ``held_up``.
        is_second_try: this is such a new write. It waits as a retry does, but in a split only for half of that time.
            If its own outcome is unknown there, it does not wait, because another new write follows.

    Raises:
        WriteUncertainError: the request changes something, and its outcome is unknown.
        DynafastError: every node would refuse the request, or the time or the number of tries is used up.
    """

    def __init__(
        self, Core core not None, Request request not None, double deadline, owner, *,
        bytes key=None, bint effect=False, str only=None, bint sloppy_range=False,
    ):
        self.take(core, request, key)
        self.choice.only = only
        self.deadline = deadline
        self.owner = owner
        self.effect = effect
        self.sloppy_range = sloppy_range
        self.called_at = core.now()

    cdef int take(self, Core core, Request request, bytes key) except -1:
        self.core, self.request, self.key = core, request, key
        self.choice = Choice.__new__(Choice)
        self.choice.core, self.choice.request, self.choice.key = core, request, key
        if core.unsettled and request.op == CHANGE:
            request.settles = key in core.unsettled
        if request.options and "degrade" in request.options:
            request.options = dict(request.options)     # the requests of a batch share their options
            self.may_degrade = request.options.pop("degrade")
        return 0

    cdef bint proceed(self) except -1:
        if self.response is not None:   # it has waited for its rank
            return True
        if self.verdict is None:
            try:
                return self.take_steps()
            except WriteUncertainError as error:
                if self.request.op != CHANGE:
                    raise
                self.verdict = error
                self.until = self.deadline
                self.ticket = None
        if self.core.now() < self.deadline and not self.core.closed:
            return False
        _note_unsettled(self)
        raise self.verdict

    cdef bint take_steps(self) except -1:
        if self.is_resting:
            self.is_resting = False
        elif self.address is None and self.probe is None:
            if self.until:              # after a pause all nodes are asked again
                self.choice.rounds += 1
                self.choice.start_over()
                if self.degradation is not None:
                    self.degradation.restore()
            elif self.core.agreed:
                self.core.refresh()
        while True:
            if self.address is None and not (self.may_ask() and self.ask()):
                return False
            if self.waits():
                return False
            if self.race is not None:
                self.end_race()
                continue
            if self.judge():
                return not (self.request.rank and _awaits_rank(self))
            if self.ticket is self.sequel:
                continue
            self.address = None
            if self.core.now() >= self.deadline:
                raise _outcome(self, self.failure)
            if self.rests():
                return False

    cdef bint is_settled(self) except -1:
        if self.probe is not None:
            return self.core.agreed or (self.probe.change is not None and self.probe.change.settled)
        if self.race is not None:
            return self.race.is_over(self.ticket)
        return self.ticket is not None and (<Ticket>self.ticket).is_settled()

    cdef int give_up(self) except -1:
        if self.ticket is not None:
            (<Ticket>self.ticket).link.recall(self.ticket)
        if self.race is not None:
            self.race.give_up()
        return 0

    cdef bint is_due(self, double now) except -1:
        """Whether `proceed` has something to do."""
        return now >= self.until or self.is_settled()

    cdef bint may_ask(self) except -1:
        """Whether the client's addresses are known to belong to one cluster. If not, probe them, and wait."""
        if not self.core.agreed and not self.core.closed:
            if self.probe is None:
                self.probe = Probe(self.core, self.owner, self.deadline)
                self.ticket = None
            if not self.probe.is_over():
                self.until = self.probe.until
                return False
            if self.probe.failure is not None:
                self.failure, self.probe = self.probe.failure, None
                self.pause()
                return False
        if self.probe is not None:
            self.probe = None
            self.core.refresh()
        return True

    cdef int pause(self) except -1:
        """Pause before the next round, or raise if there will be none."""
        cdef double pause_s = self.pause_s()
        if pause_s < 0:
            raise _outcome(self, self.failure or NotReachedError("the client is closed"))
        if self.unknown is not None and self.choice.is_update():
            _pass_turn(self)
        self.until = self.core.now() + pause_s
        self.ticket = None
        return 0

    cdef bint ask(self) except -1:
        """Send the request to the next node; return False if there must be a pause first."""
        cdef Core core = self.core
        cdef Choice choice = self.choice
        cdef str address
        cdef double now
        cdef bint is_first = self.failure is None and self.key is not None
        if choice.hedged is not None:   # no copy is in flight any more
            choice.hedged, self.has_stray_hedge = None, False
            self.request.repeat = self.unknown is not None and self.request.once()
        self.hedgeable = is_first and choice.only is None and (self.request.op == GET or self.sloppy_range)
        if self.degradation is not None and self.degradation.refusal is not None:
            address = self.degradation.next(choice, self.failure, self.sloppy_range)
        else:
            address = choice.next(self.failure, self.hedgeable)
        if address is None or (choice.has_asked_enough() and is_unavailable(self.failure)):
            self.pause()
            return False
        choice.tried.append(address)
        self.address = address
        now = core.now()
        self.patience_s = core.patience_s(self.deadline - now)
        self.look_at = now + self.patience_s
        self.asked_at = now
        if self.failure is None:
            self.first_asked_at = now
        self.hedge_at = now + core.hedging.delay_s() if self.hedgeable else _FOREVER
        if is_first or (self.failure is None and _may_hedge(self)):
            core.hedging.count(now)
        if self.sloppy_range and self.request.preferred is None and not core.has_replica(self.key, choice.tried):
            allow_fallbacks(self.request)
        # A dead connection makes a write uncertain. Neither the last node nor the small side of a split can retry it.
        if self.effect and (self.may_degrade or (core.ring is not None and address in core.ring.dead)):
            core.confirm(address)
        if self.request.op == PUT and choice.is_update():
            _hold_while_stalled(core, address)
        self.ticket = core.send(address, self.request, self.deadline, self.owner)
        self.listen_at = now + quiet_s((<Ticket>self.ticket).link) if choice.only is None else _FOREVER
        if self.has_second_try and choice.is_update() and _may_be_relayed(core, self.key, address):
            self.hedge_at = now + LATE_S
        return True

    cdef bint waits(self) except -1:
        """Whether there is still something to wait for. If the node is silent, check that it is still there."""
        cdef Ticket ticket = self.ticket
        cdef double now
        if self.is_settled():
            return False
        now = self.core.now()
        if now >= self.deadline:
            self.listen_at = _FOREVER
        if ticket.is_settled():         # only the hedge of a write is still awaited
            ticket = self.race.hedge
        if now >= self.listen_at:
            self.watch(ticket, now)
        if (ticket.link.silent or ticket.link.cut_off) and self.listen_at != _FOREVER:
            self.leave_silent(now)
        if now >= self.look_at:
            self.core.examine(ticket, self.patience_s)
            self.look_at = now + self.patience_s
        if now >= self.hedge_at:
            self.hedge_at = _leave_relay(self, now) if self.effect else hedge_time(self.core, self.ticket)
        if now >= self.hedge_at:
            self.hedge_at = _FOREVER
            self.race = race_late_read(self, now)
        self.until = min(self.look_at, self.listen_at, self.hedge_at, self.deadline)
        return not self.is_settled() and now < self.deadline

    cdef int watch(self, Ticket ticket, double now) except -1:
        """Find out whether the node of *ticket* is silent. If it is, do the same for the node of the hedge."""
        cdef Core core = self.core
        cdef Ticket hedge = None if self.race is None else self.race.hedge
        cdef double since = self.asked_at
        if not _may_hedge(self) and (core.ring is None or ticket.link.address not in core.ring.dead):
            since = max(since, ticket.link.heard_at) + LONG_QUIET_S
        self.listen_at = listen(core, ticket.link, self.key, since, now)
        if hedge is not None and not hedge.is_settled() and is_out(core, ticket.link):
            self.listen_at = min(self.listen_at, listen(core, hedge.link, self.key, since, now))
        return 0

    cdef int leave_silent(self, double now) except -1:
        """Hedge a request whose node is silent. Give up on the node of the last copy once its peers have done so."""
        cdef Ticket last = self.ticket
        if not is_out(self.core, self.race.hedge.link if self.race is not None and last.is_settled() else last.link):
            return 0
        if self.race is None and _may_hedge(self):
            self.hedge_silent()
        if self.race is None and self.has_second_try and self.choice.is_update():
            if not self.core.is_deserted(self.address):
                raise WriteUncertainError(f"outcome unknown: {self.address} does not respond")
        if self.race is not None:
            self.race.for_silence = True
            last = self.race.hedge
        if last.is_settled() or (last.link.state != OPEN and now - last.link.since < LONG_QUIET_S):
            return 0
        if last.link.silent and self.core.is_deserted(last.link.address):
            leave(self.core, last.link, "it is silent, and the other nodes cannot reach it")
        return 0

    cdef int hedge_silent(self) except -1:
        """Send the request to another node too. If it has not been sent yet, it becomes a first attempt there."""
        cdef Ticket ticket = self.ticket
        cdef str address = self.choice.instead_of(self.address)
        if address is None:
            return 0
        self.hedge_at = _FOREVER
        if ticket.handed:
            if self.core.hedging.spend(OVERDRAFT + len(ticket.link.handed)):
                ticket.link.hedges += 1
                self.race = begin_race(self, address, for_silence=True)
        elif address not in self.choice.tried:
            ticket.link.recall(ticket)
            ticket.failure = NotReachedError(f"{self.address} does not respond")
        return 0

    cdef int end_race(self) except -1:
        """Continue with one of the two tickets, which may still be in flight."""
        cdef Race race = self.race
        cdef Ticket first = self.ticket, kept = race.finish(first, self.patience_s)
        self.race = None
        if kept is not first:
            if first.is_settled():
                self.note_loser(first)
            self.ticket, self.address = kept, kept.link.address
            self.hedgeable, self.has_stray_hedge, self.asked_at = False, False, self.core.now()
            if self.address not in self.choice.tried:
                self.choice.tried.append(self.address)
        elif not (first.is_settled() and race.settles_both(first)) and self.note_loser(race.hedge):
            self.has_stray_hedge = True
        return 0

    cdef bint note_loser(self, Ticket ticket) except -1:
        """Learn from the copy that the exchange does not continue with. Return whether it may have taken effect."""
        cdef str address = ticket.link.address
        if isinstance(ticket.response, RequestError):
            self.core.refused(address, ticket.response)
        if not (self.effect and is_unknown(ticket)):
            return False
        self.sequel = ticket.sequel
        self.failure = ticket.response or ticket.failure or RequestTimeoutError(f"{address} did not respond in time")
        self.lose_track()
        return True

    cdef bint rests(self) except -1:
        """After a refusal as ``overloaded``, pause before the next node is asked, unless the budget covers that."""
        cdef double now, rest_s
        if not isinstance((<Ticket>self.ticket).response, OverloadedError) or self.core.hedging.spend(OVERDRAFT):
            return False
        now = self.core.now()
        rest_s = min(RESTS_S.pause(self.overloads), (self.deadline - now) / 2) * self.core.random.uniform(0.5, 1.0)
        self.until = now + max(rest_s, _retry_after_s(self))
        if self.until >= self.deadline:
            raise _outcome(self, self.failure)
        self.overloads += 1
        self.is_resting, self.ticket = True, None
        return True

    cdef bint judge(self) except -1:
        """Look at the outcome of one try. Return whether it is the exchange's response; else keep the failure."""
        cdef Ticket ticket = self.ticket
        cdef double took_s = ticket.link.heard_at - self.asked_at
        ticket.link.recall(ticket)
        self.sequel = None if ticket.is_sequel else ticket.sequel or self.sequel
        if self.has_stray_hedge and not holds_for_all_copies(self.request, ticket.response):
            return False                # only a further retry can tell the outcome
        if ticket.response is not None:
            if isinstance(ticket.response, self.request.result):
                if _was_repeated(self) and isinstance(ticket.response, Written):
                    _check_stamp(self, ticket.response)
                if self.hedgeable:
                    self.core.hedging.responded(self.address, took_s)
                if self.listen_at != _FOREVER and took_s > 0 and _is_about_one_key(self):
                    note_latency(ticket.link, took_s)
                if took_s > LATE_S and self.key is not None:
                    self.core.doubt(self.address, ticket.link.heard_at)
                if self.request.settles:
                    _note_settled(self)
                self.response = ticket.response
                (<Response>self.response).degraded = self.degradation is not None and self.degradation.lowered
                return True
            if not isinstance(ticket.response, RequestError):
                raise PeerProtocolError(f"not a response to a {Op(self.request.op).name}")
            self.refuse(ticket.response)
        elif ticket.handed and (self.effect or ticket.failure is None or not is_unavailable(self.failure)):
            self.failure = ticket.failure or RequestTimeoutError(f"{self.address} did not respond in time")
            if self.effect:
                self.lose_track()
        else:                           # it surely had no effect, so an earlier refusal stays the failure
            cause = ticket.failure or self.core.not_handed(ticket)
            if not isinstance(self.failure, RequestError) or isinstance(cause, RequestError):
                self.failure = cause
        if ticket.response is None and ticket.link.blameless:
            self.choice.tried.remove(self.address)     # the node has not failed, so this try does not count
        return False

    cdef int refuse(self, error) except -1:
        """Learn from an error response. Raise if no other node would do better."""
        cdef object said = meaning(error.code)
        self.failure = error
        if self.effect and said.unknown:
            self.lose_track()
            if self.request.op == CHANGE and is_uint(error.details.get("time")):    # a retry is valid by that time
                self.core.hear(error.details["time"], self.address)
        elif error.code == "future-time" and self.has_derived_ttl and self.unknown is None:
            # By the right time, this TTL would end too early. So the client takes that time, but does not send again.
            self.core.refused(self.address, error)
            raise error
        elif error.code in ("late", "future-time") and self.unknown is None and self.send_again(error):
            self.choice.tried.remove(self.address)
        elif error.code == "unauthenticated" and self.core.renew(self.address):
            self.choice.tried.remove(self.address)
        elif error.code == "conflict" and _may_await_first_attempt(self):
            return self.await_first_attempt()
        elif said.then is Next.GIVE_UP or said.then is Next.SLOW_DOWN:
            raise error if is_listed_refusal(self.request, error) else _outcome(self, error)
        if said.then is Next.WAIT:
            self.unavailable_since = 0
        elif is_unavailable(error):
            self.unavailable_since = self.unavailable_since or self.core.now()
            self.is_patient |= _may_pass(self, error)
        self.choice.refusals += 1
        self.core.refused(self.address, error)
        if self.may_degrade:
            self.degradation = self.degradation or Degradation(self.request)
            self.degradation.note(self.address, error)
        return 0

    cdef int await_first_attempt(self) except -1:
        """Wait for the silent node that has the only copy of an update which may have taken effect.

        The other replicas have another update, and no trace of this one. So no retry can succeed. But that node may
        have taken the first attempt before it fell silent, and starting again could then apply the update twice.
        """
        self.ticket = self.sequel
        self.sequel.owner = self.owner
        self.address = self.sequel.link.address
        self.choice.tried.append(self.address)
        self.choice.hedged = [self.address]
        self.unknown, self.unknown_count = None, 0
        self.listen_at = self.look_at = _FOREVER
        return _pass_turn(self)

    cdef int lose_track(self) except -1:
        """Note that a change may have taken effect: the present failure does not tell."""
        self.unknown_count += 1
        if self.unknown is None:
            self.unknown = self.failure
        self.request.repeat = self.request.once()
        return 0

    cdef bint send_again(self, error) except -1:
        """Give a write that was refused for its time the one that the node names, as if it were first sent now.

        Return False if the node names no better time.
        """
        cdef object time = error.details.get("time")
        if not self.request.once() or not is_uint(time) or time == self.request.first_sent:
            return False
        if (time > self.request.first_sent) != (error.code == "late"):
            return False
        self.request.first_sent = time
        rank = error.details.get("rank")
        self.request.rank = rank if self.request.op == PUT and is_uint(rank) else 0
        return True

    cdef double pause_s(self) except? -1:
        """Return the seconds to pause before all nodes are asked again; negative: give up."""
        cdef object failure = self.failure
        cdef bint passing = self.unknown is not None or self.is_second_try or self.is_patient
        cdef double pause_s, until = self.deadline
        if failure is None or self.core.closed:
            return -1
        if self.unavailable_since and is_unavailable(failure):
            if self.has_second_try:
                until = min(until, self.unavailable_since + QUORUM_WAIT_S)
            elif self.is_second_try and "cut_off" in failure.details:
                if self.unknown is not None:
                    return -1
                until = min(until, self.unavailable_since + QUORUM_WAIT_S / 2)
        if isinstance(failure, NotReachedError):
            passing = passing or self.choice.rounds < UNREACHED_ROUNDS - 1
        elif is_unavailable(failure):
            # A node with an old view of the seats catches up after milliseconds. Full disks and dead nodes take longer.
            lasting = failure.details.get("full") or _are_replicas_dead(self) or _is_split_lasting(self)
            passing = passing or (self.choice.rounds < UNAVAILABLE_ROUNDS - 1 and not lasting)
        elif isinstance(failure, RequestError):
            passing = (
                passing or isinstance(failure, RequestTimeoutError) or meaning(failure.code).then is Next.WAIT
            )
        if not passing:
            return -1
        pause_s = max(PAUSES_S.pause(self.choice.rounds) * self.core.random.uniform(0.75, 1.25), _retry_after_s(self))
        return pause_s if self.core.now() + pause_s < until else -1


cdef class Batch(Steps):
    """Several exchanges at the same time. Their requests travel together where they go to the same node.

    `response` is a list. It has the response of each exchange, or the error with which the exchange has ended.

    Args:
        core: what all calls of the client share.
        exchanges: the exchanges. An error in the place of one takes the same place in `response`.
    """

    def __init__(self, Core core not None, list exchanges not None):
        self.core = core
        self.response = exchanges[:]
        self.exchanges = [exchange if isinstance(exchange, Exchange) else None for exchange in exchanges]
        self.left = len(exchanges) - self.exchanges.count(None)

    cdef bint is_settled(self) except -1:
        """Whether the response to one of the exchanges has come, or is known never to come."""
        cdef Exchange exchange
        for exchange in self.exchanges:
            if exchange is not None and exchange.is_settled():
                return True
        return False

    cdef bint proceed(self) except -1:
        cdef Exchange exchange
        cdef double now = self.core.now()
        cdef Py_ssize_t i
        self.until = _FOREVER
        for i in range(len(self.exchanges)):
            exchange = self.exchanges[i]
            if exchange is None:
                continue
            if exchange.is_due(now) or self.core.closed:
                try:
                    if exchange.proceed():
                        self.end(i, exchange.response)
                        continue
                except DynafastError as error:
                    self.end(i, error)
                    continue
            self.until = min(self.until, exchange.until)
        return self.left == 0

    cdef int give_up(self) except -1:
        cdef Exchange exchange
        for exchange in self.exchanges:
            if exchange is not None:
                exchange.give_up()
        return 0

    cdef int end(self, Py_ssize_t i, response) except -1:
        self.response[i] = response
        self.exchanges[i] = None
        self.left -= 1
        return 0


include "exchange_pages.pxi"        # last, since it derives from `Batch`


def has_silent_home(Core core not None, bytes key not None):
    """Whether an update of *key* would have to wait: its home is silent, but no other node has taken over yet."""
    cdef str home = core.first(key)
    return home is not None and core.is_silent(home) and not core.is_deserted(home)


def advance(steps):
    """Go on with a call. Return the next `Wait` or `Run`, or the result of the call, which is neither.

    *steps* is a generator, or a `Steps`, which needs none.
    """
    cdef PyObject *next = NULL
    if isinstance(steps, Steps):
        return (<Steps>steps).response if (<Steps>steps).proceed() else steps
    PyIter_Send(steps, None, &next)
    result = <object>next
    Py_DECREF(result)                   # it was handed over, and `result` has a reference of its own
    return result


cdef inline bint _was_repeated(Exchange exchange) noexcept:
    """Whether another copy of a write may have taken effect, or may still do so."""
    return exchange.unknown is not None or exchange.request.repeat


cdef inline bint _may_hedge(Exchange exchange) except -1:
    """Whether another node can take the request while the first one still has it."""
    return exchange.choice.only is None and (_is_about_one_key(exchange) or exchange.request.op in _READS)


cdef inline bint _is_about_one_key(Exchange exchange) noexcept:
    """Whether the time that the request takes tells about the usual latency of its node."""
    cdef int op = exchange.request.op
    return op == GET or op == PUT or op == CHANGE or op == _RANGE


cdef int _hold_while_stalled(Core core, str address) except -1:
    """Hand nothing to a node that is silent, or has just lost against a hedge, until it responds again.

    An update that was not handed can start again elsewhere. One that was handed is uncertain if another one wins there.
    """
    cdef Link link = core.links.get(address)
    if link is None or link.state != OPEN or link.unconfirmed:
        return 0
    if link.silent or (address == core.hedging.stalled and link.handed):
        link.unconfirmed = True
        link.put_ping()
    return 0


cdef bint _may_be_relayed(Core core, bytes key, str address) except -1:
    """Whether the node at *address* may not be the home of *key*. What the ring says of dead and slow ones can be old."""
    cdef tuple replicas = () if core.ring is None else core.ring.serving(key)
    return not replicas or address != replicas[0] or not core.ring.slow.isdisjoint(replicas)


cdef double _leave_relay(Exchange exchange, double now) except? -1:
    """Raise WriteUncertainError if a put that `_may_be_relayed` is late. Otherwise return when to call this again.

    Its node responds to PINGs while it waits for a silent home, so only the delay shows that.
    """
    cdef Ticket ticket = exchange.ticket
    cdef double due
    if ticket.is_settled():
        return _FOREVER
    if not ticket.handed:
        return now + LATE_S
    due = ticket.handed_at + max(LATE_S, 2 * quiet_s(ticket.link), 4 * ticket.link.trip_s)
    if now < due:
        return due
    exchange.core.ring_stale = True
    raise WriteUncertainError(f"outcome unknown: {exchange.address} may wait for the key's home", {"held_up": True})


cdef bint _may_pass(Exchange exchange, error) except -1:
    """Whether a node lacks the quorum because a seat is in transit, or members have fallen silent during the call."""
    if error.details.get("moving") is True:
        return True
    cut_off_ms = error.details.get("cut_off_ms")
    if exchange.has_second_try or not is_uint(cut_off_ms):
        return False
    return cut_off_ms < 1000 * (exchange.core.now() - exchange.called_at)


cdef bint _may_await_first_attempt(Exchange exchange) noexcept:
    """Whether to wait for a silent node that has the only copy in doubt. A counter sends a new write instead."""
    if exchange.has_second_try or exchange.is_second_try:
        return False
    return exchange.sequel is not None and exchange.unknown_count == 1


cdef int _pass_turn(Exchange exchange) except -1:
    """Let the client's next update of the key begin. It needs fewer replicas than the retry of this one."""
    line = exchange.core.turns.get(exchange.key)
    if line and line[0].owner is exchange.owner:
        exchange.core.end_turn(exchange.key, line[0])
    return 0


cdef int _note_unsettled(Exchange exchange) except -1:
    cdef dict unsettled = exchange.core.unsettled or {}
    exchange.core.unsettled = unsettled
    unsettled.pop(exchange.key, None)
    unsettled[exchange.key] = exchange.core.now()
    if len(unsettled) > UNSETTLED_MAX:
        del unsettled[next(iter(unsettled))]
    return 0


cdef int _note_settled(Exchange exchange) except -1:
    """Forget the changes of the key that were given up before this request was first sent."""
    if exchange.core.unsettled.get(exchange.key, _FOREVER) <= exchange.first_asked_at:
        del exchange.core.unsettled[exchange.key]
    return 0


cdef double _retry_after_s(Exchange exchange) except? -1:
    """Return the pause that an overloaded node has asked for. A random part keeps clients from returning together."""
    failure = exchange.failure
    retry_after_ms = failure.details.get("retry_after_ms") if isinstance(failure, OverloadedError) else 0
    if not isinstance(retry_after_ms, int) or retry_after_ms <= 0:
        return 0
    return retry_after_ms / 1000 * exchange.core.random.uniform(1.0, 1.25)


cdef bint _awaits_rank(Exchange exchange) except -1:
    """Pause until the rank of an acknowledged put has passed, so that a call which begins afterwards ranks above it.

    This is Spanner's commit wait. The round trip usually covers it, unless all earlier ones have been slower.
    """
    cdef Request request = exchange.request
    cdef double lead_ms = <double>time_to_ms(request.rank) - <double>time_to_ms(request.first_sent)
    cdef double until = (<Ticket>exchange.ticket).handed_at + lead_ms / 1000
    if lead_ms > STAMP_LEAD_MAX_MS:     # such a rank comes from a wrong clock
        return False
    if until <= exchange.core.now() + 0.001:
        return False
    exchange.until = min(until, exchange.deadline)
    exchange.ticket = None
    return True


cdef int _check_stamp(Exchange exchange, Written written) except -1:
    """Raise WriteUncertainError if a retry has stored its write under a stamp that was stale from the start.

    An earlier overwrite, even an expired one, may drop it. Nodes refuse such a stamp on a first attempt. But a retry
    must keep its stamp, and only its client knows whether the retry is late or the client's time was behind.
    """
    cdef Request request = exchange.request
    cdef double took_ms = 1000 * (exchange.core.now() - exchange.first_asked_at)
    if written.dot_and_time[2] != request.first_sent:
        return 0                        # the version is that of the first attempt, or was only touched
    if time_to_ms(written.told) > time_to_ms(request.first_sent) + took_ms + STAMP_AGE_MAX_MS:
        raise WriteUncertainError(
            "outcome unknown: the write was retried with a timestamp from before a step of the cluster's time, so an"
            " earlier overwrite may replace it: read the key, and write it again"
        )
    return 0


cdef bint _is_split_lasting(Exchange exchange) except -1:
    """Whether nodes in a split have refused for long. A distant client takes seconds for all its rounds."""
    cdef double since = exchange.unavailable_since
    return since != 0 and "cut_off" in exchange.failure.details and exchange.core.now() >= since + QUORUM_WAIT_S


cdef bint _are_replicas_dead(Exchange exchange) except -1:
    """Whether a get has reached only fallbacks while nodes are known to be down. A delete then writes at once."""
    if exchange.request.op != GET or exchange.core.ring is None or not exchange.core.ring.dead:
        return False
    return lacks_own_replica(exchange.failure.details)


cdef object _outcome(Exchange exchange, failure):
    """Return the error to raise after *failure*, or after an earlier try whose outcome is unknown."""
    cdef object unknown = exchange.unknown
    if unknown is None:
        if is_unavailable(failure):
            failure.advice = advice(failure, exchange.request.op, exchange.request.options or {})
        return failure
    if isinstance(unknown, WriteUncertainError):
        return unknown
    return WriteUncertainError(
        f"outcome unknown: {unknown}", unknown.details if isinstance(unknown, RequestError) else {}
    )
