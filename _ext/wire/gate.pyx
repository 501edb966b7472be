"""Checks the requests of clients against the limits on prefixes (docs/internals/limits.md).

Each node keeps a copy of every tenant's token buckets, in the form of a *backlog*: the time that the rate needs to pay
for what the tenant has used. Time reduces it. This node's requests add to it at once, and those of other nodes when
their reports arrive. A request passes while the backlog is below `BURST_NS`, whatever its own size is.

The methods named ``admit`` return the error with which to refuse a request, or else count it and return None.

May not: touch a socket, a clock or a store.
"""

from dynafast.errors import LimitError, ThrottledError
from dynafast.protocol import ATOMIC_PREFIX, DATABASE_PREFIX, ITEM_PREFIX
from dynafast.protocol.limits import LIMIT_PREFIX_MAX, TENANTS_MAX_COUNT
from dynafast.protocol.lock_ids import is_lock_id, may_be_unmarked_id
from dynafast.protocol.prefix_limits import Metering, split_pattern
from dynafast.protocol.tables import is_in_shard
from dynafast.text.wording import key_text, size_text

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from libc.string cimport memchr, memcmp, memset

cimport cython

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.data.change cimport DELETE, EXPIRE, SET
from dynafast._ext.keys cimport name_offset
from dynafast._ext.wire.connection cimport CLIENT
from dynafast._ext.xxh3 cimport hash_id

cdef enum:
    # A tenant may use a second's worth at once. The rest makes up for reports, which arrive late.
    BURST_NS = 1_500_000_000
    # A page of a scan or of an import leaves a second's worth to the tenant's other requests.
    BULK_BURST_NS = 500_000_000
    # If those use all of the rate, a page still passes after so long, and may exceed the burst by a second.
    BULK_WAIT_NS = 2_000_000_000
    SECOND_NS = 1_000_000_000
    # A refused caller is told to return when the backlog is so far below the burst.
    RETRY_MARGIN_NS = 250_000_000
    # All nodes have a limit so long after the first.
    SPREAD_MS = 2_000
    PAGE_MAX_COUNT = 1 << 30
    TABLE_ID_SIZE = 12
    MARK = 0xFF                     # the first byte of every key that is not a plain one

# What a limit can restrict. The first `RATES` of them are rates.
cdef enum:
    READS = 0
    WRITES = 1
    BYTES = 2
    STORED = 3
    READ_ONLY = 4
    RATES = 3
    MEASURES = 5
    REFUSED = 3                     # follows the rates in counters
    COUNTERS = 4

# For each measure, the most specific rule that sets it, and the length of the tenant at the beginning of *name*.
cdef struct Match:
    const uint8_t *name
    void *rules[MEASURES]
    Py_ssize_t lengths[MEASURES]
    void *tenants[RATES]            # see `_find_tenants`

cdef bytes _ATOMIC = ATOMIC_PREFIX
cdef bytes _DATABASE = DATABASE_PREFIX
cdef bytes _ITEM = ITEM_PREFIX
cdef bytes _EXEMPT = Metering.EXEMPT.value
cdef bytes _GRANTED = Metering.GRANTED.value
cdef bytes _NOT_A_LOCK = Metering.NOT_A_LOCK.value
cdef Py_ssize_t _PREFIX_MAX = LIMIT_PREFIX_MAX
cdef Py_ssize_t _TENANTS_MAX = TENANTS_MAX_COUNT
cdef tuple _NAMES = ("reads", "writes", "bytes", "stored", "read-only")

__all__ = ["Gate", "PrefixRule"]


@cython.final
cdef class Tenant:
    """What this node knows of one tenant of one rule."""

    cdef bytes pattern
    cdef bytes name
    cdef double[RATES] backlog_ns
    cdef int64_t drained_ns         # when time was last subtracted from the backlogs
    cdef int64_t bulk_ns            # when a page was last admitted
    cdef int64_t[RATES] unreported
    cdef bint is_listed             # in `Gate.unreported`
    cdef int64_t[COUNTERS] used     # at this node, in the present window
    cdef double[COUNTERS] recent    # the same for each second of the last window

    cdef void drain(self, int64_t now_ns) noexcept:
        cdef int rate
        if now_ns == self.drained_ns:
            return
        for rate in range(RATES):
            self.backlog_ns[rate] = max(0.0, self.backlog_ns[rate] - (now_ns - self.drained_ns))
        self.drained_ns = now_ns

    cdef bint end_window(self, int64_t now_ns, double seconds) noexcept:
        """Begin a new window. Return whether the tenant is worth remembering."""
        cdef bint is_active = self.is_listed
        cdef int i
        self.drain(now_ns)
        for i in range(COUNTERS):
            is_active = is_active or self.used[i] != 0 or (i < RATES and self.backlog_ns[i] > 0)
            self.recent[i] = self.used[i] / seconds
            self.used[i] = 0
        return is_active


