# Part of core.pyx. Tells within a tenth of a second that a node is frozen, or cut off from this client. This is the
# client's only rule for that: whatever waits for a response calls `listen`, and then asks `is_out`.
#
# Silence is a property of a connection, not of a request: a node that is slow or overloaded keeps responding to some.
#
# 1. Nothing has arrived for twice the usual latency, although a request waits. The client sends a PING.
# 2. Still nothing arrives. The client sends a PING to another node, the *witness*.
# 3. The witness responds, in a fraction of that time. So neither this client nor the whole cluster has stalled.
#
# The connection is then `Link.silent` until the next byte arrives. Its requests are hedged, and new ones go elsewhere.
# The same holds for a node that responds, but is cut off from its peers. ``core_reach.pxi`` finds that.
#
# Distance and load lengthen these times, but a stall does not. The distance is the shortest round trip, and the usual
# latency leaves out every request that has waited through a silence.

from dynafast._ext.client.link cimport Isolation, Silence
from dynafast._ext.client.messages cimport PING

cdef double ASK_MIN_S = 0.02        # before step 1
cdef double GRACE_MIN_S = 0.05      # before step 2; a healthy machine can keep a process waiting for nearly as long
cdef double HELLO_MIN_S = 0.1       # before step 2, on a new connection
cdef double WITNESS_FACTOR = 4.0
cdef double BYTES_PER_S = 20e6      # a node that is sent large values gets the time to take them in at this rate
cdef double LOOK_SHARE = 0.125      # of the silence so far, between two looks at the witness

# A silence that lasts for so long was no false alarm, so its hedges are given back to the budget.
# Otherwise the client would meet the next fault in debt.
cdef double FAULT_S = 0.3

# Peers take up to a second to suspect a silent home. Its updates then wait for the next read of the ring as well.
cdef double WITNESS_RING_PAUSE_S = 0.1


cdef double quiet_s(Link link) noexcept:
    """Return for how long nothing may arrive before step 1."""
    return max(ASK_MIN_S, 2 * link.usual_s)


cdef void note_latency(Link link, double took_s) noexcept:
    """Learn how long a request for a key has taken. One long stall says little."""
    if link.cut_off or link.heard_at - took_s < link.returned_at:
        return
    link.usual_s += (min(took_s, 2 * quiet_s(link)) - link.usual_s) / 8


cdef double listen(Core core, Link link, bytes key, double asked_at, double now) except? -1:
    """Take the next step for a request that has waited since *asked_at*. Return when to call this again."""
    cdef double due = _check_silence(core, link, key, asked_at, now)
    if link.silent or link.state != OPEN or link.revision < REACH_REVISION:
        return due
    return min(due, _check_isolation(core, link, key, asked_at, now))


cdef bint is_out(Core core, Link link) except -1:
    """Whether requests should go around the node of *link*."""
    return link.silent or (link.cut_off and _stays_cut_off(core, link))


cdef double hello_patience_s(double others_s) noexcept:
    """Return after how long a new connection is silent, if the HELLOs of other nodes have taken *others_s*."""
    return max(HELLO_MIN_S, WITNESS_FACTOR * others_s)


cdef int pass_over(Link link) except -1:
    """Note that a new connection has been without a HELLO for its `hello_patience_s`."""
    if link.silence is None:
        link.silence = Silence.__new__(Silence)
        link.silence.since = link.since
    link.silent = True
    return 0


cdef double _check_silence(Core core, Link link, bytes key, double asked_at, double now) except? -1:
    cdef Silence silence = link.silence
    cdef double due
    if silence is None:
        due = max(asked_at, link.heard_at) + quiet_s(link)
        if now < due:
            return due
        silence = link.silence = Silence.__new__(Silence)
        silence.since = now if link.state == OPEN else link.since
        if link.state == OPEN:
            silence.delivered = 0 if link.progress is None else link.progress()[0]
            link.put_ping()
            core.write(link)
    due = silence.since + _grace_s(core, link)
    if now < due:
        return due
    if silence.is_behind_upload(link):
        silence.since, silence.witness = now, None
    elif not link.silent:
        link.silent = _has_witness(core, link, silence, key, now)
    return now + LOOK_SHARE * max(now - silence.since, GRACE_MIN_S)


cdef double _grace_s(Core core, Link link) except? -1:
    cdef double least_s = GRACE_MIN_S if link.state == OPEN else HELLO_MIN_S
    return max(least_s, 2 * link.usual_s, 2 * _distance_s(core, link)) + link.handed_bytes / BYTES_PER_S


cdef double _distance_s(Core core, Link link) except? -1:
    """Return the round trip to a node. A HELLO alone may have waited for a stall, so it never raises that."""
    cdef double earlier_s = core.health(link.address).trip_s
    if link.state != OPEN:
        return earlier_s
    if link.is_timed or not earlier_s:
        return min(link.trip_s, TRIP_MAX_S)
    return min(link.trip_s, earlier_s)


cdef int _time_again_after_stall(Core core, Link link) except -1:
    """Send a PING after a slow HELLO of a node that was silent or down. It tells whether the node is distant."""
    if link.trip_s > ASK_MIN_S and (link.returned_at == link.since or core.health(link.address).failures):
        link.send_now(Request(PING), link.since)
        core.write(link)
    return 0


