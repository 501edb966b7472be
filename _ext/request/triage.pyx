"""Sorts the garbage that the sweep finds into pages, for the agreements that this node leads.

The pages are only in memory, and may be dropped at any time. The expiry index of every replica keeps a record until it
is gone, and offers it again.
"""

from collections import deque

from dynafast.errors import CorruptRecordError
from dynafast.protocol.limits import KEY_MAX, TIMEOUT_MAX_MS

from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.clock cimport Clock, ms_to_time
from dynafast._ext.codec cimport Buffer, put_raw, store_be
from dynafast._ext.data.atomic cimport is_atomic, is_decided, is_fenced_tombstone, register_of
from dynafast._ext.data.reaping cimport has_atomic_value, has_expired_values, newest_time
from dynafast._ext.data.record cimport RETRY_MS, Record, expired_at, gc_due
from dynafast._ext.data.records cimport POSITION_SIZE, Records
from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.request.view cimport Peer

cdef enum:
    PAGE_KEYS_MAX = 256             # a node serves no request while it works on a page
    PAGE_BYTES = 256 * 1024         # of keys and values, at which a page is complete
    KEY_OVERHEAD = 200              # bytes of memory that a queued key takes besides itself
    PAGE_OVERHEAD = 1024
    BALLOTS_MS = 1000               # how far above an epoch of the far future the ballots under it can be
    GRACE_MIN_MS = 2000
    VALUE_GRACE_MIN_MS = 6000
    SMALL_VALUE = 1024              # bytes below which an expired value may wait until its record is old enough for GC

assert RETRY_MS == TIMEOUT_MAX_MS, "GC, sessions and the gateway rely on no write taking effect later than this."

cdef Py_ssize_t _OBJECT_KEY_MAX = POSITION_SIZE + KEY_MAX

PAGE_KEYS = PAGE_KEYS_MAX

__all__ = ["PAGE_KEYS", "GarbagePage", "PageQueue", "Triage", "is_page_of_keys"]


def is_page_of_keys(keys):
    """Whether a peer has sent a list of ascending object keys that fits into a page."""
    cdef bytes before = b""
    if type(keys) is not list or len(keys) > PAGE_KEYS_MAX:
        return False
    for key in <list>keys:
        if type(key) is not bytes or not POSITION_SIZE < len(<bytes>key) <= _OBJECT_KEY_MAX or <bytes>key <= before:
            return False
        before = key
    return True


@cython.final
cdef class GarbagePage:
    """Records that take the steps of an agreement together.

    Attributes:
        peers: the replicas that they all have, this node included; empty if their queue mixes routes.
        digests: object key -> the digest of its record.
        partitions: those of the keys -> their route.
        newest: the newest timestamp in any of the records.
        expiry: if GC is to take atomic values with these records, the latest expiry among them; else 0.
        begun_ns, found_ns: when the first record was added, and the last.
    """

    cdef readonly tuple peers
    cdef readonly dict digests, partitions
    cdef readonly uint64_t newest, expiry
    cdef readonly int64_t begun_ns, found_ns
    cdef Py_ssize_t stored_bytes, memory_bytes

    def shares(self, list keys not None, Records records not None):
        """Return replica -> those of some *keys* that it has, in their order."""
        cdef dict shares = {}
        for key in keys:
            for peer in <tuple>self.partitions[records.partition_of(key)]:
                if peer not in shares:
                    shares[peer] = []
                (<list>shares[peer]).append(key)
        return shares

    def pack(self, list keys not None):
        """Return the digests of some of the keys, in 8 bytes each."""
        cdef Buffer out = Buffer()
        cdef uint8_t[8] digest
        for key in keys:
            store_be(digest, self.digests[key], 8)
            put_raw(out, <const char *>digest, 8)
        return out.take()