@cython.final
cdef class PrefixRule:
    """One limit, with the state of its tenants.

    Attributes:
        pattern: its name.
        limit: a `dynafast.protocol.prefix_limits.Limit`.
    """

    cdef readonly bytes pattern
    cdef readonly object limit
    cdef bytes head
    cdef uint8_t end                # the byte that ends a tenant; 0: the pattern has no wildcard
    cdef bint[MEASURES] sets
    cdef double[RATES] unit_ns      # the time for which a rate pays one unit
    cdef uint64_t since             # the timestamp at which this node got the limit
    cdef dict tenants
    cdef Tenant only                # the one of those, if the pattern has no wildcard; else None
    cdef int64_t[COUNTERS] total

    def __init__(self, bytes pattern not None, limit, uint64_t since):
        cdef int measure
        self.pattern = pattern
        self.limit = limit
        self.since = since
        self.tenants = {}
        self.head, end = split_pattern(pattern)
        self.end = end[0] if end else 0
        for measure, amount in enumerate(_amounts(limit)):
            self.sets[measure] = bool(amount)
            if amount and measure < RATES:
                self.unit_ns[measure] = <double>SECOND_NS / <double>amount

    def totals(self):
        """Return the reads, writes and bytes that this node has counted for the limit, and its refusals."""
        return tuple([max(0, self.total[i]) for i in range(COUNTERS)])

    def recent(self):
        """Return the same for each second of the last window, by tenant."""
        cdef Tenant tenant
        cdef dict found = {}
        cdef int i
        for tenant in self.tenants.values():
            found[tenant.name] = tuple([max(0, <int64_t>(tenant.recent[i] + 0.5)) for i in range(COUNTERS)])
        return found


cdef tuple _amounts(limit):
    """Return what a limit sets for each measure."""
    return limit.reads, limit.writes, limit.bytes_per_second, limit.stored, limit.read_only


@cython.final
cdef class Branch:
    """A node of the trie, with the rules whose heads end here."""

    cdef bytes labels               # the byte that leads to each child
    cdef list children
    cdef list rules                 # None: there are none

    def __cinit__(self):
        self.labels = b""
        self.children = []


