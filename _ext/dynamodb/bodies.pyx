"""Measures the JSON of a request before it is parsed. `dynafast.dynamodb.serving.bodies` sets the bounds."""

from libc.string cimport memchr

__all__ = ["count_values"]


def count_values(bytes text not None):
    """Return a measure of what it costs to parse and check JSON, without parsing it.

    Objects and arrays count one. Numbers count two, and so does any other member that is not an object. No item counts
    more than twice its size by Amazon's rules. The text need not be valid.
    """
    cdef const char *at = text
    cdef const char *end = at + len(text)
    cdef Py_ssize_t count = 0
    cdef bint follows_object = False
    while at < end:
        if at[0] == c'"':
            count += end - at > 2 and at[1] == c'N' and at[2] == c'"'
            at = _closing_quote(at, end)
            if at == NULL:
                break
        elif at[0] == c'}':
            follows_object = True
        elif at[0] == c']':
            follows_object = False
        elif at[0] == c',':
            count += 0 if follows_object else 2
            follows_object = False
        elif at[0] == c'{' or at[0] == c'[':
            count += 1
            follows_object = False
        at += 1
    return count


cdef const char *_closing_quote(const char *at, const char *end) noexcept:
    """Return where the string that begins at *at* ends; NULL: it does not."""
    cdef const char *escapes
    while True:
        at = <const char *>memchr(at + 1, c'"', end - at - 1)
        if at == NULL:
            return NULL
        # This loop stops at the previous quote at the latest, so no byte is passed twice.
        escapes = at
        while (escapes - 1)[0] == c'\\':
            escapes -= 1
        if (at - escapes) % 2 == 0:
            return at
