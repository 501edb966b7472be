"""Connects the requests in flight with `dynafast.core.health.silence`, which decides when a peer is silent.

Every request that waits for a peer is a `Forward` or a `Quorum`. So this covers a new kind of either by itself.
"""

from dynafast._ext.request.ballot cimport Ballot
from dynafast._ext.request.get cimport Get
from dynafast._ext.request.quorum cimport ASKED, Quorum
from dynafast._ext.request.relay cimport Forward
from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.request.view cimport Peer, expect_response

__all__ = ["leave_silent", "note_awaited"]


def note_awaited(RequestTable table not None):
    """Have each peer owe a response for which a client's request still waits, whatever else it has sent meanwhile."""
    cdef Forward relay
    cdef Quorum quorum
    cdef int i
    if table.pending.count == 0:
        return
    for request in table.pending.slots:
        if request is None:
            continue
        if isinstance(request, Forward):
            relay = <Forward>request
            if relay.asked is not None and relay.awaits(relay.asked):
                expect_response(relay.asked, table.now_ns)
        elif isinstance(request, Quorum):
            quorum = <Quorum>request
            for i in range(quorum.count):
                if _awaits_slot(quorum, i):
                    expect_response(<Peer>quorum.slots[i].peer, table.now_ns)


def leave_silent(RequestTable table not None, Peer peer not None):
    """Note that *peer* is silent until its next response, and let the requests that wait for it ask another replica.

    A write has asked all its replicas already.
    """
    table.commits.commit()
    peer.silent_ns = table.now_ns
    for request in table.pending.all():
        if not table.pending.has(request):
            continue
        if isinstance(request, Forward):
            (<Forward>request).fell_silent(peer)
        elif isinstance(request, Get) and _awaits(<Quorum>request, peer):
            (<Get>request).ask_spares()
            (<Get>request).check_quorum()
        elif isinstance(request, Ballot) and _awaits(<Quorum>request, peer):
            (<Ballot>request).check_quorum()


cdef bint _awaits(Quorum quorum, Peer peer) noexcept:
    cdef int place = quorum.place(peer)
    return place >= 0 and _awaits_slot(quorum, place)


cdef inline bint _awaits_slot(Quorum quorum, int place) noexcept:
    return not quorum.replied and quorum.slots[place].state == ASKED and quorum.slots[place].sent_ns != 0