@cython.final
cdef class Gate:
    """The limits of one node. *handler* tells the time."""

    def __cinit__(self):
        self.root = Branch()
        self.rules = {}
        self.full = {}
        self.unreported = []

    def __init__(self, Handler handler not None):
        self.handler = handler

    def use(self, dict rules not None):
        """Enforce these `PrefixRule` objects, by pattern. One that was in force before keeps its state."""
        cdef PrefixRule rule
        for rule in rules.values():
            if rule is None or rule.head is None:
                raise TypeError("each rule must be a PrefixRule that is set up")
        self.rules = rules
        self.root = Branch()
        self.tracked = 0
        for rule in rules.values():
            _insert(self.root, rule)
            if rule.end:
                self.tracked += len(rule.tenants)

    # ---- requests

    cdef object admit(self, bytes key, int64_t reads, int64_t writes, int64_t size):
        """Admit a request for a stored key."""
        cdef Match match
        if not _find(self, key, False, &match):
            return None
        return _admit(self, &match, reads, writes, size, is_granted=False)

    cdef object admit_get(self, Connection conn, bytes key):
        return self.admit(key, 1, 0, 0) if _is_checked(conn) else None

    cdef object admit_put(
        self, Connection conn, bytes key, object value, const uint8_t *write_id, const Options *options
    ):
        cdef Match match
        if value is None or options.touch or _has_mark(write_id, _EXEMPT):
            return None
        if not (_is_checked(conn) and _find(self, key, False, &match)):
            return None
        if options.retry:
            return _admit_retry(self, &match, options.sent)
        return _admit_write(self, &match, write_id, PyBytes_GET_SIZE(key) + len(value))

    cdef object admit_change(self, Connection conn, bytes key, Change change):
        """Admit a request for an atomic key. A read for update counts with the change that follows it."""
        cdef Match match
        if change.action == DELETE or change.action == EXPIRE or change.for_update or _has_mark(change.id, _EXEMPT):
            return None
        if not (_is_checked(conn) and _find(self, key, True, &match)):
            return None
        if not change.name:
            return None if change.unanswered else _admit(self, &match, 1, 0, 0, is_granted=False)
        if _renews_lock(change):
            return None
        if change.unanswered:
            return _admit_retry(self, &match, change.sent)
        return _admit_write(self, &match, change.id, PyBytes_GET_SIZE(key) + change.size())

    cdef object admit_range(self, Connection conn, bytes key, dict options):
        """Admit a range that begins at the stored *key*. Its rows count when they are sent."""
        if not _is_checked(conn) or "exempt" in options or "granted" in options:
            return None
        return self.admit(key, 1, 0, 0)

    def admit_all(self, list costs not None, *, bint is_bulk=False):
        """Admit all of some requests, or none. Each cost is ``(stored key or prefix, reads, writes, bytes)``."""
        cdef Match match
        cdef bytes key
        for key, reads, writes, _ in costs:
            if _find(self, key, False, &match):
                _find_tenants(self, &match)
                refusal = _blocked(self, &match) if writes else None
                refusal = refusal or _throttled(self, &match, reads, writes, is_bulk)
                if refusal is not None:
                    return refusal
        for key, reads, writes, size in costs:
            if _find(self, key, False, &match):
                _find_tenants(self, &match)
                _charge(self, &match, reads, writes, size, is_bulk)
        return None

    cpdef charge(self, bytes key, int64_t reads, int64_t writes, int64_t size):
        """Count work for a stored key or prefix. Negative numbers take back what was counted."""
        cdef Match match
        if _find(self, key, False, &match):
            _find_tenants(self, &match)
            _charge(self, &match, reads, writes, size, is_bulk=False)

    def page_count(self, bytes prefix not None):
        """Return how many records a page of a scan should read at most; 0: no limit covers its reads."""
        cdef Match match
        if not _find(self, prefix, False, &match):
            return 0
        if match.rules[READS] != NULL:
            return (<PrefixRule>match.rules[READS]).limit.reads
        return 0 if match.rules[BYTES] == NULL else PAGE_MAX_COUNT

    def stored_tenant(self, bytes key not None):
        """Return the pattern and the tenant whose stored bytes include a stored key; None if no limit counts them."""
        cdef Match match
        if not _find(self, key, False, &match) or match.rules[STORED] == NULL:
            return None
        return (<PrefixRule>match.rules[STORED]).pattern, _name(&match, STORED)

    # ---- between nodes

    def take_report(self, Py_ssize_t most):
        """Return up to *most* rows of what tenants have used since their last report, for `hear`."""
        cdef list rows = []
        cdef Tenant tenant
        cdef int rate
        for tenant in self.unreported[:most]:
            row = [tenant.pattern, tenant.name]
            for rate in range(RATES):
                row.append(max(0, tenant.unreported[rate]))
                tenant.unreported[rate] = min(0, tenant.unreported[rate])
            tenant.is_listed = False
            rows.append(tuple(row))
        del self.unreported[:most]
        return rows

    def hear(self, rows):
        """Count what another node has admitted: rows of ``(pattern, tenant, reads, writes, bytes)``."""
        cdef PrefixRule rule
        cdef Tenant tenant
        cdef int rate
        for row in rows:
            rule = self.rules.get(row[0])
            tenant = None if rule is None else _tenant_named(self, rule, row[1] if rule.end else rule.pattern)
            if tenant is not None:
                for rate in range(RATES):
                    tenant.backlog_ns[rate] += rule.unit_ns[rate] * <double>row[2 + rate]

    def sweep(self):
        """End the window over which the present use is measured, and forget the tenants that were idle in it."""
        cdef int64_t now_ns = self.handler.now_ns
        cdef double seconds = <double>max(1, now_ns - self.window_ns) / SECOND_NS
        cdef PrefixRule rule
        cdef Tenant tenant
        self.window_ns = now_ns
        for rule in self.rules.values():
            for tenant in list(rule.tenants.values()):
                if not tenant.end_window(now_ns, seconds):
                    del rule.tenants[tenant.name]
                    rule.only = None
                    self.tracked -= rule.end != 0


