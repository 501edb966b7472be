"""Appends to a node's log of the change feed: which keys a batch of the store changes, written in that batch.

An entry lies in `Family.MERKLE` under ``LOG_PREFIX + position``. Its *position* is the number of bytes logged up to its
end, and the salt of the node's start (8 bytes each). Its value is a timestamp (8), then for each key its tag (8), its
size (2) and the key. All numbers are big-endian.

A *tag* tells two states of one key apart: see `tag_of`. `states_of` returns states as consumers get them.

May not: read or trim the log, which `dynafast.core.feed.log` does.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

cimport cython

from dynafast._ext.checksum cimport SEAL_BYTES, checksum
from dynafast._ext.clock cimport Clock
from dynafast._ext.codec cimport Buffer, load_be, put_raw, reserve, store_be
from dynafast._ext.data.atomic cimport Register, accepted, is_atomic, is_decided, register_of
from dynafast._ext.data.record cimport Local, Record, Version, close_context, context_seal
from dynafast._ext.data.retried cimport shown_time
from dynafast._ext.data.records cimport POSITION_SIZE
from dynafast._ext.data.replica cimport Replica

from dynafast.errors import StoreError

cdef enum:
    PREFIX_SIZE = 6
    KEY_SIZE = PREFIX_SIZE + 16
    TIME_SIZE = 8
    ITEM_SIZE = 10                  # without its key

LOG_PREFIX = b"\xff" * 5 + b"f"     # above the range that a reset of the journal deletes
cdef bytes _PREFIX = LOG_PREFIX

__all__ = [
    "LOG_PREFIX",
    "LogWriter",
    "LoggedReplica",
    "atomic_state",
    "group_keys",
    "live_states",
    "read_entry",
    "read_records",
    "recalls",
    "register_tag",
    "states_of",
    "tag_of",
]


cpdef uint64_t register_tag(Register register) noexcept:
    """Return the tag of an atomic key's state. It ignores ballots, which change with reads too."""
    return register.version ^ register.fence * <uint64_t>0x9E3779B97F4A7C15


cpdef uint64_t tag_of(bytes object_key, Record record) except? 0:
    """Return the tag of a record: its digest, or for an atomic key `register_tag`; 0 for an empty record."""
    if is_atomic(object_key):
        return register_tag(register_of(record))
    return record.hash() if record.entry_count else 0


cpdef list atomic_state(Register register):
    """Return the state of an atomic key, as STATES has it."""
    return [register_tag(register), register.value, register.version, register.end, register.fence, register.collection]


def read_records(Replica replica not None, position_of, list names not None, Py_ssize_t size_max):
    """Read the records of stored keys, until they have *size_max* bytes. It prefers the cache, so commit first.

    Return a list of their object keys, one of their partitions, and one of their records. A missing record is an empty
    one, and one that cannot be read is None.
    """
    cdef list keys = []
    cdef list partitions = []
    cdef list records = []
    cdef Py_ssize_t size = 0
    cdef uint8_t[POSITION_SIZE] position
    cdef bytes name, key
    cdef Local local
    for name in names:
        if size >= size_max:
            break
        store_be(position, position_of(name), POSITION_SIZE)
        key = PyBytes_FromStringAndSize(<const char *>position, POSITION_SIZE) + name
        try:
            record = replica.load(key, &local)
            size += record.size()
        except StoreError:
            record = None
        keys.append(key)
        partitions.append(replica.partition_of(key))
        records.append(record)
    return keys, partitions, records


def group_keys(list object_keys not None, list partitions not None, list records not None, kinds, own_seats):
    """Sort what `read_records` has returned into groups whose votes can be counted together.

    *kinds* and *own_seats* have an element for each partition, and the keys of a group agree in both. Atomic keys are
    apart from ordinary ones, and decided states from undecided ones. A record that cannot be read has no own seats.

    Return the own seats of each group, and the indexes of its keys.
    """
    cdef dict groups = {}
    cdef list indexes
    cdef Py_ssize_t index
    for index in range(len(object_keys)):
        partition = partitions[index]
        record = records[index]
        seats = 0 if record is None else own_seats[partition]
        decided = None
        if is_atomic(<bytes?>object_keys[index]):
            decided = record is not None and is_decided(<Record?>record)
        kind = seats, kinds[partition], decided
        indexes = groups.get(kind)
        if indexes is None:
            indexes = groups[kind] = []
        indexes.append(index)
    return [(kind[0], indexes) for kind, indexes in groups.items()]


