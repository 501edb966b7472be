"""Finds the records that have expired or may be collected, without reading any others.

An *item* is a timestamp and an object key: "look at this record then". Every record that is not permanent has one.
Items are only ever a reason to look, so a stale or repeated one does no harm, and no write has to remove any.

A write logs its item in the `Journal`. From there, `ExpiryIndex.store` sorts many at once into *pages*, which are
entries of `Family.META`. Near times share a page per 4 s. Far ones share wider spans, and move to narrower ones as
their time comes closer, so that random TTLs still fill pages. *Candidates* are the records whose deletion is overdue;
their pages have no time, and are read in turn. A key is a candidate only once, however often it is deleted::

    "index/t" time (8) position (8) journal entry (8) page (4)      items, encoded as in the journal
    "index/c" journal entry (8)                                     the same, with a `label` in the place of each time
    "index/k" hash of an object key (8)                             the key of the page on which it is a candidate

The position is that of the page's first key, so that `DueItems` can merge the pages of one time. Stored pages of
earlier releases lack it, so no more of a page's key is read than its time.
"""

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family, walk

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t
from libc.string cimport memcmp

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport Buffer, put_raw
from dynafast._ext.data.atomic cimport is_atomic
from dynafast._ext.data.due cimport DueItems
from dynafast._ext.data.journal cimport DUE, Item, put_item, read_item
from dynafast._ext.data.reaping cimport has_atomic_value, newest_time
from dynafast._ext.data.record cimport Record, expired_at
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    PAGE_ITEMS = 128
    NARROWEST_MS = 4096             # the shortest span of time that a page has; a power of two
    UNINDEXED_MAX = 32 * 1024       # bytes of items that wait in memory and in the journal
    SPANS = 8                       # an item's page spans at most this fraction of the time until it is due
    GATHER_MS = 200                 # how long items that are due at once are gathered
    COUNTED_PAGES = 256             # in one step of `count`
    LABEL_MS = 1024                 # the precision of a candidate's age; a power of two

cdef enum:                          # the kinds of candidates
    TOMBSTONE = 0
    EXPIRED = 1
    LONG_CONTEXT = 2
    KINDS = 4

cdef object _META = Family.META
cdef bytes _CANDIDATES = b"index/c"
cdef bytes _CANDIDATES_END = b"index/d"
cdef bytes _POINTERS = b"index/k"
cdef bytes _TIMED = b"index/t"
cdef bytes _END = b"index/u"


cdef inline bytes _number(uint64_t number):
    return (<object>number).to_bytes(8, "big")


cdef inline bytes _pointer(bytes object_key):
    return _POINTERS + _number(hash_bytes(object_key, 0))


cdef inline uint64_t _end_of_span(uint64_t time) noexcept:
    """Return the last timestamp of the narrowest span that has *time*."""
    return time | (ms_to_time(NARROWEST_MS) - 1)


cdef uint64_t _page_time(uint64_t due, uint64_t now) noexcept:
    """Return when to read the page of an item."""
    cdef uint64_t narrowest = ms_to_time(NARROWEST_MS), span = narrowest
    if due <= now:
        return now                  # not earlier: a scan from there would have to skip the pages deleted since
    while 2 * span <= (due - now) // SPANS:
        span *= 2
    return _end_of_span(due) if span == narrowest else due - due % span


cdef list _decode(const uint8_t *at, Py_ssize_t size):
    """Return ``(object key, time)`` for each item."""
    cdef const uint8_t *end = at + size
    cdef list items = []
    cdef Item item
    while at < end:
        at = read_item(at, &item)
        items.append((PyBytes_FromStringAndSize(<const char *>item.key, item.subject), item.value))
    return items


cdef bint _lists(bytes page, bytes object_key) noexcept:
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(page)
    cdef const uint8_t *end = at + PyBytes_GET_SIZE(page)
    cdef Item item
    while at < end:
        at = read_item(at, &item)
        if item.subject == len(object_key) and memcmp(item.key, PyBytes_AS_STRING(object_key), item.subject) == 0:
            return True
    return False


