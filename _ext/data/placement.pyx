"""The heavy loops of placement: choose columns (zones, hosts, nodes) for rows (partitions), and put them in order.

Each column ranks all rows by itself, whatever the other columns are. So a new column takes some rows over and disturbs
little else. A ranking is a permutation, not a set of independent hashes: each column prefers exactly one row most, one
second and so on, which halves the scatter. The rank and the column's share give a score, and a row takes the columns
with the smallest scores. There are two kinds of score, because neither is fair to heavy and light columns alike:

* race, for one column per row: the expected value of that rank among exponential variables, divided by the share. Each
  column wins with a chance equal to its share, whatever the winning score is.
* Pareto, for several columns per row: ``(2 rank + 1) / (2 rows - 2 rank - 1) * (rows - share) / share``. Each column is
  taken with a chance very near its share (B. Rosen, "On sampling with probability proportional to size", 1997). With a
  clockwise walk, heavy nodes would get far less than their share.

Deferred acceptance (Gale and Shapley, 1962) keeps the count of each column within its upper bound; its result does not
depend on the order of events. Exchanges between rows then mend the bounds that are still not met.

All machines must compute the same placement. So every float is a sum or quotient of exact integers and shares, or a
product of two such numbers: IEEE 754 rounds these the same way everywhere. No product may stand inside a sum, because a
compiler could fuse the two, and no logarithm of a library may be used.

The loops release the interpreter's lock, so a thread can compute a placement while other threads run.

May not: know what a node is, or keep anything between calls.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

cdef enum:
    COLUMNS_MAX = 0xFFFF


# Gaps of Shell's sort: M. Ciura's, continued by a factor of 2.25.
cdef Py_ssize_t[13] _GAPS = [44842, 19930, 8858, 3937, 1750, 701, 301, 132, 57, 23, 10, 4, 1]


cdef struct Keyed:
    uint64_t key
    uint32_t index


cdef inline bint _less(const Keyed *a, const Keyed *b) noexcept nogil:
    return a.key < b.key or (a.key == b.key and a.index < b.index)


cdef void _sort(Keyed *items, Py_ssize_t count) noexcept nogil:
    """Sort by key, then index. Shell's sort is fast for a handful of items, and nearly all calls have no more."""
    cdef Py_ssize_t gap, i, j
    cdef Keyed item
    for gap in _GAPS:
        for i in range(gap, count):
            item = items[i]
            j = i
            while j >= gap and _less(&item, &items[j - gap]):
                items[j] = items[j - gap]
                j -= gap
            items[j] = item


cdef inline uint64_t _key_of(double score) noexcept nogil:
    """Return the bits of a score as an integer: for floats that are not negative, both have the same order."""
    cdef uint64_t key
    memcpy(&key, &score, sizeof(key))
    return key


cdef inline uint64_t _mixed(uint64_t x) noexcept nogil:
    """Mix all bits (the finaliser of splitmix64), so that neighbouring rows do not get neighbouring hashes."""
    x = (x ^ (x >> 30)) * 0xBF58476D1CE4E5B9u
    x = (x ^ (x >> 27)) * 0x94D049BB133111EBu
    return x ^ (x >> 31)


cdef void *_room(Py_ssize_t count, size_t size) except NULL:
    cdef void *memory = PyMem_Calloc(count + 1, size)
    if memory == NULL:
        raise MemoryError
    return memory