@cython.final
cdef class PageQueue:
    """The pages of one task. They take about *capacity* bytes of memory at most, and count until `release`.

    A *route* is the tuple of a partition's replicas. Each has pages of its own, unless the queue *mixes* them.

    Attributes:
        routes: that of each partition; None: the queue takes none of its records.
        ready: the pages that are complete, oldest first.
        filling: (`GarbagePage.peers`, whether it has an expiry) -> the page that takes the next such record.
        size: the bytes of memory in use.
        value_pages: how many of the pages have an expiry.
        page_keys: how many keys make a page complete, up to `PAGE_KEYS`.
    """

    cdef readonly list routes
    cdef readonly object ready
    cdef readonly dict filling
    cdef readonly Py_ssize_t size, value_pages
    cdef public Py_ssize_t page_keys
    cdef Py_ssize_t capacity
    cdef bint mixes
    cdef dict queued                # object key -> the latest page that has it

    def __init__(self, Py_ssize_t partitions, Py_ssize_t capacity, *, bint mixes):
        self.routes, self.capacity, self.mixes = [None] * partitions, capacity, mixes
        self.ready, self.filling, self.queued = deque(), {}, {}
        self.page_keys = PAGE_KEYS_MAX

    def __len__(self):
        return len(self.queued)

    @property
    def is_crowded(self):
        """Whether the queue will soon have to turn records away."""
        return 2 * self.size >= self.capacity

    cdef bint add(self, Py_ssize_t partition, bytes key, Record record, uint64_t expiry, int64_t now_ns) except -1:
        """Return whether the record is in the queue now. *expiry*: see `GarbagePage`."""
        cdef tuple route = self.routes[partition], peers = () if self.mixes else route
        cdef tuple kind = (peers, expiry != 0)
        cdef Py_ssize_t size = KEY_OVERHEAD + len(key)
        cdef GarbagePage page
        if route is None or self.size >= self.capacity:
            return False
        digest, page = record.hash(), self.queued.get(key)
        if page is not None and page.digests[key] == digest:
            return True
        if (page := self.filling.get(kind)) is None:
            page = self.filling[kind] = GarbagePage()
            page.peers, page.digests, page.partitions, page.begun_ns = peers, {}, {}, now_ns
            size += PAGE_OVERHEAD
            self.value_pages += expiry != 0
        self.queued[key], page.digests[key] = page, digest
        page.partitions.setdefault(partition, route)
        page.newest, page.found_ns = max(page.newest, newest_time(record), record.top_stamp()), now_ns
        page.expiry = max(page.expiry, expiry)
        page.stored_bytes += len(key) + record.value_bytes()
        page.memory_bytes += size
        self.size += size
        if len(page.digests) >= self.page_keys or page.stored_bytes >= PAGE_BYTES:
            self.ready.append(self.filling.pop(kind))
        return True

    def seal(self):
        """Make the incomplete pages `ready` too. Return whether there were any."""
        if not self.filling:
            return False
        self.ready.extend(self.filling.values())
        self.filling = {}
        return True

    def is_current(self, GarbagePage page not None):
        """Whether the keys of a page still have the same replicas."""
        return all(self.routes[partition] == route for partition, route in page.partitions.items())

    def release(self, GarbagePage page not None):
        """Forget a page that was taken from `ready`."""
        for key in page.digests:
            if self.queued.get(key) is page:
                del self.queued[key]
        self.size -= page.memory_bytes
        self.value_pages -= page.expiry != 0


cdef bint _is_plain(Record record) except -1:
    """Whether nothing in the record of an expired atomic value calls for a tombstone.

    A promise above the state does, since an agreement is half done. So does a fencing token, which must outlast its
    value.
    """
    try:
        return is_decided(record) and register_of(record).fence == 0
    except CorruptRecordError:
        return False


