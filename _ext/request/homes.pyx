"""The home of a partition: the replica that coordinates its writes, so that they do not cross.

Each node works out the home from its own view. `dynafast.core.requests.home_handover` keeps two nodes from deciding on
updates at once while their views differ. Each region has homes of its own.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING

from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.request.view cimport Peer, is_silent

cdef enum:                          # as in `Tenure`
    NEW = 2
    SETTLED = 3

__all__ = ["Homes"]


cdef class Homes:
    """Which node is the home of each partition, and how far this node has come in taking over its own."""

    def __init__(self, RequestTable table not None):
        self.table = table
        self.distant = frozenset()
        self.tenures = bytearray(len(table.view.holders))

    cdef Peer home(self, Py_ssize_t partition):
        """Return the home of the ordinary keys in this node's region, or None."""
        return _first_writable(self.table.local_view.holders[partition])

    cdef Peer atomic_home(self, Py_ssize_t partition):
        """Return the home of the atomic keys, which all regions share, or None."""
        return _first_writable(self.table.voters.holders[partition])

    cdef Peer responsive(self, Py_ssize_t partition):
        """Return the home, or while that is silent the replica that takes its writes, except for the updates."""
        cdef Peer peer, home = self.home(partition)
        if home is not None and is_silent(home):
            for peer in <tuple>self.table.local_view.holders[partition]:
                if peer.reachable() and not (peer.full or peer.slow or is_silent(peer)):
                    return peer
        return home

    cdef bint decides(self, Py_ssize_t partition) noexcept:
        """Whether all reachable members have left the partition's updates to this node, and it has not paused since."""
        if PyByteArray_AS_STRING(self.tenures)[partition] >= NEW and self.table.now_ns < self.lease_ns:
            return True
        return len(self.table.local_view.peers) == 1

    cdef bint is_settled(self, Py_ssize_t partition) noexcept:
        """Whether the writes that other nodes have coordinated in its place have reached this node too."""
        return PyByteArray_AS_STRING(self.tenures)[partition] == SETTLED and self.table.now_ns < self.lease_ns

    def own(self):
        """Return the partitions whose home this node is, by its own view."""
        cdef Py_ssize_t partition
        return {partition for partition in range(len(self.tenures)) if self.home(partition) is self.table.me}


cdef inline Peer _first_writable(tuple holders):
    """Return the first reachable replica that can write, if possible one that is not slow; or None."""
    cdef Peer peer, slow = None
    for peer in holders:
        if peer.reachable() and not peer.full:
            if not peer.slow:
                return peer
            if slow is None:
                slow = peer
    return slow
