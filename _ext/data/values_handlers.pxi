# Part of values.pyx: the handlers of the most frequent commands. Their rows are in `dynafast.core.redis.strings` and
# `dynafast.core.redis.keys`, and the first line of a docstring is the command's summary.

from libc.stdint cimport INT64_MAX, INT64_MIN, uint64_t

cdef enum Option:                   # of SET and GETEX, as bits
    NX = 1
    XX = 2
    GET = 4
    KEEPTTL = 8
    PERSIST = 16
    EX = 32
    PX = 64
    EXAT = 128
    PXAT = 256
    TIMED = EX | PX | EXAT | PXAT   # these are followed by a number
    EXPIRY = TIMED | KEEPTTL | PERSIST

cdef dict _OPTIONS = {
    b"NX": NX, b"XX": XX, b"GET": GET, b"KEEPTTL": KEEPTTL, b"PERSIST": PERSIST,
    b"EX": EX, b"PX": PX, b"EXAT": EXAT, b"PXAT": PXAT,
}
cdef str _NOT_INTEGER = "value is not an integer or out of range"

# ---- numbers


cdef int64_t _parse(bytes word, str problem=_NOT_INTEGER) except? -1:
    cdef const unsigned char *text = word
    cdef Py_ssize_t size = len(word), first = text[0] == c"-", i
    cdef uint64_t number = 0
    if not 0 < size - first <= 19 or (text[first] == c"0" and size > 1):
        raise CommandError(problem)
    for i in range(first, size):
        if not c"0" <= text[i] <= c"9":
            raise CommandError(problem)
        number = 10 * number + (text[i] - c"0")
    if number > <uint64_t>INT64_MAX + first:
        raise CommandError(problem)
    return <int64_t>(-number if first else number)


def integer(bytes word not None, str problem=_NOT_INTEGER, *, int64_t least=INT64_MIN):
    """Parse a 64-bit integer in its shortest decimal form, not below *least*. Raises CommandError with *problem*."""
    cdef int64_t number = _parse(word, problem)
    if number < least:
        raise CommandError(problem)
    return number


cpdef int64_t added(int64_t number, int64_t more) except? -1:
    """Return the sum of two integers. Raises CommandError if it does not fit 64 bits."""
    if number > INT64_MAX - more if more > 0 else number < INT64_MIN - more:
        raise CommandError("increment or decrement would overflow")
    return number + more


cdef int _check_unit(int64_t unit) except -1:
    if unit < 1:                    # C divides by it
        raise ValueError(f"a unit has at least one millisecond, got {unit}")
    return 0


cdef int64_t _time_after(int64_t base, int64_t number, int64_t unit, str name) except? -1:
    """Return the time that is *number* units after *base*, all in milliseconds. Raises CommandError on overflow."""
    _check_unit(unit)
    if number > (INT64_MAX - base) // unit or (unit > 1 and number < -(INT64_MAX // unit)):
        raise _invalid_expiry(name)
    return number * unit + base


cdef object _invalid_expiry(str name):
    return CommandError(f"invalid expire time in '{name}' command")


# ---- the options of SET and GETEX


cdef int _options_of(list words, Py_ssize_t at, int allowed, Py_ssize_t *time) except -1:
    """Return the options from position *at* on, and set *time* to the position of their number. Options may repeat."""
    cdef int options = 0, option
    while at < len(words):
        option = _OPTIONS.get(words[at]) or _OPTIONS.get((<bytes>words[at]).upper(), 0)
        at += 1
        if option & TIMED:
            time[0] = at
            at += 1
        if not option & allowed or at > len(words) or (option & EXPIRY and options & EXPIRY & ~option):
            raise syntax_error()
        options |= option
    if options & NX and options & XX:
        raise syntax_error()
    return options


cdef int64_t _expiry(Value value, int options, bytes word, str name) except -1:
    """Return the expiry that an option of `TIMED` and its number name."""
    cdef int64_t number = _parse(word)
    if number <= 0:
        raise _invalid_expiry(name)
    return _time_after(value.now if options & (EX | PX) else 0, number, 1000 if options & (EX | EXAT) else 1, name)


cdef bint is_blind(list operation) except -1:
    """Whether an operation replaces the value whatever it is. Raises CommandError for a SET with malformed options."""
    cdef Py_ssize_t time
    if operation[0] == b"SET":
        return not _options_of(operation, 2, ~PERSIST, &time) & ~TIMED
    return operation[0] == b"SETEX" or operation[0] == b"PSETEX"


# ---- strings


def get(Value value not None, list args):
    """Return a string."""
    return value.string()


def length(Value value not None, list args):
    """Return the length of a string."""
    return len(value.string() or b"")


def set_(Value value not None, list args not None):
    """Write a string."""
    cdef Py_ssize_t time = 0
    cdef int options = _options_of(args, 1, ~PERSIST, &time)
    end = None
    if options & TIMED:
        end = _expiry(value, options, args[time], "set")
    old = value.string() if options & GET else None
    if options & (XX if value.data is None else NX):
        return old
    value.set_string(args[0])
    if not options & KEEPTTL:
        value.expire(end)
    return old if options & GET else "OK"


def set_expiring(Value value not None, list args not None, bytes option, str name):
    """Write a string that expires."""
    end = _expiry(value, _OPTIONS[option], args[0], name)
    value.set_string(args[1])
    value.expire(end)
    return "OK"


def get_expire(Value value not None, list args not None):
    """Return a string and change its expiry."""
    cdef Py_ssize_t time = 0
    cdef int options = _options_of(args, 0, TIMED | PERSIST, &time)
    old = value.string()
    if old is not None and options & TIMED:
        value.expire(_expiry(value, options, args[time], "getex"))
    elif options and value.end:
        value.expire(None)
    return old


def increment(Value value not None, list args not None, int sign):
    """Add to an integer, or subtract from it."""
    cdef int64_t more = _parse(args[0]) if args else 1
    if more == INT64_MIN and sign < 0:
        raise CommandError("decrement would overflow")
    old = value.string()
    total = <object>added(0 if old is None else _parse(old), sign * more)
    value.set_string(b"%d" % total)
    return total


# ---- keys of any type


def delete_one(Value value not None, list args):
    """Delete one key."""
    cdef int existed = value.data is not None
    value.delete()
    return existed


def exists_one(Value value not None, list args):
    """Tell whether one key exists."""
    return 0 if value.data is None else 1


def expire(Value value not None, list args not None, int64_t unit, bint absolute, str name):
    """Set the expiry of a key."""
    cdef bint nx = False, xx = False, gt = False, lt = False
    cdef int64_t end
    cdef bytes word, condition
    for word in args[1:]:
        condition = word.upper()
        if condition not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"Unsupported option {shown(word)}")
        nx, xx = nx or condition == b"NX", xx or condition == b"XX"
        gt, lt = gt or condition == b"GT", lt or condition == b"LT"
    if nx and (xx or gt or lt):
        raise CommandError("NX and XX, GT or LT options at the same time are not compatible")
    if gt and lt:
        raise CommandError("GT and LT options at the same time are not compatible")
    end = _time_after(0 if absolute else value.now, _parse(args[0]), unit, name)
    if value.data is None:
        return 0
    if (nx or (gt and end <= value.end) or (lt and end >= value.end)) if value.end else (xx or gt):
        return 0
    value.expire(end)
    return 1


def time_left(Value value not None, list args, int64_t unit, bint absolute):
    """Return when a key expires, or the time until then."""
    _check_unit(unit)
    if value.data is None:
        return -2
    if not value.end:
        return -1
    return ((value.end if absolute else max(0, value.end - value.now)) + unit // 2) // unit
