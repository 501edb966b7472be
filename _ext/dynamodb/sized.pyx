"""Items with their size. A large one is held as JSON, since parsed it can take 200 times its size."""

from orjson import Fragment, dumps, loads

from libc.string cimport strchr, strncmp

__all__ = ["PARSED_MAX", "Sized", "checked_json", "forget_parsed", "item_in"]

PARSED_MAX = 4096                       # size of the largest item that is held parsed

cdef enum:
    HEAD_SIZE = 11                      # of an envelope: its kind, and the length and size of its item
    LEVELS_MAX = 68                     # of JSON, in a stream record with the deepest item

# The JSON and the attributes of the last two large items, since a write works on an old item and a new one.
# They are found by the identity of their JSON: hashing it would cost as much as parsing a long text.
cdef tuple _newer = (None, None)
cdef tuple _older = (None, None)


def forget_parsed():
    """Free the large items that were last used."""
    global _newer, _older
    _newer = _older = (None, None)


cdef object _remember(bytes json, attributes):
    global _newer, _older
    if _newer[0] is not json:
        _older = _newer
        _newer = (json, attributes)
    return attributes


cdef object _parse(bytes json):
    if _newer[0] is json:
        return _newer[1]
    return _remember(json, _older[1] if _older[0] is json else loads(json))


cdef class Sized:
    """An item, given parsed or as JSON, with its size by Amazon's rules. JSON is parsed only when that is needed."""

    cdef readonly Py_ssize_t size
    cdef bytes _json
    cdef object _parsed

    def __init__(self, attributes, Py_ssize_t size):
        self.size = size
        if isinstance(attributes, bytes):
            self._json = attributes
        elif size > PARSED_MAX:
            self._json = dumps(attributes)
            _remember(self._json, attributes)
        else:
            self._parsed = attributes

    @property
    def attributes(self):
        """The parsed item. Whoever works on many items must not keep it."""
        if self._parsed is None and self.size <= PARSED_MAX:
            self._parsed = loads(self._json)
        return _parse(self._json) if self._parsed is None else self._parsed

    @property
    def json(self):
        """The item as JSON."""
        return self._json or dumps(self._parsed)

    @property
    def shown(self):
        """The item for a response."""
        return Fragment(checked_json(self._json)) if self._json else self._parsed

    def __eq__(self, other):
        if not isinstance(other, Sized):
            return NotImplemented
        return self.size == other.size and (self.json == other.json or self.attributes == other.attributes)

    def __hash__(self):
        return self.size

    def __repr__(self):
        return f"Sized({self.json!r}, {self.size})"


def item_in(bytes value not None):
    """Return the item in the envelope of a state, without decoding the rest."""
    if len(value) < HEAD_SIZE:
        raise ValueError("the envelope of an item is truncated")
    cdef const unsigned char *head = value
    cdef Py_ssize_t length = _number_at(head + 3)
    return Sized(value[HEAD_SIZE:HEAD_SIZE + length], _number_at(head + 7)) if length else None


cdef Py_ssize_t _number_at(const unsigned char *at) noexcept:
    return <Py_ssize_t>at[0] << 24 | at[1] << 16 | at[2] << 8 | at[3]


cpdef bytes checked_json(bytes stored):
    """Return a JSON object that may go into a response unparsed. Other programs can store anything: `ValueError`."""
    cdef const char *start = stored
    if start[0] == c'{' and len(stored) > 2 and _skip_value(start, LEVELS_MAX) == start + len(stored):
        if stored.isascii() or stored.decode():
            return stored
    if type(parsed := loads(stored)) is not dict or not parsed:
        raise ValueError("a stored item or stream record is not a JSON object with members")
    return dumps(parsed)


# These skip JSON as orjson writes items, and return NULL for anything else. A zero byte follows the text's end.

cdef const char *_skip_string(const char *at) noexcept:
    if at[0] != c'"':
        return NULL
    while True:
        at += 1
        if at[0] == c'"':
            return at + 1
        if <unsigned char>at[0] < c' ':
            return NULL
        if at[0] == c'\\':
            at += 1
            if not (at[0] and strchr('"\\bfnrt', at[0])):
                if strncmp(at, "u00", 3) or not (c'0' <= at[3] <= c'1' and at[4] and strchr("0123456789abcdef", at[4])):
                    return NULL


cdef const char *_skip_value(const char *at, int levels) noexcept:
    cdef char end = c'}' if at[0] == c'{' else c']'
    if at[0] == c'"':
        return _skip_string(at)
    if at[0] != c'{' and at[0] != c'[':
        return at + 4 if not strncmp(at, "true", 4) else at + 5 if not strncmp(at, "false", 5) else NULL
    if at[1] == end:
        return at + 2
    while levels:
        if end == c'}' and ((at := _skip_string(at + 1)) == NULL or at[0] != c':'):
            break
        if (at := _skip_value(at + 1, levels - 1)) == NULL or at[0] != c',':
            return at + 1 if at != NULL and at[0] == end else NULL
    return NULL
