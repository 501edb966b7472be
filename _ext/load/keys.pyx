"""Chooses the keys that a load asks for, and makes their values.

Key number k is a prefix and twelve digits. Its value contains k and bytes that follow from k, so that an answer can be
checked. A random stamp in between makes each write differ from the one before.
"""

from array import array

from dynafast._ext.keys import item_key, items_prefix
from dynafast.protocol.limits import VALUE_MAX
from dynafast.protocol import ATOMIC_PREFIX

cimport cython
from libc.math cimport exp, expm1, fabs, log, log1p
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memcpy, memset

cdef enum:
    UNIFORM = 0
    ZIPFIAN = 1
    LATEST = 2
    SEQUENCE = 3
    YCSB = 4

cdef uint64_t RECORDS_MAX = 100_000_000_000  # leaves numbers for inserts
cdef uint64_t YCSB_RANKS = 10_000_000_000  # its ScrambledZipfianGenerator has so many, whatever the number of records

__all__ = ["DISTRIBUTIONS", "Keys"]

DISTRIBUTIONS = {"uniform": UNIFORM, "ycsb": YCSB, "zipfian": ZIPFIAN, "latest": LATEST, "sequence": SEQUENCE}

cdef enum:
    WINDOW = 65536  # most inserts from the oldest unanswered one to the newest; a power of two
    SPREAD = 1048576  # values begin at one of so many places of the filler: too many for a store to compress them
    CHECKED = 1024  # of a value with more bytes, usually only the first and the last ones are checked
    SCRAMBLE = 2654435761  # a prime: spreads the popular ranks over all keys, one to one


cdef inline uint64_t mix(uint64_t x) noexcept:
    """Scramble 64 bits (the finisher of splitmix64)."""
    x = (x ^ (x >> 30)) * <uint64_t>0xBF58476D1CE4E5B9
    x = (x ^ (x >> 27)) * <uint64_t>0x94D049BB133111EB
    return x ^ (x >> 31)


cdef inline double log_ratio(double x) noexcept:
    """Return log(1 + x) / x, also near 0."""
    return log1p(x) / x if fabs(x) > 1e-8 else 1 - x * (0.5 - x * (1 / 3.0 - 0.25 * x))


cdef inline double exp_ratio(double x) noexcept:
    """Return (exp(x) - 1) / x, also near 0."""
    return expm1(x) / x if fabs(x) > 1e-8 else 1 + x * 0.5 * (1 + x / 3.0 * (1 + 0.25 * x))


cdef inline void write_digits(uint8_t *out, uint64_t number) noexcept:
    cdef int at = DIGITS
    memset(out, c"0", DIGITS)
    while number and at:
        at -= 1
        out[at] += number % 10
        number //= 10