def states_of(list object_keys not None, list records not None, bytes cluster not None):
    """Return the state in each record, as STATES has it; None for a corrupt one."""
    cdef uint64_t seal = context_seal(cluster)
    cdef list states = []
    for key, record in zip(object_keys, records, strict=True):
        try:
            states.append(_state_of(<bytes?>key, <Record?>record, seal))
        except StoreError:
            states.append(None)
    return states


def live_states(list records not None, uint64_t now, bytes cluster not None):
    """Return ``(object key, state)`` for each ``(object key, record)`` that has a value at the timestamp *now*."""
    cdef uint64_t seal = context_seal(cluster)
    return [
        (key, _state_of(<bytes?>key, record, seal)) for key, record in records if (<Record?>record).expiry() > now
    ]


cdef list _state_of(bytes object_key, Record record, uint64_t seal):
    if is_atomic(object_key):
        return atomic_state(register_of(record))
    tag = tag_of(object_key, record)
    return [tag, _shown(record), close_context(record, object_key[POSITION_SIZE:], seal, 0) if tag else None]


cdef list _shown(Record record):
    """Do as ``record.shown_at(0)``, but faster for the usual record with one permanent value."""
    cdef const Version *dot = record.dots
    if record.dot_count != 1 or dot.size < 0 or dot.expiry:
        return record.shown_at(0)
    id, value = (<const char *>dot.id)[:sizeof(dot.id)], (<const char *>dot.value)[:dot.size]
    return [[dot.actor, dot.counter, shown_time(record, dot), id, value]]


def recalls(Replica replica not None, bytes object_key not None, uint64_t digest):
    """Whether a cache knows that a key's record has *digest*, which saves reading it. Commit first."""
    cdef Local local
    record = replica.cached(object_key, replica.partition_of(object_key), &local, False)
    return replica.recalls(object_key, digest, False) if record is None else record.digest() == digest


def read_entry(bytes entry not None, tuple prefixes not None, dict tags not None):
    """Add key -> tag to *tags* for the keys of an entry that begin with one of *prefixes*. Return how many it has."""
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(entry) + TIME_SIZE
    cdef const uint8_t *end = <const uint8_t *>PyBytes_AS_STRING(entry) + PyBytes_GET_SIZE(entry)
    cdef Py_ssize_t size, count = 0
    cdef bytes key
    while end - at >= ITEM_SIZE:
        size = min(<Py_ssize_t>load_be(at + 8, 2), end - at - ITEM_SIZE)
        key = PyBytes_FromStringAndSize(<const char *>at + ITEM_SIZE, size)
        if key.startswith(prefixes):
            tags[key] = load_be(at, 8)
        at += ITEM_SIZE + size
        count += 1
    return count


