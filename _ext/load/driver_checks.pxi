# Part of driver.pyx. Whether a response has what the load has written.

cdef enum:
    WATCHED = 65536  # so many counters, the first ones, are checked for going back


@cython.final
@cython.internal
cdef class Checks:
    cdef Keys keys
    cdef uint64_t sums[WATCHED]  # the highest that each counter has shown

    def __cinit__(self, Keys keys):
        self.keys = keys

    cdef inline uint64_t last_sum(self, uint64_t key) noexcept:
        return self.sums[key] if key < WATCHED else 0

    cdef inline bint is_right(self, const Slot *slot, Response *response) noexcept:
        if slot.kind == RANGE:
            return response.kind == ROWS and self.is_right_page(slot, response)
        if self.keys.counters and slot.kind != DELETE:
            return self.is_right_sum(slot, response)
        if is_reading(slot):
            return response.kind == FOUND and self.keys.right(slot.key, response.value, response.size)
        return True

    cdef bint is_right_sum(self, const Slot *slot, const Response *response) noexcept:
        """A read must show at least the sum that was known when it began, and an increment more than that."""
        cdef int64_t found = <int64_t>response.number, least = <int64_t>slot.last_sum + 1
        if is_reading(slot):
            found = take_decimal(response.value, response.value + response.size) if response.kind == FOUND else -1
            least = <int64_t>slot.last_sum
        if found < least:
            return False
        if slot.key < WATCHED:
            self.sums[slot.key] = max(self.sums[slot.key], <uint64_t>found)
        return True

    cdef bint is_right_page(self, const Slot *slot, Response *page) noexcept:
        """The items of the fill must come without a gap. Inserted ones may follow."""
        cdef uint64_t end = min((slot.key // self.keys.items + 1) * self.keys.items, self.keys.records)
        cdef uint64_t i
        cdef int64_t record
        cdef Response row
        for i in range(page.number):
            record = take_row(page, &row)
            if record < 0 or (slot.key + i < end and <uint64_t>record != slot.key + i):
                return False
            if not self.keys.right(record, row.value, row.size):
                return False
        return page.number == slot.limit or slot.key + page.number >= end or has_cursor(page)