@cython.final
cdef class Ranks:
    """How one column ranks all rows: a permutation, with the row that it prefers most at rank 0. Immutable.

    Args:
        seed: unsigned, 64 bits; the same seed gives the same ranking.
        rows: number of rows, at least 1.
    """

    cdef Py_ssize_t rows
    cdef uint32_t *rank             # [row]
    cdef uint32_t *row_at           # [rank]: the inverse

    def __cinit__(self, uint64_t seed, Py_ssize_t rows):
        cdef Keyed *hashed
        cdef Py_ssize_t i
        if not 1 <= rows <= 0x7FFFFFFF:
            raise ValueError(f"rows must be in 1..{0x7FFFFFFF}, got {rows}")
        self.rows = rows
        self.rank = <uint32_t *>_room(rows, sizeof(uint32_t))
        self.row_at = <uint32_t *>_room(rows, sizeof(uint32_t))
        hashed = <Keyed *>_room(rows, sizeof(Keyed))
        with nogil:
            for i in range(rows):
                hashed[i].key = _mixed(seed + <uint64_t>(i + 1) * 0x9E3779B97F4A7C15u)
                hashed[i].index = <uint32_t>i
            _sort(hashed, rows)
            for i in range(rows):
                self.put(i, hashed[i].index)
        PyMem_Free(hashed)

    def __dealloc__(self):
        PyMem_Free(self.rank)
        PyMem_Free(self.row_at)

    cdef void put(self, Py_ssize_t rank, uint32_t row) noexcept nogil:
        self.row_at[rank] = row
        self.rank[row] = <uint32_t>rank

    @staticmethod
    def joined(parts, shares, *, Py_ssize_t place):
        """Return how a group of columns ranks the rows, for example the nodes of one host.

        The group's score in a row is the score at *place* when the scores of its parts are sorted. With place 0, the
        group prefers a row as much as the part does that prefers it most. So when the group gains a part, and takes
        more rows because of it, most of them are rows that the new part prefers.

        Args:
            parts: the ranks of the single columns, all over the same rows.
            shares: one per part.
            place: in ``0..len(parts) - 1``.
        """
        cdef _Scores scores = _Scores(parts, shares)
        cdef Ranks result
        cdef Keyed *by_row
        cdef Keyed *by_part = NULL
        cdef Py_ssize_t row, i
        if not 0 <= place < scores.columns:
            raise ValueError(f"place must be in 0..{scores.columns - 1}, got {place}")
        if scores.columns == 1:
            return parts[0]
        result = Ranks(0, scores.rows)
        by_row = <Keyed *>_room(scores.rows, sizeof(Keyed))
        try:
            by_part = <Keyed *>_room(scores.columns, sizeof(Keyed))
            with nogil:
                for row in range(scores.rows):
                    for i in range(scores.columns):
                        by_part[i].index = <uint32_t>i
                        by_part[i].key = _key_of(scores.at(row, i))
                    _sort(by_part, scores.columns)
                    by_row[row].index = <uint32_t>row
                    by_row[row].key = by_part[place].key
                _sort(by_row, scores.rows)
                for i in range(scores.rows):
                    result.put(i, by_row[i].index)
        finally:
            PyMem_Free(by_row)
            PyMem_Free(by_part)
        return result


