"""Reads the due items of the expiry index in the order of their keys.

The index is written in small sorted *runs*, so the keys of one page are spread over much of the ring. Read page by
page, a mass expiry would load each block of the store many times, and keep every partition's replicas different for as
long as it lasts. So the pages of one time are merged. They are stored in the order of their first keys, and a page is
*open* from when the merge reaches it until its last item is done. Then it is deleted.

The order only saves work. It is not exact if the open pages exceed their memory, or were stored without a position.
A restart reads the open pages from their beginning again, and a repeated item does no harm.

May not: write.
"""

from heapq import heappop, heappush, heapreplace

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import SCAN_SIZE, Family

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t

from dynafast._ext.checksum cimport SEAL_BYTES
from dynafast._ext.data.journal cimport Item, read_item

cdef enum:
    OPEN_BYTES_MAX = 8 << 20        # enough to merge the runs of more than a million short keys
    PAGE_OVERHEAD = 400             # bytes of memory that an open page takes besides its items
    SCAN_PAGES = 16                 # that one scan opens
    EARLY_ITEMS = 4                 # so many items that are only filed again cost as much as one that is due
    TIME_SIZE = 8

cdef object _META = Family.META

__all__ = ["DueItems"]


cdef bint _may_continue(list found) except -1:
    """Whether a scan has ended at one of its limits."""
    size = sum([SEAL_BYTES + len(data) if isinstance(data, bytes) else SCAN_SIZE for _, data in found])
    return len(found) == SCAN_PAGES or size >= SCAN_SIZE


@cython.final
cdef class _OpenPage:
    """A page, with the item at which the merge has arrived. *prefix* is that of its key, up to the end of the time."""

    cdef bytes key, prefix, data, object_key
    cdef uint64_t time
    cdef Py_ssize_t offset          # of the following item

    cdef tuple advance(self):
        """Go to the next item. Return the page's entry for the heap, or None at its end."""
        cdef const uint8_t *start = <const uint8_t *>PyBytes_AS_STRING(self.data)
        cdef Item item
        if self.offset >= PyBytes_GET_SIZE(self.data):
            return None
        self.offset = read_item(start + self.offset, &item) - start
        self.object_key, self.time = PyBytes_FromStringAndSize(<const char *>item.key, item.subject), item.value
        return self.prefix + self.object_key, self.key, self


@cython.final
cdef class DueItems:
    """The merge of the pages whose keys are *prefix*, a time and a position, and lie below *end*.

    A step is `take`, a write of its outcome, and `confirm`. Until then, `take` returns the same items again.

    Attributes:
        finished: the keys of the pages to delete once all items that were taken are done.
    """

    def __init__(self, store, bytes prefix not None, bytes end not None):
        self.disk, self.prefix, self.end, self.floor = store, prefix, end, prefix
        self.pages, self.heap, self.finished = {}, [], []

    def note_pages(self, bytes lowest not None):
        """Note that pages were added, from the key *lowest* on."""
        lowest = max(lowest, self.prefix)   # what lies below is no page, and must not be read as one
        self.floor = lowest if self.floor is None else min(self.floor, lowest)

    @property
    def lowest(self):
        """A key that no page lies below; None if there is no page."""
        return min(self.pages if self.floor is None else [*self.pages, self.floor], default=None)

    def has_page(self, uint64_t time):
        """Whether a page is left whose time is at most the timestamp *time*."""
        cdef bytes end = self.above(time)
        if self.floor is not None and self.floor < end:
            self.floor = next((key for key, _ in self.scan(1)), None)
        return (lowest := self.lowest) is not None and lowest < end

    def take(self, uint64_t now, int limit):
        """Return about *limit* ``(object key, time)``, each key once. Return None if no page is due at *now*.

        The list can be empty while pages are being opened. Raises StoreError.
        """
        cdef bytes end
        cdef bint has_opened
        if self.items is not None:
            return self.items
        end = self.above(now)
        has_opened = self.must_open(end) and self.open_pages(end)
        if has_opened or self.heap:
            self.items = self.merge(now, end, EARLY_ITEMS * <Py_ssize_t>limit)
        return self.items

    def confirm(self, list left not None):
        """Note that the items are done, except those that are *left*. If none is, the `finished` pages are deleted."""
        self.items = left or None
        while self.finished and not left:
            self.size -= PAGE_OVERHEAD + len((<_OpenPage>self.pages.pop(self.finished.pop())).data)

    cdef bytes above(self, uint64_t time):
        """Return a key above those of the pages up to *time*, and below all others."""
        return self.prefix + (<object>time).to_bytes(TIME_SIZE, "big") + b"\xff" * 32

    cdef list scan(self, int limit):
        try:
            return self.disk.scan(_META, self.floor, self.end, limit=limit)
        except CorruptRecordError:          # the store reports the file
            return []

    cdef bint must_open(self, bytes end) except -1:
        """Whether a page below *end* that is not open may have the next item."""
        if self.floor is None or self.floor >= end:
            return False
        return not self.heap or (self.size < OPEN_BYTES_MAX and self.floor <= <bytes>self.heap[0][0])

    cdef bint open_pages(self, bytes end) except -1:
        """Open the next few pages below *end*, and return whether there were any."""
        cdef list found = self.scan(SCAN_PAGES)
        cdef _OpenPage page
        self.floor = found[len(found) - 1][0] + b"\0" if _may_continue(found) else None
        for key, data in found:
            if key >= end:
                self.floor = key
                break
            if key in self.pages:           # `note_pages` has moved the floor back
                continue
            page = self.pages[key] = _OpenPage()
            page.key, page.prefix = key, key[:len(self.prefix) + TIME_SIZE]
            page.data = b"" if isinstance(data, CorruptRecordError) else data   # the scrub indexes its records again
            self.size += PAGE_OVERHEAD + len(page.data)
            if (entry := page.advance()) is None:
                self.finished.append(key)
            else:
                heappush(self.heap, entry)
        return len(found) > 0 and found[0][0] < end

    cdef list merge(self, uint64_t now, bytes end, Py_ssize_t budget):
        """Take items from the open pages, until the *budget* is spent or another page must be opened."""
        cdef dict items = {}        # object key -> its earliest time. A step would otherwise delete a record twice
        cdef _OpenPage page
        while self.heap and budget > 0 and not self.must_open(end):
            page = self.heap[0][2]
            budget -= EARLY_ITEMS if page.time <= now else 1
            if page.time < <uint64_t>items.setdefault(page.object_key, page.time):
                items[page.object_key] = page.time
            if (entry := page.advance()) is None:
                heappop(self.heap)
                self.finished.append(page.key)
            else:
                heapreplace(self.heap, entry)
        return list(items.items())