cdef int charge_response(Connection conn, bytes key, int64_t reads, int64_t size) except -1:
    """Count what a response for a stored key holds. Its coordinator does this, even if another node has relayed it."""
    gate = (<object>conn.handler).gate
    if gate is not None:
        (<Gate>gate).charge(key, reads, 0, size)
    return 0


cdef inline bint _is_checked(Connection conn) noexcept:
    """Whether a request enters the cluster here. A Redis connection admits whole commands, and not their requests."""
    return conn.role_code == CLIENT and type(conn) is Connection


cdef inline bint _has_mark(const uint8_t *write_id, bytes mark) noexcept:
    return write_id[0] == MARK and memcmp(write_id, PyBytes_AS_STRING(mark), PyBytes_GET_SIZE(mark)) == 0


cdef bint _renews_lock(Change change) except -1:
    if change.action != SET or not (change.version and change.ttl_ms):
        return False
    if _has_mark(change.id, _NOT_A_LOCK):
        return False
    return is_lock_id(change.argument) or may_be_unmarked_id(change.argument)


# ---- finding the rules of a key

cdef int _insert(Branch branch, PrefixRule rule) except -1:
    cdef Py_ssize_t i, child
    for i in range(len(rule.head)):
        label = rule.head[i:i + 1]
        child = branch.labels.find(label)
        if child < 0:
            child = len(branch.children)
            branch.labels += label
            branch.children.append(Branch())
        branch = branch.children[child]
    branch.rules = [*(branch.rules or ()), rule]
    return 0


cdef inline Py_ssize_t _skip(const uint8_t *key, Py_ssize_t size, bytes prefix) noexcept:
    """Return the length of *prefix* if the key begins with it, else 0."""
    cdef Py_ssize_t length = PyBytes_GET_SIZE(prefix)
    return length if size >= length and memcmp(key, PyBytes_AS_STRING(prefix), length) == 0 else 0


cdef Py_ssize_t _user_name(bytes key, bint atomic, const uint8_t **name) except -1:
    """Find the name in a stored key to which prefixes apply, and return its length.

    Items go by their key, or under the empty key by their own names. The rows of a table go by the table's name.
    *atomic*: the key is stored behind `ATOMIC_PREFIX`, which it does not have yet.
    """
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(key)
    cdef Py_ssize_t size = PyBytes_GET_SIZE(key)
    cdef Py_ssize_t skipped = 0 if atomic else _skip(at, size, _ATOMIC)
    cdef Py_ssize_t first, item
    cdef const uint8_t *slash
    at += skipped
    size -= skipped
    first = _skip(at, size, _DATABASE)
    if first and size > first:
        name[0] = at + first + 1
        return size - first - 1
    first = _skip(at, size, _ITEM)
    item = name_offset(at, size) if first else 0
    if item == first + 2:
        first = item
    elif item:
        size = item - 2
        slash = <const uint8_t *>memchr(at + first, ord("/"), size - first)
        if slash != NULL and at + size - slash > TABLE_ID_SIZE + 1 and slash[TABLE_ID_SIZE + 1] == ord("/"):
            if is_in_shard(_ATOMIC + key if atomic else key):
                size = slash - at
    name[0] = at + first
    return size - first


cdef bint _find(Gate gate, bytes key, bint atomic, Match *match) except -1:
    """Find the rules of a stored key, or of the prefix of a scan. Return whether it has any."""
    if key is None:
        raise TypeError("a key must be bytes")
    cdef const uint8_t *name = <const uint8_t *>PyBytes_AS_STRING(key)
    cdef Py_ssize_t size = PyBytes_GET_SIZE(key), depth = 0, i
    cdef void *branch = <void *>gate.root
    cdef const char *labels
    cdef const char *label
    cdef bint is_found = False
    if size and name[0] == MARK:
        size = _user_name(key, atomic, &name)
    memset(match, 0, sizeof(Match))
    match.name = name
    while True:
        if (<Branch>branch).rules is not None:
            for i in range(PyList_GET_SIZE((<Branch>branch).rules)):
                is_found |= _offer(match, <PrefixRule>PyList_GET_ITEM((<Branch>branch).rules, i), depth, size)
        if depth == size:
            return is_found
        labels = PyBytes_AS_STRING((<Branch>branch).labels)
        # Most branches have one child. The labels end with a zero byte, which no pattern has.
        if name[depth] and name[depth] == <uint8_t>labels[0]:
            label = labels
        else:
            label = <const char *>memchr(labels, name[depth], PyBytes_GET_SIZE((<Branch>branch).labels))
        if label == NULL:
            return is_found
        branch = <void *>PyList_GET_ITEM((<Branch>branch).children, label - labels)
        depth += 1