cdef class _Scores:
    """The scores of all columns in all rows; a row prefers small scores.

    They are Pareto scores if the shares add up to 1.5 columns per row or more, else scores of a race. *race* asks for
    a race in any case.
    """

    cdef Py_ssize_t rows, columns
    cdef list owners                # keeps the ranks alive
    cdef const uint32_t **ranks     # [column]; borrowed from the owners
    cdef const uint32_t **rows_at   # [column]; likewise
    cdef double *of_rank            # [rank]
    cdef double *factor             # [column]

    def __cinit__(self, parts, shares, *, bint race=False):
        cdef Py_ssize_t i
        cdef Ranks ranks
        cdef double share
        self.owners = list(parts)
        self.columns = len(self.owners)
        if not 1 <= self.columns < COLUMNS_MAX or len(shares) != self.columns:
            raise ValueError(f"{self.columns} columns, {len(shares)} shares: need as many, in 1..{COLUMNS_MAX - 1}")
        self.rows = (<Ranks?>self.owners[0]).rows
        self.ranks = <const uint32_t **>_room(self.columns, sizeof(uint32_t *))
        self.rows_at = <const uint32_t **>_room(self.columns, sizeof(uint32_t *))
        self.factor = <double *>_room(self.columns, sizeof(double))
        self.of_rank = <double *>_room(self.rows, sizeof(double))
        race = race or 2 * sum(shares) < 3 * self.rows
        for i in range(self.columns):
            ranks, share = self.owners[i], shares[i]
            if ranks.rows != self.rows:
                raise ValueError(f"column {i} ranks {ranks.rows} rows, column 0 ranks {self.rows}: must be the same")
            if not 0 <= share <= self.rows:
                raise ValueError(f"column {i} has a share of {share}: must be in 0..{self.rows}")
            self.ranks[i] = ranks.rank
            self.rows_at[i] = ranks.row_at
            if share == 0:
                self.factor[i] = 1e300  # last in every row, but not infinite when multiplied by the largest `of_rank`
            elif race:
                self.factor[i] = 1 / share
            else:
                self.factor[i] = (<double>self.rows - share) / share
        self.fill_of_rank(race)

    def __dealloc__(self):
        PyMem_Free(self.ranks)
        PyMem_Free(self.rows_at)
        PyMem_Free(self.factor)
        PyMem_Free(self.of_rank)

    cdef void fill_of_rank(self, bint race) noexcept:
        cdef Py_ssize_t i
        cdef double total = 0
        for i in range(self.rows):
            if race:
                # Renyi, 1953: the smallest of n exponential variables is expected at 1/n, the next 1/(n-1) above, ...
                total += 1 / <double>(self.rows - i)
                self.of_rank[i] = total
            else:
                self.of_rank[i] = <double>(2 * i + 1) / <double>(2 * (self.rows - i) - 1)

    cdef double at(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        return self.of_rank[self.ranks[column][row]] * self.factor[column]


cdef class _Filling:
    """The state of one `spread`: which columns each row has so far."""

    cdef _Scores scores
    cdef Py_ssize_t rows, columns, width
    cdef tuple owners               # the bytes that `demand` and `allowed` point into
    cdef const uint8_t *demand      # [row]: how many columns it wants
    cdef const uint8_t *allowed     # [row][column]: 0 where the row may not have it; NULL: it may
    cdef uint8_t *chosen            # [row][column]: 1 where the row has it
    cdef uint8_t *have              # [row]: number of columns it has
    cdef uint16_t *held             # [row][width]: the columns it has, in no order
    cdef uint16_t *order            # [row][column]: the columns it may have, best first
    cdef uint16_t *allowances       # [row]: number of columns it may have
    cdef uint16_t *asked            # [row]: number of columns in `order` that it has asked
    cdef int64_t *count             # [column]: number of rows that have it
    cdef int64_t *least
    cdef int64_t *most
    cdef int64_t *worst             # [column]: no row that has it has a rank above this
    cdef uint32_t *via_row          # [column], for `pull`: the row that can exchange it ...
    cdef uint16_t *via_column       # ... and the column that the row would get for it
    cdef uint16_t *queue
    cdef uint8_t *seen
    cdef Keyed *scored              # [column], for `sort_columns`
    cdef uint32_t *waiting          # [row][width], for `accept`: rows that have lost a column

    def __cinit__(self, _Scores scores not None, Py_ssize_t width):
        cdef Py_ssize_t rows = scores.rows, columns = scores.columns
        self.scores, self.rows, self.columns, self.width = scores, rows, columns, width
        self.chosen = <uint8_t *>_room(rows * columns, 1)
        self.have = <uint8_t *>_room(rows, 1)
        self.held = <uint16_t *>_room(rows * width, sizeof(uint16_t))
        self.order = <uint16_t *>_room(rows * columns, sizeof(uint16_t))
        self.allowances = <uint16_t *>_room(rows, sizeof(uint16_t))
        self.asked = <uint16_t *>_room(rows, sizeof(uint16_t))
        self.count = <int64_t *>_room(columns, sizeof(int64_t))
        self.least = <int64_t *>_room(columns, sizeof(int64_t))
        self.most = <int64_t *>_room(columns, sizeof(int64_t))
        self.worst = <int64_t *>_room(columns, sizeof(int64_t))
        self.via_row = <uint32_t *>_room(columns, sizeof(uint32_t))
        self.via_column = <uint16_t *>_room(columns, sizeof(uint16_t))
        self.queue = <uint16_t *>_room(columns, sizeof(uint16_t))
        self.seen = <uint8_t *>_room(columns, 1)
        self.scored = <Keyed *>_room(columns, sizeof(Keyed))
        self.waiting = <uint32_t *>_room(rows * width, sizeof(uint32_t))

    def __dealloc__(self):
        PyMem_Free(self.chosen)
        PyMem_Free(self.have)
        PyMem_Free(self.held)
        PyMem_Free(self.order)
        PyMem_Free(self.allowances)
        PyMem_Free(self.asked)
        PyMem_Free(self.count)
        PyMem_Free(self.least)
        PyMem_Free(self.most)
        PyMem_Free(self.worst)
        PyMem_Free(self.via_row)
        PyMem_Free(self.via_column)
        PyMem_Free(self.queue)
        PyMem_Free(self.seen)
        PyMem_Free(self.scored)
        PyMem_Free(self.waiting)

    cdef uint32_t rank(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        return self.scores.ranks[column][row]

    cdef uint32_t row_at(self, Py_ssize_t rank, Py_ssize_t column) noexcept nogil:
        return self.scores.rows_at[column][rank]

    cdef bint has(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        return self.chosen[row * self.columns + column]

    cdef bint may_have(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        return self.allowed == NULL or self.allowed[row * self.columns + column]

    cdef void add(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        self.chosen[row * self.columns + column] = 1
        self.held[row * self.width + self.have[row]] = <uint16_t>column
        self.have[row] = self.have[row] + 1
        self.count[column] = self.count[column] + 1

    cdef void remove(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        cdef uint16_t *held = self.held + row * self.width
        cdef Py_ssize_t i = 0
        while held[i] != column:
            i += 1
        self.have[row] = self.have[row] - 1
        held[i] = held[self.have[row]]
        self.chosen[row * self.columns + column] = 0
        self.count[column] = self.count[column] - 1

    cdef Py_ssize_t sort_columns(self) noexcept nogil:
        """Fill `order` with the columns that each row may have, best first; ties go to the lower index.

        Return the first row that wants more columns than it may have, or -1.
        """
        cdef Keyed *scored = self.scored
        cdef Py_ssize_t row, column, n
        for row in range(self.rows):
            n = 0
            for column in range(self.columns if self.demand[row] else 0):
                if self.may_have(row, column):
                    scored[n].index = <uint32_t>column
                    scored[n].key = _key_of(self.scores.at(row, column))
                    n += 1
            self.allowances[row] = <uint16_t>n
            if n < self.demand[row]:
                return row
            _sort(scored, n)
            for column in range(n):
                self.order[row * self.columns + column] = <uint16_t>scored[column].index
        return -1

    cdef Py_ssize_t admit(self, Py_ssize_t row, Py_ssize_t column) noexcept nogil:
        """Give *column* to *row* if *column* has room, or prefers *row* to one of its rows, which then loses it.

        Return the row that goes without *column*: the one that lost it, *row* itself, or -1 for none.
        """
        cdef int64_t worst
        if self.count[column] < self.most[column]:
            self.add(row, column)
            return -1
        worst = self.worst[column]
        if self.most[column] <= 0 or self.rank(row, column) > worst:
            return row
        self.add(row, column)
        # A full column stays full, and its rows only get better ones: `worst` never grows.
        while not self.has(self.row_at(worst, column), column):
            worst -= 1
        self.worst[column] = worst
        row = self.row_at(worst, column)
        self.remove(row, column)
        return row

    cdef void accept(self) noexcept nogil:
        """Deferred acceptance: rows ask their columns in order, and a full column keeps the rows that it prefers."""
        # Each entry of `waiting` stands for one lost column, so a row is in it at most `width` times.
        cdef uint32_t *waiting = self.waiting
        cdef Py_ssize_t top, start, row, loser
        for start in range(self.rows):
            waiting[0] = <uint32_t>start
            top = 1
            while top:
                top -= 1
                row = waiting[top]
                while self.have[row] < self.demand[row] and self.asked[row] < self.allowances[row]:
                    loser = self.admit(row, self.order[row * self.columns + self.asked[row]])
                    self.asked[row] = self.asked[row] + 1
                    if loser >= 0 and loser != row:
                        waiting[top] = <uint32_t>loser
                        top += 1

    cdef void complete(self) noexcept nogil:
        """Give each row that still wants columns the best ones that it lacks; `balance` relieves overfull columns."""
        cdef Py_ssize_t row, i, column
        for row in range(self.rows):
            i = 0
            while self.have[row] < self.demand[row]:
                column = self.order[row * self.columns + i]
                if not self.has(row, column):
                    self.add(row, column)
                i += 1

    cdef bint pull(self, Py_ssize_t sink, const int64_t *floor) noexcept nogil:
        """Give *sink* one more row, at the cost of a column above its *floor*, by the fewest exchanges.

        An exchange replaces one column of a row by another. Return False if no exchanges lead there. Then no other
        choice gives *sink* more rows either: the columns that the search has met have all rows that they can have.
        """
        cdef Py_ssize_t head = 0, tail = 1, column, i, row, taker
        for column in range(self.columns):
            self.seen[column] = 0
        self.queue[0] = <uint16_t>sink
        self.seen[sink] = 1
        while head < tail:
            taker = self.queue[head]
            head += 1
            for i in range(self.rows):
                row = self.row_at(i, taker)
                if self.has(row, taker) or not self.may_have(row, taker):
                    continue
                column = self.find_giver(row, taker, floor, &tail)
                if column >= 0:
                    self.hand_on(column, sink)
                    return True
        return False

    cdef Py_ssize_t find_giver(
        self, Py_ssize_t row, Py_ssize_t taker, const int64_t *floor, Py_ssize_t *tail
    ) noexcept nogil:
        """Return the column of *row*, above its floor, that ranks *row* last, or -1.

        Columns of *row* that are not above their floor join the queue of the search: `pull` goes on from them.
        """
        cdef Py_ssize_t i, column, best = -1
        for i in range(self.have[row]):
            column = self.held[row * self.width + i]
            if self.seen[column]:
                continue
            self.seen[column] = 1
            self.via_row[column] = <uint32_t>row
            self.via_column[column] = <uint16_t>taker
            if self.count[column] <= floor[column]:
                self.queue[tail[0]] = <uint16_t>column
                tail[0] += 1
            elif best < 0 or self.rank(row, column) > self.rank(row, best):
                best = column
        return best

    cdef void hand_on(self, Py_ssize_t column, Py_ssize_t sink) noexcept nogil:
        """Make the exchanges that `pull` has found, from *column* to *sink*."""
        cdef Py_ssize_t row
        while column != sink:
            row = self.via_row[column]
            self.remove(row, column)
            column = self.via_column[column]
            self.add(row, column)

    cdef void balance(self) noexcept nogil:
        """Bring the count of every column within its bounds, as far as that is possible."""
        cdef Py_ssize_t column
        for column in range(self.columns):
            while self.count[column] > self.most[column] and self.relieve():
                pass
        for column in range(self.columns):
            while self.count[column] < self.least[column] and self.pull(column, self.least):
                pass

    cdef bint relieve(self) noexcept nogil:
        """Take one row from any overfull column, for a column with room. False if that is not possible."""
        cdef Py_ssize_t sink
        for sink in range(self.columns):
            if self.count[sink] < self.most[sink] and self.pull(sink, self.most):
                return True
        return False


def spread(bytes demand not None, *, ranks, shares, least, most, bytes allowed=None):
    """Choose distinct columns for every row, so that the columns' counts lie between their bounds.

    Args:
        demand: one byte per row: how many columns it wants.
        ranks: one per column: which rows it prefers. A column that keeps its ranks keeps most of its rows.
        shares: one per column: the count to come close to; at most the number of rows.
        least, most: one per column: bounds of its count. If any choice meets all bounds, the result does.
        allowed: ``rows * columns`` bytes, row by row: 0 where a row may not have a column. None: it may have each.

    Returns:
        ``rows * columns`` bytes, row by row: 1 where the row has the column.

    Raises:
        ValueError: lengths differ, there is no row or no column, or a row wants more columns than it may have.

    Cost: O(rows * columns * log(columns)) time, plus a few exchanges to meet the bounds.
    """
    cdef _Scores scores = _Scores(ranks, shares)
    cdef _Filling filling = _Filling(scores, max(demand, default=0))
    cdef Py_ssize_t i, short
    if len(demand) != scores.rows or not scores.columns == len(least) == len(most):
        raise ValueError("demand: need one byte per row; ranks, shares, least and most: one of each per column")
    filling.owners = demand, allowed
    if allowed is not None:
        if PyBytes_GET_SIZE(allowed) != scores.rows * scores.columns:
            raise ValueError(f"allowed has {len(allowed)} bytes: must be {scores.rows} * {scores.columns}")
        filling.allowed = <const uint8_t *>PyBytes_AS_STRING(allowed)
    filling.demand = <const uint8_t *>PyBytes_AS_STRING(demand)
    for i in range(scores.columns):
        filling.least[i], filling.most[i] = least[i], most[i]
        filling.worst[i] = scores.rows - 1
    with nogil:
        short = filling.sort_columns()
        if short < 0:
            filling.accept()
            filling.complete()
            filling.balance()
    if short >= 0:
        raise ValueError(
            f"row {short} wants {filling.demand[short]} columns and may have {filling.allowances[short]}"
        )
    return PyBytes_FromStringAndSize(<char *>filling.chosen, scores.rows * scores.columns)


cdef class _Line:
    """Makes the preference list of one row at a time, and knows which hosts and zones are in it already."""

    cdef Py_ssize_t size
    cdef uint16_t *columns          # [place]
    cdef uint32_t *host             # [column]
    cdef uint32_t *zone
    cdef uint32_t *host_seen        # [host]: number of the last list that it was in
    cdef uint32_t *zone_seen        # [zone]: likewise
    cdef uint32_t number            # of the present list, from 1

    def __cinit__(self, hosts, zones):
        cdef Py_ssize_t i, count = len(hosts)
        if len(zones) != count:
            raise ValueError(f"{count} hosts for {len(zones)} zones: need as many")
        self.columns = <uint16_t *>_room(count, sizeof(uint16_t))
        self.host = <uint32_t *>_room(count, sizeof(uint32_t))
        self.zone = <uint32_t *>_room(count, sizeof(uint32_t))
        self.host_seen = <uint32_t *>_room(count, sizeof(uint32_t))
        self.zone_seen = <uint32_t *>_room(count, sizeof(uint32_t))
        for i in range(count):
            if not 0 <= hosts[i] < count or not 0 <= zones[i] < count:
                raise ValueError(f"column {i} has host {hosts[i]}, zone {zones[i]}: must be in 0..{count - 1}")
            self.host[i], self.zone[i] = hosts[i], zones[i]

    def __dealloc__(self):
        PyMem_Free(self.columns)
        PyMem_Free(self.host)
        PyMem_Free(self.zone)
        PyMem_Free(self.host_seen)
        PyMem_Free(self.zone_seen)

    cdef void begin(self) noexcept nogil:
        self.size = 0
        self.number = self.number + 1

    cdef void append(self, Py_ssize_t column) noexcept nogil:
        self.columns[self.size] = <uint16_t>column
        self.size = self.size + 1
        self.host_seen[self.host[column]] = self.number
        self.zone_seen[self.zone[column]] = self.number

    cdef bint has_host(self, Py_ssize_t column) noexcept nogil:
        return self.host_seen[self.host[column]] == self.number

    cdef bint has_zone(self, Py_ssize_t column) noexcept nogil:
        return self.zone_seen[self.zone[column]] == self.number

    cdef void fill(
        self, const Keyed *scored, Py_ssize_t count, const uint8_t *first, const uint8_t *chosen
    ) noexcept nogil:
        """Make one list: the first column, the chosen ones, one from each new zone, the rest; one column per host."""
        cdef Py_ssize_t i, column
        self.begin()
        for column in range(count):
            if first[column]:
                self.append(column)
        for i in range(count):
            column = scored[i].index
            if chosen[column] and not self.has_host(column):
                self.append(column)
        for i in range(count):
            column = scored[i].index
            if not self.has_host(column) and not self.has_zone(column):
                self.append(column)
        for i in range(count):
            column = scored[i].index
            if not self.has_host(column):
                self.append(column)


def arrange(bytes first not None, bytes chosen not None, *, ranks, shares, hosts, zones):
    """Return each row's preference list: column indexes, one per host.

    The column of the row in *first* leads, then come its other *chosen* columns, then the best column of each zone that
    is not yet in the list, then the others. Within each of these groups, the scores of a race decide. So each column
    gets every place by its share, not only the first.

    Args:
        first, chosen: ``rows * columns`` bytes as `spread` returns them. *first* has at most one column per row, which
            is in *chosen* too.
        ranks, shares: one per column, as for `spread`.
        hosts, zones: one label per column, in ``0..columns - 1``.

    Raises:
        ValueError: the lengths do not fit, or a label is out of range.
    """
    cdef _Scores scores = _Scores(ranks, shares, race=True)
    cdef _Line line = _Line(hosts, zones)
    cdef const uint8_t *firsts = <const uint8_t *>PyBytes_AS_STRING(first)
    cdef const uint8_t *choices = <const uint8_t *>PyBytes_AS_STRING(chosen)
    cdef Py_ssize_t row, i
    cdef Keyed *scored
    cdef list lists = []
    if not len(first) == len(chosen) == scores.rows * scores.columns or len(hosts) != scores.columns:
        raise ValueError(f"{len(chosen)} cells and {len(first)} of firsts: must be {scores.rows} * {scores.columns}")
    scored = <Keyed *>_room(scores.columns, sizeof(Keyed))
    try:
        for row in range(scores.rows):
            with nogil:
                for i in range(scores.columns):
                    scored[i].index = <uint32_t>i
                    scored[i].key = _key_of(scores.at(row, i))
                _sort(scored, scores.columns)
                line.fill(scored, scores.columns, firsts + row * scores.columns, choices + row * scores.columns)
            lists.append(tuple([line.columns[i] for i in range(line.size)]))
    finally:
        PyMem_Free(scored)
    return lists