cdef int _note_return(Core core, Link link, Silence check, double now) except -1:
    """Note that a node ceases to be silent or cut off. *check* has found it so."""
    if check is not None and now - check.since >= FAULT_S:
        core.hedging.refund(link.hedges)
    link.hedges = 0
    link.returned_at = now
    return 0


cdef int _note_end(Core core, Link link) except -1:
    """Keep what is known about the node of a connection that is about to end."""
    if link.state == OPEN and link.address in core._health:
        core.health(link.address).trip_s = _distance_s(core, link)
    if link.hedges:
        _note_return(core, link, link.isolation if link.cut_off else link.silence, core.now())
    link.cut_off = False
    return 0


cdef bint _skips(Core core, str address, double now) except -1:
    """Whether a node `is_out`. No request may wait for it then, so this also gives up a silent connection in time."""
    cdef Link link = core.links.get(address)
    cdef double patience_s
    if link is None:
        return False
    if not link.silent:
        return is_out(core, link)
    patience_s = core.patience_s(core.timeout_s)
    if link.silence is None or now - link.silence.since < patience_s:
        return True
    if link.state == OPEN:
        core.examine_link(link, patience_s, now)
    else:
        core.set_back(address, f"did not accept the connection within {now - link.since:.1f} s")
    return True


cdef tuple _other_hosts_first(Core core, tuple addresses, tried):
    """Move the nodes to the end that may share a machine with one that is out, or is in *tried* and being checked.

    The workers of a machine fail together, so none of them makes a good witness or hedge for another.
    """
    cdef Link link
    cdef bint is_checked
    cdef set partners
    for link in core.links.values():
        is_checked = link.silence is not None or (link.isolation is not None and not link.isolation.own.is_settled())
        if link.silent or link.cut_off or (is_checked and link.address in tried):
            # The node itself keeps its place, since `_skips` must look at it from time to time.
            partners = core.ring.partners(link.address) | {link.address}
            others = [address for address in addresses if address not in partners]
            addresses = tuple([address for address in addresses if address in partners] + others)
    return addresses


cdef bint _has_witness(Core core, Link link, Silence silence, bytes key, double now) except -1:
    """Whether another node has responded promptly. If it was slow, or remains silent itself, ask again.

    The witness of an `Isolation` must have heard one of its own peers in that time.
    """
    cdef bint needs_peer = type(silence) is Isolation
    cdef Ticket last = silence.witness
    cdef double prompt_s = (now - silence.since) / WITNESS_FACTOR
    cdef Link other
    cdef str address = None
    if last is not None:
        if last.response is not None and last.link.heard_at - silence.witness_at <= prompt_s:
            if not needs_peer or _has_reached(last):
                return True
        if not last.is_settled():
            if now - silence.witness_at <= prompt_s:
                return False
            last.link.recall(last)
            address = core.choose(key, (link.address, last.link.address, *_unresponsive(core, silence.since)), False)
            address = address or core.choose(key, (link.address, last.link.address), False)
    address = address or core.choose(key, (link.address,), False)
    if address is not None:
        other = core.link(address)
        silence.witness = _ask_reach(core, other, None, now) if needs_peer else _ask_ping(core, other, now)
        silence.witness_at = now
    return False


cdef Ticket _ask_ping(Core core, Link link, double now):
    cdef Ticket ticket = link.send(Request(PING), now + PATIENCE_MAX_S, None)
    if link.state == OPEN:
        core.write(link)
    return ticket


cdef list _unresponsive(Core core, double since):
    """Return the addresses of the nodes that owe a response, and have sent nothing *since* a time.

    In a split, all of a key's replicas may be among them.
    """
    cdef Link link
    cdef list addresses = []
    for link in core.links.values():
        if link.state != OPEN or (link.handed and link.heard_at < since):
            addresses.append(link.address)
    return addresses


cdef bint _has_ring_of_this_fault(Core core, Link link) except -1:
    """Whether the ring was read since *link* last worked. An older one may tell of a fault that has ended since."""
    if link.cut_off:
        return core.ring_read_at >= link.isolation.since
    return link.state != OPEN or core.ring_read_at >= link.heard_at


cdef bint _ask_witness_for_ring(Core core, Link link) except -1:
    """Read the ring from the witness of a silent *link*. Return False if it has none that is still connected.

    Any other node may be on the far side of a split too, and would keep the client waiting.
    """
    cdef Ticket witness = None if link.silence is None else link.silence.witness
    cdef double now = core.now()
    if witness is None or witness.link.state != OPEN or is_out(core, witness.link):
        return False
    if now - core.ring_asked_at < WITNESS_RING_PAUSE_S:
        return True
    if core.ring_ticket is not None:
        if core.ring_ticket.link is witness.link or core.ring_ticket.link.heard_at > core.ring_asked_at:
            return False
        core.ring_ticket.link.recall(core.ring_ticket)
    core.ring_asked_at = now
    core.ring_ticket = core.send(witness.link.address, Request(Op.RING, (None,)), now + RING_TIMEOUT_S, None)
    return True


cdef int leave(Core core, Link link, str reason) except -1:
    """Give up the requests on a silent connection, and close it.

    It stays open if it has an update, and the node's peers have taken over. If another update wins there, only this
    node can tell whether it has taken the first one.
    """
    if link.has_update(core.now()) and core.is_deserted(link.address):
        return core.settle(link.abandon(NotReachedError(f"{link.address}: {reason}")), None)
    core.lost(link, reason)
    return 0
