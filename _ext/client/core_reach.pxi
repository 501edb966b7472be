# Part of core.pyx. Finds the faults in which nodes and this client do not reach the same machines. It uses REACH, to
# which a node responds once a peer has responded to it.
#
# A node that is cut off from its peers still responds to PINGs, but completes no request:
#
# 1. A request is late. The client sends REACH, and behind it a PING. The PING's response shows that the node has asked
#    its peers.
# 2. REACH gets no response in the time that a silent node would have. The client sends REACH to a witness.
# 3. The witness responds, in a fraction of that time. So the peers have not stalled.
# 4. The node responds to one more PING, but still not to REACH. So it has not stalled itself.
#
# The connection is then `Link.cut_off`, until a REACH succeeds there.
#
# A node that only this client cannot reach stays the home of its keys. So its updates can be relayed to it.

# Nodes of release 0.6.0 have a lower revision, and do not know REACH.
cdef uint64_t REACH_REVISION = 2

# The client waits for so long before it asks again about a node that was not reached.
cdef double REACH_PAUSE_S = 0.1

# After a stall, a node responds to its peers and to this client at about the same time.
# So one success proves too little.
cdef int REACHED_MIN = 2


cdef double _check_isolation(Core core, Link link, bytes key, double asked_at, double now) except? -1:
    """Take the next step for a request that has waited since *asked_at*. Return when to call this again."""
    cdef Isolation check = link.isolation
    cdef double due
    if link.cut_off and _stays_cut_off(core, link):
        return now + REACH_PAUSE_S
    if check is None or check.own.is_settled():
        due = (asked_at if check is None else max(asked_at, check.own.handed_at)) + 2 * quiet_s(link)
        if now < due:
            return due
        check = link.isolation = Isolation.__new__(Isolation)
        check.own = _ask_reach(core, link, None, now)
        check.echo = link.send_now(Request(PING), now)
        check.since = now
    elif check.echo is not None:
        if check.echo.is_settled():
            check.echo = None
            link.cut_off = check.has_witness
            if not check.has_witness:
                check.since = link.heard_at
    elif now >= check.since + _grace_s(core, link) and _has_witness(core, link, check, key, now):
        check.has_witness = True
        check.echo = link.send_now(Request(PING), now)
        core.write(link)
    return now + LOOK_SHARE * max(now - check.since, GRACE_MIN_S)


cdef bint _stays_cut_off(Core core, Link link) except -1:
    """Whether a node that was cut off has heard no peer since. This asks it again from time to time."""
    cdef Isolation check = link.isolation
    cdef double now = core.now()
    if not check.own.is_settled():
        return True
    if isinstance(check.own.response, Done) and not _has_reached(check.own):
        if now - check.own.handed_at >= REACH_PAUSE_S:
            check.own = _ask_reach(core, link, None, now)
        return True
    link.cut_off = False
    _note_return(core, link, check, now)
    return False


cdef bint is_reached_by_peers(Core core, str address, bytes key) except -1:
    """Whether another replica of *key* hears a node that is silent for this client. If that is unknown, ask one."""
    cdef Link link = core.links.get(address)
    cdef Silence silence = None if link is None or not link.silent else link.silence
    cdef double now = core.now()
    cdef str other
    if silence is None or core.ring is None:
        return False
    if silence.reached >= REACHED_MIN:
        return True
    if silence.reach is not None:
        if _has_reached(silence.reach):
            silence.reached += 1
            if silence.reached >= REACHED_MIN:
                return True
        elif not silence.reach.is_settled() or now - silence.reach.handed_at < REACH_PAUSE_S:
            return False
        else:
            silence.reached = 0
    other = core.choose(key, (address,), False)

    # The ring has each node under its name, and after that under its id.
    names = [name for name, named in core.ring.named.items() if named == address]
    silence.reach = _ask_reach(core, core.link(other), names[0], now) if other is not None and names else None
    return False


cdef Ticket _ask_reach(Core core, Link link, str name, double now):
    """Send REACH about a member; None: about any on another host. Return None if the node cannot be asked."""
    if link.state != OPEN or link.revision < REACH_REVISION:
        return None
    core.write(link)
    return link.send_now(Request(Op.REACH, (name,)), now)


cdef bint _has_reached(Ticket ticket) except -1:
    return isinstance(ticket.response, Done) and (<Done>ticket.response).result is True
