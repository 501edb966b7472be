# Part of core.pyx. Tells within a tenth of a second that a node is frozen, or cut off from this client.
#
# Silence is a property of a connection, not of a request: a node that is slow or overloaded keeps responding to some.
#
# 1. Nothing has arrived for twice the usual latency, although a request waits. The client sends a PING.
# 2. Still nothing arrives. The client sends a PING to another node, the *witness*.
# 3. The witness responds, in a fraction of that time. So neither this client nor the whole cluster has stalled.
#
# The connection is then `Link.silent` until the next byte arrives. Its requests are hedged, and new ones go elsewhere.

from dynafast._ext.client.link cimport Silence
from dynafast._ext.client.messages cimport PING

cdef double ASK_MIN_S = 0.02        # before step 1
cdef double GRACE_MIN_S = 0.05      # before step 2; a healthy machine can keep a process waiting for nearly as long
cdef double HELLO_MIN_S = 0.1       # before step 2, on a new connection
cdef double WITNESS_FACTOR = 4.0
cdef double BYTES_PER_S = 20e6      # a node that is sent large values gets the time to take them in at this rate
cdef double LOOK_SHARE = 0.125      # of the silence so far, between two looks at the witness


cdef double quiet_s(Link link) noexcept:
    """Return for how long nothing may arrive before step 1."""
    return max(ASK_MIN_S, 2 * link.usual_s)


cdef void note_latency(Link link, double took_s) noexcept:
    """Learn how long a request for a key has taken. One long stall says little."""
    link.usual_s += (min(took_s, 2 * quiet_s(link)) - link.usual_s) / 8


cdef double listen(Core core, Link link, bytes key, double asked_at, double now) except? -1:
    """Take the next step for a request that has waited since *asked_at*. Return when to call this again."""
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
        link.silent = _has_witness(core, link, key, now)
    return now + LOOK_SHARE * max(now - silence.since, GRACE_MIN_S)


cdef double _grace_s(Core core, Link link) except? -1:
    cdef double least_s = GRACE_MIN_S if link.state == OPEN else HELLO_MIN_S
    return max(least_s, 2 * link.usual_s, 2 * core.health(link.address).trip_s) + link.handed_bytes / BYTES_PER_S


cdef bint _has_witness(Core core, Link link, bytes key, double now) except -1:
    """Whether another node has responded promptly. If it was slow, or remains silent itself, ask again."""
    cdef Silence silence = link.silence
    cdef Ticket last = silence.witness
    cdef double prompt_s = (now - silence.since) / WITNESS_FACTOR
    cdef Link other
    cdef str address = None
    if last is not None:
        if last.response is not None and last.link.heard_at - silence.witness_at <= prompt_s:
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
        silence.witness, silence.witness_at = other.send(Request(PING), now + PATIENCE_MAX_S, None), now
        if other.state == OPEN:
            core.write(other)
    return False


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


cdef bint _ask_witness_for_ring(Core core, Link link) except -1:
    """Read the ring from the witness of a silent *link*. Return False if it has none that is still connected.

    Any other node may be on the far side of a split too, and would keep the client waiting.
    """
    cdef Ticket witness = None if link.silence is None else link.silence.witness
    cdef double now = core.now()
    if witness is None or witness.link.state != OPEN or witness.link.silent:
        return False
    if now - core.ring_asked_at < RING_PAUSE_S:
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