@cython.final
cdef class Triage:
    """Decides what becomes of a record that only an agreement can delete.

    Args:
        table: the request path of the node.
        expired: takes the expired atomic values that an agreement is to turn into tombstones.
        garbage: takes the records that GC is to delete. It has routes where this node leads GC.
        takes_values: ``takes_values()`` tells whether GC can take expired values as they are.
        trim: ``trim(object key, digest)`` takes the records whose context is too long.
        unverified: the ids of the peers whose clock is not verified. Its owner keeps it up to date.

    Attributes:
        rest_ms: how old a record must be before it is collected.
        deferred_until: the timestamp until which some expired value is left to GC; 0: none has been.
        is_erasing: whether a compaction waits for the sweep, so that no ordinary value is left to GC.
    """

    cdef RequestTable table
    cdef PageQueue expired, garbage
    cdef object takes_values, trim
    cdef set unverified
    cdef int64_t asked_ns           # when `takes_values` was last called
    cdef bint took_values           # what it returned then
    cdef public uint64_t rest_ms, deferred_until
    cdef public bint is_erasing

    def __init__(
        self, RequestTable table not None, *, PageQueue expired not None, PageQueue garbage not None, takes_values,
        trim, set unverified not None,
    ):
        self.table, self.expired, self.garbage = table, expired, garbage
        self.takes_values, self.trim, self.unverified = takes_values, trim, unverified
        self.asked_ns = -1

    cpdef uint64_t value_grace(self) noexcept:
        """Return how long GC may take for an expired value, as a difference of timestamps."""
        return ms_to_time(max(<uint64_t>VALUE_GRACE_MIN_MS, self.rest_ms // 2))

    def offer(self, bytes key not None, Record record not None, uint64_t filed):
        """Take a record whose item in the index had the timestamp *filed*; see `GarbageCollector.sweep`.

        Every replica looks once more after a grace period, by when the record is usually gone. Only otherwise does it
        become a candidate, which costs a write for each key.
        """
        cdef Py_ssize_t partition = self.table.replica.partition_of(key)
        cdef uint64_t now = self.table.replica.gc.over, due = gc_due(record)
        cdef uint64_t grace = ms_to_time(max(<uint64_t>GRACE_MIN_MS, self.rest_ms // 3))
        if has_expired_values(key, record, now):
            return self.leave_to_gc(partition, key, record, filed, 0) if self.may_wait(key, record) else 0
        if has_atomic_value(key, record):
            if _is_plain(record) and (again := self.leave_to_gc(partition, key, record, filed, record.expiry())):
                return again
            if self.leads_expiry(partition) or (filed >= due + grace and self.takes_over(partition, record)):
                self.expired.add(partition, key, record, 0, self.table.now_ns)
        elif is_fenced_tombstone(key, record):
            return UINT64_MAX
        else:
            due = max(due, min(expired_at(record), now), self.ripe_at(key, record))
            if due > now + ms_to_time(2 * RETRY_MS):
                return 0                    # a wrong clock's time may ripen sooner
            if due > now:                   # only the leader has anything to do then
                return due + grace if self.garbage.routes[partition] is None else due
            if record.expiry() <= now:
                self.garbage.add(partition, key, record, 0, self.table.now_ns)
            elif self.garbage.routes[partition] is not None:
                self.trim(key, record.hash())
        return now + grace if filed < due + grace else 0

    cdef bint may_wait(self, bytes key, Record record) noexcept:
        """Whether the expired values of an ordinary key may stay until GC comes, which saves the write of a marker.

        GC takes no record that is younger than a minute. That is too long for large values with a short TTL.
        """
        if self.is_erasing:
            return False
        return record.value_bytes() < SMALL_VALUE or self.ripe_at(key, record) <= self.table.replica.gc.over

    cdef uint64_t leave_to_gc(
        self, Py_ssize_t partition, bytes key, Record record, uint64_t filed, uint64_t expiry
    ) except? 0:
        """Let GC take an expired value, and return when to look at it again. *expiry*: see `GarbagePage`.

        GC gets one chance. The result is 0 if it cannot take the value, or has not done so within the grace period.
        An atomic value then needs an agreement of its seats, and an ordinary one becomes a marker.
        """
        cdef uint64_t now = self.table.replica.gc.over, grace = self.value_grace()
        cdef uint64_t due = max(record.expiry(), self.ripe_at(key, record))
        cdef bint leads = self.garbage.routes[partition] is not None
        if due > now + ms_to_time(self.rest_ms) or filed >= due + grace:
            return 0
        if not self.gc_takes_values():
            return 0
        if not leads and self.leads_expiry(partition):      # its seat is about to move, so nobody leads GC here
            return 0
        if leads and due <= now and not self.garbage.add(partition, key, record, expiry, self.table.now_ns):
            return 0
        self.deferred_until = max(self.deferred_until, max(due, now) + grace)
        return due if leads and due > now else max(due, now) + grace

    cdef bint gc_takes_values(self) except -1:
        """Call `takes_values` once in each turn, since it looks at every member."""
        if self.asked_ns != self.table.now_ns:
            self.took_values = self.takes_values()
            self.asked_ns = self.table.now_ns
        return self.took_values

    cdef bint leads_expiry(self, Py_ssize_t partition) except -1:
        """Whether this node is the first voter that is up and has a verified clock."""
        cdef Peer peer
        for peer in <tuple>self.table.voters.holders[partition]:
            if peer.me or (peer.reachable() and peer.id not in self.unverified):
                return peer.me
        return False

    cdef bint takes_over(self, Py_ssize_t partition, Record record) except -1:
        """Whether the usual leader may never come to an overdue value, because its own copy may have none.

        It may have left an agreement half done, or a full disk may keep repair from making the replicas equal.
        """
        return not is_decided(record) or any([(<Peer>peer).full for peer in self.table.voters.holders[partition]])

    cdef uint64_t ripe_at(self, bytes key, Record record) noexcept:
        """Return the timestamp from which on *record* may be collected.

        The epoch rises to the newest time in it, and puts that were first sent before that are refused as late. So no
        client may wait for one any more, and a time from the far future must wait until it has come. A record
        that goes as a whole takes its ranks along, so they count as times too.

        If the epoch itself is from the far future, only their age makes puts late, and the ballots of all atomic keys
        lie just above the epoch.
        """
        cdef Clock clock = self.table.clock
        cdef uint64_t epoch = self.table.replica.epoch, newest = newest_time(record), rest = ms_to_time(self.rest_ms)
        if clock.is_future(epoch):
            if is_atomic(key) and clock.is_future(newest) and newest <= epoch + ms_to_time(BALLOTS_MS):
                return 0
            rest = max(rest, ms_to_time(RETRY_MS))
        if record.top_stamp() > newest and record.expiry() <= self.table.replica.gc.over:
            newest = record.top_stamp()
        elif rest == 0 and not clock.is_future(newest):
            return 0
        return min(newest, UINT64_MAX - rest) + rest
