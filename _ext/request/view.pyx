"""Which nodes serve each partition, and which are its fallbacks, as one node sees it.

The node writes the rows of a `View` when members or seats change, and the request path reads them. In a cluster
with regions it keeps a second, *local* view, which has only the nodes and the seats of its own region. With a primary
region, a third view has only the *voting* seats. Every majority is counted in that view.

May not: send anything, or decide which nodes should serve a partition.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport uint8_t
from libc.string cimport memcpy, memset

from dynafast._ext.codec cimport load_be
from dynafast._ext.request.counting cimport SEATS_MAX

cdef enum:
    LINK_BACKLOG_MAX = 64 * 1024 * 1024   # a peer counts as unreachable while more bytes for it are unsent
    NODE_ID_SIZE = 8
    # A response that a stall has held up counts as this late at most. That makes its sender the second choice.
    STALLED_NS = 30_000_000

cdef double LATENCY_SHARE = 0.1     # of the newest answer in a peer's smoothed latency


cdef class Peer:
    """A member of the cluster, as the request path sees it. ``link`` is set while the member can take requests."""

    def __init__(self, *, bytes id not None, str name not None, int host, bint me=False):
        if len(id) != NODE_ID_SIZE:
            raise ValueError(f"a node id has {NODE_ID_SIZE} bytes, got {len(id)}")
        self.id = id
        self.number = load_be(<const uint8_t *>PyBytes_AS_STRING(id), NODE_ID_SIZE)
        self.name = name
        self.host = host
        self.me = me

    cdef bint reachable(self) noexcept:
        return self.me or (
            self.link is not None and not self.suspected and not self.link.lost
            and self.link.queued_bytes() < LINK_BACKLOG_MAX
        )

    cdef int answered(self, int64_t took_ns) noexcept:
        """Update the smoothed latency with an answer that took *took_ns*. A stall is no distance."""
        if self.heard_ns - took_ns < self.silent_ns:
            took_ns = min(took_ns, max(<int64_t>STALLED_NS, <int64_t>self.latency_ns))
        if self.latency_ns == 0:
            self.latency_ns = <double>took_ns
        else:
            self.latency_ns += LATENCY_SHARE * (<double>took_ns - self.latency_ns)
        return 0

    @property
    def usable(self):
        """Whether requests can be sent to this peer: it is linked, not suspected, and takes what it is sent."""
        return self.reachable()


cdef class View:
    """Which nodes serve each partition. `set_row` replaces tuples and never changes them: a request can keep its own.

    Equal rows are one tuple. A small cluster has few, so a request finds its row in the CPU's cache.

    Args:
        partitions: number of partitions, a power of two.
        quorums: says which seats of each partition the view is about, and decides what is a quorum of them.

    Attributes:
        peers: all members.
        holders: per partition the peers that serve a seat of it, in preference order.
        extras: per partition the targets that serve no seat of it. They get every write, but do not count for quorums.
        orders: per partition one peer for each host, in preference order. Fallbacks are chosen from these.
        own: per partition the seats of this node, as bits.
        scope, replicas: the seats of this view as bits, and their number.
        most: the most distinct hosts that a quorum can need, 1..*replicas*.
    """

    def __cinit__(self, *, Py_ssize_t partitions, Quorums quorums not None):
        if partitions <= 0 or partitions & (partitions - 1):
            raise ValueError(f"the number of partitions must be a power of two, got {partitions}")
        self.quorums = quorums
        self.peers = ()
        self.holders = [()] * partitions
        self.extras = [()] * partitions
        self.orders = [()] * partitions
        self.rows = {}
        self.masks = <SeatMask *>PyMem_Calloc((SEATS_MAX + 1) * partitions, sizeof(SeatMask))
        if self.masks == NULL:
            raise MemoryError
        self.own_masks = self.masks + SEATS_MAX * partitions
        self.own = [0] * partitions
        self.scope = quorums.scope
        self.shift = 64 - (<object>partitions).bit_length() + 1
        self.replicas = quorums.replicas
        self.most = 1

    def __dealloc__(self):
        PyMem_Free(self.masks)

    def set_peers(self, peers, int most):
        """Set `peers` and `most`."""
        self.peers = _peers(peers)
        self.most = most
        self.rows.clear()                   # or it would keep every former member

    def set_row(self, Py_ssize_t partition, holders, extras, order):
        """Replace the rows of one partition.

        Args:
            holders: ``(peer, seats as bits)``, in preference order, at most one for each seat.
            extras: targets without a seat.
            order: one peer for each host, in preference order.
        """
        cdef Py_ssize_t place, first = SEATS_MAX * partition
        cdef SeatMask[SEATS_MAX] masks
        cdef SeatMask mine = 0
        if not 0 <= partition < len(self.holders):
            raise IndexError(f"partition {partition} of {len(self.holders)}")
        if len(holders) > SEATS_MAX:
            raise ValueError(f"partition {partition} has more than {SEATS_MAX} holders")
        memset(masks, 0, sizeof(masks))
        for place, (peer, seats) in enumerate(holders):
            masks[place] = seats
            if (<Peer?>peer).me:
                mine = seats
        memcpy(self.masks + first, masks, sizeof(masks))
        self.own[partition] = self.own_masks[partition] = mine
        self.holders[partition] = _shared(self, [peer for peer, _ in holders])
        self.extras[partition] = _shared(self, extras)
        self.orders[partition] = _shared(self, order)

    def seats(self, Py_ssize_t partition):
        """Return ``(peer, seats as bits)`` for each peer that serves *partition*, in preference order."""
        if not 0 <= partition < len(self.holders):
            raise IndexError(f"partition {partition} of {len(self.holders)}")
        cdef tuple row = self.holders[partition]
        return [(row[place], self.masks[SEATS_MAX * partition + place]) for place in range(len(row))]

    cdef Py_ssize_t locate(self, uint64_t position) noexcept:
        return 0 if self.shift == 64 else <Py_ssize_t>(position >> self.shift)

    cdef SeatMask mine(self, Py_ssize_t partition) noexcept:
        return self.own_masks[partition]

    cdef bint is_moving(self, Py_ssize_t partition) noexcept:
        """Whether nobody serves one of the seats, as when its owner has given it up and its taker is not ready."""
        cdef SeatMask served = 0
        cdef Py_ssize_t place
        for place in range(SEATS_MAX):
            served |= self.masks[SEATS_MAX * partition + place]
        return self.scope & ~served != 0

    cdef dict explain(self, Py_ssize_t partition, dict details):
        """Return the details of an ``unavailable``. If a seat is in transit, they tell the client to keep trying."""
        return {**details, "moving": True} if self.is_moving(partition) else details

    cdef const SeatMask *row(self, Py_ssize_t partition) noexcept:
        return self.masks + SEATS_MAX * partition


def count_hosts(peers):
    """Return on how many distinct hosts some peers run."""
    return len({(<Peer?>peer).host for peer in peers})


cdef tuple _shared(View view, peers):
    cdef tuple row = _peers(peers)
    return view.rows.setdefault(row, row)


cdef tuple _peers(peers):
    """Return peers as a tuple, or raise TypeError. The request path casts them without a check."""
    cdef tuple result = tuple(peers)
    for peer in result:
        if not isinstance(peer, Peer):
            raise TypeError(f"expected a Peer, got {type(peer).__name__}")
    return result
