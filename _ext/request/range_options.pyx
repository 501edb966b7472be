"""What the key and the options of RANGE and SLOPPY_RANGE mean (docs/reference/protocol.md, "RANGE").

Each function raises RequestError for a request that it cannot take. Call `checked_options` before the others.
"""

from dynafast.errors import AccessDeniedError, BadRequestError, TooLargeError
from dynafast.protocol.limits import (
    AHEAD_MAX_COUNT,
    ITEM_KEY_MAX,
    KEY_MAX,
    RANGE_MAX,
    RANGE_MAX_COUNT,
    SEATS_MAX_COUNT,
    TIMEOUT_MAX_MS,
)
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.tables import DENIED, ends_before_id, shard_of

from dynafast._ext.keys cimport item_key
from dynafast._ext.request.page cimport cursor_name
from dynafast._ext.request.slices cimport new_span

cdef enum:
    PAGE_SIZE = 1024 * 1024         # without the option ``bytes``

cdef frozenset _FLAGS = frozenset({"atomic", "reverse", "majority"})
cdef frozenset _STRINGS = frozenset({"start", "stop", "prefix", "cursor"})
cdef dict _NUMBERS = {
    "limit": (1, RANGE_MAX_COUNT),
    "bytes": (1, RANGE_MAX),
    "r": (1, SEATS_MAX_COUNT),
    "pr": (1, SEATS_MAX_COUNT),
    "timeout": (1, TIMEOUT_MAX_MS),
    "time": (0, 2**64 - 1),
}
cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _ITEM_KEY_MAX = ITEM_KEY_MAX

__all__ = ["successor"]


cdef dict checked_options(object options):
    """Return the options without those that are null."""
    cdef dict given = {}
    if options is None:
        return given
    if not isinstance(options, dict):
        raise BadRequestError("options must be a map or null")
    for name, value in (<dict>options).items():
        if value is not None:
            _check_option(name, value)
            given[name] = value
    if "ahead" in given and not given.get("atomic"):
        raise BadRequestError("option ahead needs the option atomic")
    return given


cdef int _check_option(object name, object value) except -1:
    cdef tuple bounds = _NUMBERS.get(name)
    if bounds is not None:
        low, high = bounds
        if type(value) is not int or not low <= value <= high:
            raise BadRequestError(f"option {name} must be an integer in {low}..{high}")
    elif name in _STRINGS:
        if not isinstance(value, bytes):
            raise BadRequestError(f"option {name} must be a byte string")
        if len(<bytes>value) > _KEY_MAX:
            raise TooLargeError(f"option {name} must have at most {KEY_MAX} bytes")
    elif name == "rows":
        if value not in ("count", "contexts"):
            raise BadRequestError("option rows must be count or contexts")
    elif name == "ahead":
        _check_ahead(value)
    elif name not in _FLAGS:
        raise BadRequestError(f"RANGE has no option {name!r:.40}")
    elif value is not True and value is not False:
        raise BadRequestError(f"option {name} must be a boolean")
    return 0


cdef int _check_ahead(object keys) except -1:
    if type(keys) is not list or len(<list>keys) > AHEAD_MAX_COUNT:
        raise BadRequestError(f"option ahead must be an array of at most {AHEAD_MAX_COUNT} keys")
    for key in <list>keys:
        if type(key) is not bytes:
            raise BadRequestError("the keys of option ahead must be byte strings")
        _stored_key(key, True)
    return 0


cdef int check_sloppy(dict options) except -1:
    """Refuse the options that a SLOPPY_RANGE cannot have."""
    if options.get("atomic") or options.get("majority") or "pr" in options:
        raise BadRequestError("options atomic, majority and pr exclude fallbacks: send RANGE, not SLOPPY_RANGE")
    return 0


cdef dict permitted_options(bytes key, dict options, bytes prefix):
    """Return the options for a caller whose token has *prefix*. Under the empty key, that applies to the items."""
    cdef bytes wanted = key or options.get("prefix", b"")
    cdef bint may_look_ahead = all([other.startswith(prefix) for other in options.get("ahead", ())])
    if may_look_ahead and wanted.startswith(prefix):
        if _is_of_other_table(key, options, prefix):
            raise AccessDeniedError(DENIED, code="forbidden")
        return options
    if may_look_ahead and not key and prefix.startswith(wanted):
        return {**options, "prefix": prefix}
    raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")


cdef bint _is_of_other_table(bytes key, dict options, bytes prefix) except -1:
    """Whether a range reads a table whose keys have a token's *prefix*, although its name has not."""
    if b"/" not in prefix or not options.get("atomic") or not ends_before_id(prefix):
        return False
    return any([shard_of(one) for one in (key, *options.get("ahead", ()))])


cdef bytes stored_key(bytes key, dict options):
    """Return what the stored keys of the wanted items begin with."""
    return _stored_key(key, options.get("atomic", False))


cdef bytes _stored_key(bytes key, bint is_atomic):
    cdef bytes stored = item_key(key, b"")
    if len(stored) > _ITEM_KEY_MAX:
        raise TooLargeError(f"a key with items must have at most {ITEM_KEY_MAX} bytes, as encoded")
    return ATOMIC_PREFIX + stored if is_atomic else stored


cdef int seats_needed(RequestTable table, dict options) except -1:
    """Return how many seats must respond."""
    cdef int need = options.get("r", table.read_quorum)
    cdef int primaries = options.get("pr", 0)
    if options.get("atomic"):
        if "r" in options or "pr" in options:
            raise BadRequestError("options r and pr do not apply to atomic items, which are read from a majority")
        return table.voters.quorums.majority
    if options.get("majority"):
        need = max(need, table.local_view.quorums.majority)
    return max(need, primaries)


cdef Span span_of(bytes stored, dict options):
    """Return the span that the bounds, the prefix and the cursor leave."""
    cdef bytes start = options.get("start", b"")
    cdef bytes stop = options.get("stop")
    cdef bytes prefix = options.get("prefix")
    cdef bytes cursor = options.get("cursor")
    cdef bint reverse = options.get("reverse", False)
    if stop is not None and start > stop:
        raise BadRequestError("start must not be above stop: they are the low and high bound, also with reverse")
    if prefix:
        start = max(start, prefix)
        stop = _lower(stop, _above(prefix))
    if cursor is not None and reverse:
        stop = _lower(stop, cursor_name(cursor, stored, reverse))
    elif cursor is not None:
        start = max(start, successor(cursor_name(cursor, stored, reverse)))
    limit = options.get("limit", RANGE_MAX_COUNT)
    return new_span(stored, start, stop, reverse, limit, options.get("bytes", PAGE_SIZE))


cdef Span atomic_span(bytes key):
    """Return the span of all atomic items of a key."""
    return new_span(_stored_key(key, True), b"", None, False, 1, PAGE_SIZE)


def successor(bytes name not None):
    """Return the lowest name above *name*. An injected bug replaces this function, so it is no ``cdef``."""
    return name + b"\0"


cdef bytes _above(bytes prefix):
    """Return the lowest name above all that begin with *prefix*; None if there is none."""
    cdef Py_ssize_t last = len(prefix) - 1
    cdef unsigned char byte
    while last >= 0 and prefix[last] == 0xFF:
        last -= 1
    if last < 0:
        return None
    byte = prefix[last] + 1
    return prefix[:last] + (<char *>&byte)[:1]


cdef bytes _lower(bytes stop, bytes other):
    return other if stop is None else stop if other is None else min(stop, other)