@cython.final
cdef class LogWriter:
    """Adds the log's entry to that of the journal; see `dynafast.storage.interface.Journal`.

    Attributes:
        head: the position of the newest entry. Set it before the first write.
        paused: whether changes are left out, as those of a transfer's stream are.
    """

    cdef object journal
    cdef Clock clock
    cdef uint64_t salt
    cdef Buffer pending             # items that go with the next change of the store
    cdef bytes key                  # of the newest entry
    cdef bytes next_key             # of the entry that the store is writing
    cdef public bint paused

    def __init__(self, journal, Clock clock not None, uint64_t salt):
        self.journal = journal
        self.clock = clock
        self.salt = salt
        self.pending = Buffer()
        self.key = _PREFIX + bytes(16)

    @property
    def head(self):
        return self.key[PREFIX_SIZE:]

    @head.setter
    def head(self, bytes position not None):
        if len(position) != KEY_SIZE - PREFIX_SIZE:
            raise ValueError("a position has 16 bytes")
        self.key = _PREFIX + position

    cdef int add(self, bytes object_key, uint64_t tag) except -1:
        cdef Py_ssize_t size = PyBytes_GET_SIZE(object_key) - POSITION_SIZE
        cdef Buffer out = self.pending
        if size < 0:
            raise ValueError(f"an object key has at least {POSITION_SIZE} bytes, got {len(object_key)}")
        reserve(out, ITEM_SIZE)
        store_be(out.data + out.size, tag, 8)
        store_be(out.data + out.size + 8, <uint64_t>size, 2)
        out.size += ITEM_SIZE
        return put_raw(out, PyBytes_AS_STRING(object_key) + POSITION_SIZE, size)

    def entry(self):
        """Return the keys and sealed values of the entries for the next change of the store, or None."""
        cdef tuple first = self.journal.entry()
        cdef Py_ssize_t size = TIME_SIZE + self.pending.size
        cdef const uint8_t *last = <const uint8_t *>PyBytes_AS_STRING(self.key)
        cdef bytes key, sealed
        cdef uint8_t *to
        if self.pending.size == 0:
            return first
        key = PyBytes_FromStringAndSize(NULL, KEY_SIZE)
        to = <uint8_t *>PyBytes_AS_STRING(key)
        memcpy(to, last, PREFIX_SIZE)
        store_be(to + PREFIX_SIZE, load_be(last + PREFIX_SIZE, 8) + <uint64_t>(KEY_SIZE + SEAL_BYTES + size), 8)
        store_be(to + PREFIX_SIZE + 8, self.salt, 8)
        sealed = PyBytes_FromStringAndSize(NULL, SEAL_BYTES + size)
        to = <uint8_t *>PyBytes_AS_STRING(sealed)
        store_be(to + SEAL_BYTES, self.clock.now(), TIME_SIZE)
        memcpy(to + SEAL_BYTES + TIME_SIZE, self.pending.data, self.pending.size)
        store_be(to, checksum(key, to + SEAL_BYTES, size), SEAL_BYTES)
        self.next_key = key
        return first[0], first[1], key, sealed  # whatever changes a record has an item in the journal too

    def accepted(self):
        """The store has accepted the last `entry`."""
        self.journal.accepted()
        if self.pending.size:
            self.key = self.next_key
            self.pending.size = 0

    def refused(self):
        """The store has dropped its staged writes."""
        self.journal.refused()
        self.pending.size = 0


cdef class LoggedReplica(Replica):
    """A `Replica` that logs its changes. It is a subclass, so that a node without the feed pays nothing.

    Args:
        clock: times the entries, for their retention.
        salt: a random number, new at every start. A position that a restored disk has lost never comes again.
    """

    cdef readonly LogWriter writer

    def __init__(self, store, *, Clock clock not None, uint64_t salt, **options):
        Replica.__init__(self, store, **options)
        self.writer = LogWriter(self.journal, clock, salt)

    def start(self, seats not None):
        """See `Replica`."""
        Replica.start(self, seats)
        self.disk.journal = self.writer

    cdef int stage_new(self, bytes object_key, Record record) except -1:
        Replica.stage_new(self, object_key, record)
        if not self.writer.paused:
            self.writer.add(object_key, tag_of(object_key, record))
        return 0

    cdef int keep(
        self, bytes object_key, Record held, Record record, Local *local, uint64_t target, bint stage
    ) except -1:
        cdef LogWriter writer = self.writer
        cdef Py_ssize_t mark = writer.pending.size
        if not writer.paused and held is not record:
            if not is_atomic(object_key) or accepted(held) != accepted(record):     # a promise is no change
                writer.add(object_key, tag_of(object_key, record))
        try:
            return Replica.keep(self, object_key, held, record, local, target, stage)
        except BaseException:
            writer.pending.size = min(mark, writer.pending.size)
            raise