cdef inline bint _offer(Match *match, PrefixRule rule, Py_ssize_t depth, Py_ssize_t size) noexcept:
    """Let a rule whose head has *depth* bytes replace the less specific ones. Return whether it matches.

    The rule with the longer tenant is more specific, and among equals that with the longer head, which comes later.
    """
    cdef Py_ssize_t length = depth
    cdef const uint8_t *end
    cdef int measure
    if rule.end:
        end = <const uint8_t *>memchr(match.name + depth, rule.end, min(size - depth, _PREFIX_MAX))
        if end == NULL:
            return False
        length = end + 1 - match.name
    for measure in range(MEASURES):
        if rule.sets[measure] and length >= match.lengths[measure]:
            match.rules[measure] = <void *>rule
            match.lengths[measure] = length
    return True


cdef inline bytes _name(Match *match, int measure):
    """Return the tenant to which a measure applies."""
    if not (<PrefixRule>match.rules[measure]).end:
        return (<PrefixRule>match.rules[measure]).pattern
    return PyBytes_FromStringAndSize(<const char *>match.name, match.lengths[measure])


cdef Tenant _tenant_named(Gate gate, PrefixRule rule, bytes name):
    """Return the state of a tenant as of now; None if there are too many. Idle ones make way within two windows."""
    cdef Tenant tenant = rule.tenants.get(name)
    if tenant is None:
        if rule.end and gate.tracked >= _TENANTS_MAX:
            return None
        tenant = Tenant.__new__(Tenant)
        tenant.pattern = rule.pattern
        tenant.name = name
        tenant.bulk_ns = gate.handler.now_ns
        rule.tenants[name] = tenant
        rule.only = None if rule.end else tenant
        gate.tracked += rule.end != 0
    tenant.drain(gate.handler.now_ns)
    return tenant


cdef inline int _find_tenants(Gate gate, Match *match) except -1:
    """Give a match the `Tenant` of each rate, as of now. It stays NULL if there is none."""
    cdef void *rule = NULL
    cdef void *tenant = NULL
    cdef int rate
    for rate in range(RATES):
        if match.rules[rate] == NULL:
            continue
        if match.rules[rate] != rule:
            rule = match.rules[rate]
            if (<PrefixRule>rule).only is not None:
                tenant = <void *>(<PrefixRule>rule).only
                (<Tenant>tenant).drain(gate.handler.now_ns)
            else:
                found = _tenant_named(gate, <PrefixRule>rule, _name(match, rate))
                tenant = NULL if found is None else <void *>found
        match.tenants[rate] = tenant
    return 0


# ---- deciding

cdef inline object _admit(Gate gate, Match *match, int64_t reads, int64_t writes, int64_t size, bint is_granted):
    _find_tenants(gate, match)
    refusal = _blocked(gate, match) if writes else None
    if refusal is None and not is_granted:
        refusal = _throttled(gate, match, reads, writes, is_bulk=False)
    if refusal is None:
        _charge(gate, match, reads, writes, size, is_bulk=False)
    return refusal


cdef object _admit_write(Gate gate, Match *match, const uint8_t *write_id, int64_t size):
    """Admit a write. If its client sends it here again, for example after ``late``, it does not count again."""
    cdef uint64_t name = hash_id(write_id)
    if gate.counted[name % COUNTED_MAX] == name:
        return _blocked(gate, match)
    refusal = _admit(gate, match, 0, 1, size, _has_mark(write_id, _GRANTED))
    if refusal is None:
        gate.counted[name % COUNTED_MAX] = name
    return refusal