@cython.final
cdef class Keys:
    """The keys of one process.

    Args:
        distribution: "uniform", "zipfian" (each record has one rank), "ycsb" (ten billion ranks are hashed onto the
            records, so the long tail is spread evenly), "latest" (Zipfian by age, the newest record is the most
            popular) or "sequence" (each record of this process's share once).
        records: number of records that exist from the start.
        size_min, size_max: of values, in bytes; each key has its own size between them.
        theta: skew of the Zipf distribution: 0 is uniform, YCSB uses 0.99.
        seed: of the random numbers; every process needs its own.
        stride, offset: this process inserts, or loads, record number *offset* of every *stride* records.
        prefix: of all keys.
        items: if not 0, the records are items, and each key starts with so many. Inserts are spread over the keys.
        counters: whether the records are atomic counters.
    """

    def __cinit__(
        self, distribution, uint64_t records, *, uint64_t size_min=100, uint64_t size_max=100, double theta=0.99,
        seed=0, uint64_t stride=1, uint64_t offset=0, bytes prefix=b"key-", uint32_t items=0, bint counters=False,
    ):
        cdef uint64_t i, state = 0
        if not (0 < records <= RECORDS_MAX and 0 < size_min <= size_max <= VALUE_MAX):
            raise ValueError("records or sizes out of range")
        if not (offset < stride and 0 <= theta <= 100):
            raise ValueError("share or skew out of range")
        self.items, self.counters = items, counters
        self.lay_out(prefix)
        self.distribution = DISTRIBUTIONS[distribution]
        self.records, self.theta = records, theta
        self.size_min, self.size_max = size_min, size_max
        self.stride, self.offset = stride, offset
        self.state = mix(<uint64_t>seed + 1)
        self.answered = <uint8_t *>calloc(WINDOW, 1)
        self.filler = <uint8_t *>malloc(size_max + SPREAD + 8)
        if self.answered is NULL or self.filler is NULL:
            raise MemoryError
        for i in range((self.size_max + SPREAD) // 8 + 1):
            state += <uint64_t>0x9E3779B97F4A7C15
            (<uint64_t *>self.filler)[i] = mix(state)
        self.edge = 2 - self.inverse(self.integral(2.5) - exp(-self.theta * log(2)))
        self.integral_first = self.integral(1.5) - 1

    def __dealloc__(self):
        free(self.answered)
        free(self.filler)

    cdef uint64_t random(self) noexcept:
        self.state += <uint64_t>0x9E3779B97F4A7C15
        return mix(self.state)

    cdef double integral(self, double x) noexcept:
        cdef double logarithm = log(x)
        return exp_ratio((1 - self.theta) * logarithm) * logarithm

    cdef double inverse(self, double x) noexcept:
        return exp(log_ratio(max(x * (1 - self.theta), -1)) * x)

    cdef uint64_t rank(self, uint64_t ranks) noexcept:
        """Draw a rank from 0 .. ranks - 1, where the chance of rank r is proportional to (r + 1) ** -theta.

        The method is rejection-inversion (Hörmann and Derflinger, 1996): exact for every number of ranks, and without
        a table.
        """
        cdef double u, x
        cdef uint64_t k
        if ranks != self.ranks:
            self.ranks = ranks
            self.integral_last = self.integral(ranks + 0.5)
        while True:
            u = <double>(self.random() >> 11) / 9007199254740992.0
            u = self.integral_last + u * (self.integral_first - self.integral_last)
            x = self.inverse(u)
            k = min(max(<uint64_t>(x + 0.5), <uint64_t>1), ranks)
            if k - x <= self.edge or u >= self.integral(k + 0.5) - exp(-self.theta * log(k)):
                return k - 1

    cdef uint64_t pick(self) noexcept:
        """Return a record that exists; with "sequence", the next one."""
        cdef uint64_t rank
        if self.distribution == UNIFORM:
            return self.random() % self.records
        if self.distribution == YCSB:
            return mix(self.rank(YCSB_RANKS) + 1) % self.records
        if self.distribution == ZIPFIAN:
            return self.rank(self.records) * SCRAMBLE % self.records
        if self.distribution == LATEST:
            rank = self.rank(self.records + self.known)
            if rank < self.known:
                return self.records + (self.known - 1 - rank) * self.stride + self.offset
            return self.records - 1 - (rank - self.known)
        rank = self.taken * self.stride + self.offset
        self.taken += 1
        return rank

    cdef bint can_insert(self) noexcept:
        return self.inserts - self.known < WINDOW

    cdef uint64_t insert(self) noexcept:
        """Return a record that does not exist yet."""
        self.inserts += 1
        return self.records + (self.inserts - 1) * self.stride + self.offset

    cdef void inserted(self, uint64_t key) noexcept:
        """Note that an insert was answered: `pick` may return the record from now on."""
        self.answered[((key - self.records) // self.stride) & (WINDOW - 1)] = 1
        while self.answered[self.known & (WINDOW - 1)]:
            self.answered[self.known & (WINDOW - 1)] = 0
            self.known += 1

    @property
    def extent(self):
        """A number above those of all records that this process has inserted, or has picked in sequence."""
        if self.inserts:
            return self.records + self.inserts * self.stride
        return self.taken * self.stride

    cdef int lay_out(self, bytes prefix) except -1:
        """Prepare `stored`, so that `select` only has to write digits."""
        cdef bytes digits = b"0" * <int>DIGITS
        cdef bytes stored = prefix + digits
        if self.items:
            stored = item_key(stored, digits)
            self.plain_start = len(items_prefix(b""))
        elif self.counters:
            stored = ATOMIC_PREFIX + stored
            self.plain_start = self.sent_start = len(ATOMIC_PREFIX)
        if len(stored) > STORED_MAX or 0 in prefix:
            raise ValueError("the prefix is too long, or has a null byte")
        self.stored_size = len(stored)
        self.plain_end = self.plain_start + len(prefix) + DIGITS
        self.hashed_size = self.stored_size - DIGITS if self.items else self.stored_size
        memcpy(self.stored, <const char *>stored, self.stored_size)
        return 0

    cdef void select(self, uint64_t record) noexcept:
        """Write the stored key of a record into `stored`."""
        cdef uint64_t neighbour
        write_digits(self.stored + self.stored_size - DIGITS, record)
        if self.items:
            neighbour = record if record < self.records else mix(record) % self.records
            write_digits(self.stored + self.plain_end - DIGITS, neighbour // self.items)

    cdef uint64_t size_of(self, uint64_t key) noexcept:
        if self.size_min == self.size_max:
            return self.size_min
        return self.size_min + mix(key) % (self.size_max - self.size_min + 1)

    cdef void write_value(self, uint8_t *out, uint64_t key) noexcept:
        cdef uint64_t size = self.size_of(key)
        cdef uint32_t stamp = <uint32_t>self.random()
        memcpy(out, self.filler + mix(key) % SPREAD, size)
        memcpy(out, &key, min(size, <uint64_t>8))
        if size >= 16:
            memcpy(out + 8, &stamp, 4)

    cdef bint right(self, uint64_t key, const uint8_t *value, uint64_t size) noexcept:
        """Whether this is a value of *key*. Of a long value, only the two ends are checked, 15 times out of 16."""
        cdef const uint8_t *filler = self.filler + mix(key) % SPREAD
        cdef uint64_t begin = 12 if size >= 16 else 8
        if size != self.size_of(key) or memcmp(value, &key, min(size, <uint64_t>8)):
            return False
        if size <= begin:
            return True
        if size > CHECKED and self.random() & 15:
            return (
                memcmp(value + begin, filler + begin, CHECKED // 2) == 0
                and memcmp(value + size - CHECKED // 2, filler + size - CHECKED // 2, CHECKED // 2) == 0
            )
        return memcmp(value + begin, filler + begin, size - begin) == 0

    def draw(self, Py_ssize_t count):
        """Return *count* records, as `pick` chooses them."""
        drawn = array("Q", [0]) * count
        for i in range(count):
            drawn[i] = self.pick()
        return drawn

    def draw_ranks(self, Py_ssize_t count):
        """Return *count* ranks of the Zipf distribution over all records; the most popular rank is 0."""
        drawn = array("Q", [0]) * count
        for i in range(count):
            drawn[i] = self.rank(self.records)
        return drawn

    def key(self, uint64_t number):
        """Return the key of a record, as requests have it."""
        self.select(number)
        return (<char *>self.stored)[self.sent_start:self.stored_size]

    def value(self, uint64_t number):
        """Return a value of the key with that number."""
        cdef bytearray out = bytearray(self.size_of(number))
        self.write_value(out, number)
        return bytes(out)

    def is_right(self, uint64_t number, bytes value):
        """Whether *value* is a value of the key with that number."""
        return self.right(number, value, len(value))