@cython.final
cdef class ExpiryIndex:
    """The expiry index of one node."""

    def __init__(self, Journal journal not None):
        self.journal = journal
        self.disk = journal.disk
        self.due = DueItems(self.disk, _TIMED, _END)

    cdef object clearance(self):
        """Return a batch that deletes the whole index."""
        batch = Batch()
        if self.disk.boot > 1:
            batch.delete_range(_META, _CANDIDATES, _END)
        return batch

    def store(self, uint64_t now, *, bint everything=False, is_needless=None):
        """Move the journal's items into pages, if there are many or one is due at the timestamp *now*.

        An item that is due is left out if ``is_needless(object key, time)`` is true.
        """
        cdef Journal journal = self.journal
        cdef Py_ssize_t size = journal.unindexed.size, first
        cdef uint64_t indexed = journal.last
        cdef dict page = None, pages = {}
        cdef bytes lowest = _END
        cdef uint64_t due, page_time = 0
        cdef bint urgent = journal.earliest <= now and now - self.stored_at >= ms_to_time(GATHER_MS)
        if size == 0 or not (everything or urgent or size >= UNINDEXED_MAX):
            return
        for key, due in _decode(journal.unindexed.data, size):
            if due <= now and is_needless is not None and is_needless(key, due):
                continue
            if page is None or _page_time(due, now) != page_time:
                page_time = _page_time(due, now)
                page = pages.setdefault(page_time, {})
            if due < <uint64_t>page.setdefault(key, due):
                page[key] = due
        batch = Batch(frees_space=True)     # the sweep finds expired records only through pages
        for time, page in pages.items():
            items = [(key, page[key]) for key in sorted(page)]
            for first in range(0, len(items), PAGE_ITEMS):
                key = _TIMED + _number(time) + items[first][0][:8] + _number(indexed + 1) + _number(first)[4:]
                self.put_page(batch, key, items[first:first + PAGE_ITEMS])
                lowest = min(lowest, key)
        journal.put_header(batch, journal.first, indexed)
        earliest, journal.earliest = journal.earliest, UINT64_MAX
        try:
            journal.write(batch, journal.pending.size)      # which may add the items of staged writes
        except BaseException:
            journal.earliest = earliest
            raise
        journal.unindexed.drop(size)
        journal.indexed, self.stored_at = indexed, now
        if pages:
            self.due.note_pages(lowest)

    def is_pending(self, uint64_t time):
        """Whether the sweep may have yet to look at a record that has expired by the timestamp *time*."""
        time = _end_of_span(time)
        return self.journal.earliest <= time or self.due.has_page(time)

    cdef tuple next_candidates(self, bytes after):
        """Return key and items of the first page of candidates above the key *after*, or None."""
        try:
            found = self.disk.scan(_META, max(_CANDIDATES, after + b"\0"), _CANDIDATES_END, limit=1)
        except CorruptRecordError:          # the store reports the file
            return None
        for key, value in found:
            if isinstance(value, CorruptRecordError):
                return key, []              # the scrub indexes its records again
            return key, _decode(<const uint8_t *>PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
        return None

    cdef int put_page(self, object batch, bytes key, list items) except -1:
        """Add to *batch* a page with *items*, or its deletion if there are none."""
        cdef Buffer out = Buffer()
        cdef bytes object_key
        for object_key, time in items:
            put_item(out, DUE, <uint32_t>PyBytes_GET_SIZE(object_key), time)
            put_raw(out, PyBytes_AS_STRING(object_key), PyBytes_GET_SIZE(object_key))
        if items:
            batch.put(_META, key, out.take())
        else:
            batch.delete(_META, key)
        return 0

    cdef bint is_candidate(self, bytes object_key) except -1:
        """Whether a page of candidates has the key. Its pointer alone is not trusted: the page may have been lost."""
        cdef bytes page
        try:
            key = self.disk.read(_META, _pointer(object_key))
            page = None if key is None else self.disk.read(_META, key)
        except CorruptRecordError:
            return False
        return page is not None and _lists(page, object_key)

    cdef int put_candidates(self, object batch, list items) except -1:
        """Add to *batch* a new page of candidates."""
        key = _CANDIDATES + _number(self.journal.last + 1)
        for object_key, _ in items:
            batch.put(_META, _pointer(object_key), key)
        return self.put_page(batch, key, items)

    cdef int put_reviewed(self, object batch, bytes key, list items, list kept) except -1:
        """Add to *batch* that of the *items* on a page of candidates only *kept* are left."""
        for object_key in sorted(dict(items).keys() - dict(kept).keys()):
            batch.delete(_META, _pointer(object_key))
        return self.put_page(batch, key, kept)

    def label(self, bytes object_key not None, Record record not None, uint64_t now):
        """Return the timestamp since which a candidate is garbage, with its kind in the lowest bits.

        It is rounded down to about a second, so the labels of a page repeat and take next to no space on the disk.
        Stored pages of earlier releases have 0, which stands for a tombstone of unknown age.
        """
        cdef uint64_t expiry = record.expiry(), since = expiry or max(min(expired_at(record), now), newest_time(record))
        cdef bint has_value = has_atomic_value(object_key, record) if is_atomic(object_key) else expiry > 0
        if expiry > now:
            return LONG_CONTEXT
        return since - since % ms_to_time(LABEL_MS) + (EXPIRED if has_value else TOMBSTONE)

    def count_candidates(self, list object_keys not None):
        """Return how many of some keys have the pointer of a candidate."""
        try:
            return sum([self.disk.read(_META, _pointer(<bytes?>key)) is not None for key in object_keys])
        except CorruptRecordError:
            return 0

    def count(self, bytes start not None, uint64_t overdue):
        """Count some pages of candidates, or after these, of the items that were due by the timestamp *overdue*.

        Begin with b"" for *start*. Returns the next *start* or b"" at the end; the numbers of tombstones, expired
        values and timed items; and the timestamp of the oldest, or NEVER.
        """
        cdef uint64_t[KINDS] kinds = [0, 0, 0, 0]
        cdef uint64_t timed = 0, oldest = UINT64_MAX
        cdef const uint8_t *at
        cdef const uint8_t *end
        cdef bint is_timed
        cdef Item item
        cdef list pages = self._pages(max(start, _CANDIDATES), _CANDIDATES_END)
        if (is_timed := not pages) and (lowest := self.due.lowest) is not None:
            pages = self._pages(max(start, lowest), _TIMED + _number(overdue))
        for _, page in pages:
            if isinstance(page, CorruptRecordError):
                continue
            at = <const uint8_t *>PyBytes_AS_STRING(page)
            end = at + PyBytes_GET_SIZE(page)
            while at < end:
                at = read_item(at, &item)
                if not is_timed:
                    kinds[item.value % KINDS] += 1
                elif item.value <= overdue:
                    timed += 1
                if item.value >= KINDS:
                    oldest = min(oldest, item.value)
        start = pages[len(pages) - 1][0] + b"\0" if pages else b""
        return start, kinds[<int>TOMBSTONE], kinds[<int>EXPIRED], timed, oldest

    def _pages(self, bytes start, bytes end):
        try:
            return self.disk.scan(_META, start, end, limit=COUNTED_PAGES) if start < end else []
        except CorruptRecordError:          # the store reports the file
            return []

    def items(self):
        """Return object key -> the earliest time of its items, 0 for a candidate. Reads the whole index."""
        cdef list items = _decode(self.journal.unindexed.data, self.journal.unindexed.size)
        for start, end in ((_CANDIDATES, _CANDIDATES_END), (_TIMED, _END)):
            for page in walk(self.disk, _META, start, end, limit=PAGE_ITEMS):
                for _, value in page:
                    if not isinstance(value, CorruptRecordError):
                        found = _decode(<const uint8_t *>PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
                        items += found if start is _TIMED else [(key, 0) for key, _ in found]
        return dict(sorted(items, reverse=True))