cdef object _admit_retry(Gate gate, Match *match, uint64_t sent):
    """Let the retry of a write pass, since its first attempt has counted, and may have been applied.

    Only a write that was first sent well after its prefix became read-only is refused again.
    """
    if match.rules[READ_ONLY] != NULL and sent > (<PrefixRule>match.rules[READ_ONLY]).since + ms_to_time(SPREAD_MS):
        return _blocked(gate, match)
    return None


cdef object _blocked(Gate gate, Match *match):
    """Return the error for a write of a tenant that is read-only or stores too much; else None."""
    if match.rules[READ_ONLY] != NULL:
        details = _note_refusal(gate, match, READ_ONLY)
        return LimitError(f"{details['prefix']} is read-only: nothing was written", details)
    if match.rules[STORED] == NULL or not gate.full:
        return None
    bound = (<PrefixRule>match.rules[STORED]).limit.stored
    if gate.full.get(_name(match, STORED)) != bound:
        return None
    details = _note_refusal(gate, match, STORED)
    cause = f"{details['prefix']} stores more than its limit of {size_text(bound)}"
    return LimitError(f"{cause}: nothing was written. Delete some of its data, or raise the limit", details)


cdef inline object _throttled(Gate gate, Match *match, bint reads, bint writes, bint is_bulk):
    """Return the error for a request of a tenant that has exhausted one of its rates; else None."""
    cdef void *tenant
    cdef double burst_ns
    cdef bint is_overdue
    cdef int rate
    for rate in range(RATES):
        tenant = match.tenants[rate]
        if tenant == NULL or (rate == READS and not reads) or (rate == WRITES and not writes):
            continue
        burst_ns = BURST_NS
        if is_bulk:
            is_overdue = gate.handler.now_ns - (<Tenant>tenant).bulk_ns >= BULK_WAIT_NS
            burst_ns = burst_ns + SECOND_NS if is_overdue else <double>BULK_BURST_NS
        if (<Tenant>tenant).backlog_ns[rate] >= burst_ns:
            return _rate_error(gate, match, rate, (<Tenant>tenant).backlog_ns[rate] - burst_ns + RETRY_MARGIN_NS)
    return None


cdef object _rate_error(Gate gate, Match *match, int rate, double wait_ns):
    cdef dict details = _note_refusal(gate, match, rate)
    details["retry_after_ms"] = <int64_t>min(wait_ns / 1_000_000, 2.0 ** 53)
    amount = size_text(details["amount"]) if rate == BYTES else f"{details['amount']} {_NAMES[rate]}"
    return ThrottledError(f"{details['prefix']} is limited to {amount} a second: nothing was done", details)


cdef dict _note_refusal(Gate gate, Match *match, int measure):
    """Count a refusal, and return the details of its error."""
    cdef PrefixRule rule = <PrefixRule>match.rules[measure]
    cdef Tenant tenant = _tenant_named(gate, rule, _name(match, measure))
    cdef dict details = {"prefix": key_text(_name(match, measure)), "limit": _NAMES[measure]}
    rule.total[REFUSED] += 1
    if tenant is not None:
        tenant.used[REFUSED] += 1
    if measure != READ_ONLY:
        details["amount"] = _amounts(rule.limit)[measure]
    if rule.limit.expires_ms:
        details["expires_ms"] = rule.limit.expires_ms
    return details


cdef inline int _charge(Gate gate, Match *match, int64_t reads, int64_t writes, int64_t size, bint is_bulk) except -1:
    cdef PrefixRule rule
    cdef Tenant tenant
    cdef int64_t amount
    cdef int rate
    for rate in range(RATES):
        amount = reads if rate == READS else writes if rate == WRITES else size
        if match.tenants[rate] == NULL or not (amount or is_bulk):
            continue
        tenant = <Tenant>match.tenants[rate]
        rule = <PrefixRule>match.rules[rate]
        rule.total[rate] += amount
        tenant.used[rate] += amount
        tenant.unreported[rate] += amount
        tenant.backlog_ns[rate] = max(0.0, tenant.backlog_ns[rate] + amount * rule.unit_ns[rate])
        if is_bulk:
            tenant.bulk_ns = gate.handler.now_ns
        if not tenant.is_listed and tenant.unreported[rate] * rule.unit_ns[rate] >= gate.report_ns:
            tenant.is_listed = True
            gate.unreported.append(tenant)
    return 0
