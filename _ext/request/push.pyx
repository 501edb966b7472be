"""Sends what the voting seats of a primary region have decided to the replicas that have no vote.

A record travels as a repair, and no client waits for it. The state of an atomic key may be pushed only once it is
chosen. Otherwise anti-entropy could carry a proposal that all voters have refused back to them, under the highest
ballot.

A push that fails leaves no hint. It sets `Peer.missed_ns`, so the lag of that region grows until anti-entropy has run.
"""

from libc.stdint cimport uint64_t

cimport cython

from dynafast._ext.codec cimport Buffer, Cursor
from dynafast._ext.data.record cimport Record, decode_record
from dynafast._ext.data.records cimport POSITION_SIZE
from dynafast._ext.probes cimport reached
from dynafast._ext.request.counting cimport SeatMask
from dynafast._ext.request.messages cimport put_store
from dynafast._ext.request.table cimport REMOTE_PENDING_MAX, NodeOperation, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport REPAIR, STORED

cdef enum:
    PUSH_MS = 5000

__all__ = ["push_records"]


cdef int push(RequestTable table, bytes object_key, Record record, uint64_t epoch) except -1:
    """Send *record*, which was read in the GC epoch *epoch*, to the replicas without a voting seat."""
    cdef Buffer out = table.scratch
    cdef Push operation
    cdef Peer peer
    cdef list peers = _without_vote(table, table.replica.partition_of(object_key))
    if not peers:
        return 0
    operation = Push.__new__(Push)
    operation.awaited = peers
    table.enlist(operation, PUSH_MS)
    out.size = 0
    put_store(out, operation.rid, object_key[POSITION_SIZE:], 0, REPAIR, epoch, record)
    for peer in peers:
        peer.link.send_message(operation.rid, out.data, out.size)
    return out.drop(out.size)


def push_records(RequestTable table not None, rows, uint64_t epoch):
    """Do as `push` for pairs of an object key and an encoded record."""
    if table.voters is table.view:
        return
    for object_key, encoded in rows:
        push(table, object_key, decode_record(<bytes?>encoded), epoch)


cdef list _without_vote(RequestTable table, Py_ssize_t partition):
    """Return the other replicas without a vote that can take a push. Note that the rest have missed it."""
    cdef const SeatMask *seats = table.view.row(partition)
    cdef tuple holders = table.view.holders[partition]
    cdef list found = []
    cdef Peer peer
    cdef Py_ssize_t place
    for place in range(len(holders)):
        peer = <Peer>holders[place]
        if peer.me or seats[place] & table.voters.scope:
            continue
        if peer.reachable() and not peer.full and table.pending.count < REMOTE_PENDING_MAX:
            found.append(peer)
        else:
            _miss(table, peer)
    return found


cdef int _miss(RequestTable table, Peer peer) except -1:
    reached("push-is-missed")
    peer.missed_ns = table.now_ns
    return 0


@cython.final
cdef class Push(NodeOperation):
    """Waits for the responses to one push, only to notice whether a replica has missed it."""

    cdef list awaited

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        return self.release(who, has_stored=op == STORED)

    cdef int gone(self, Peer who) except -1:
        return self.release(who, has_stored=False)

    cdef int suspected(self, Peer who) except -1:
        return self.release(who, has_stored=False)

    cdef int expired(self) except -1:
        for peer in self.awaited[:]:
            self.release(peer, has_stored=False)
        return 0

    cdef int release(self, Peer who, bint has_stored) except -1:
        if who not in self.awaited:
            return 0
        self.awaited.remove(who)
        if not has_stored:
            _miss(self.table, who)
        return 0 if self.awaited else self.table.pending.remove(self)
