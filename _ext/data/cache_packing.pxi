# Part of cache.pyx: shrinks the beginning of a record, which is mostly zeros and repeated timestamps.
#
# Source: LZ77, with tokens as in LZ4. A token has two counts of four bits. That many literal bytes follow it, and then
# a *repeat* of earlier bytes, which one byte names by their distance. The distance 0 stands for zeros. After the token
# END, the rest of the record follows as it is. So a value costs no more than its copy, whatever its size.

cdef enum:
    END = 0
    HEAD_MAX = 255                  # bytes of a record that are packed, so that each distance fits a byte
    PACKED_MAX = 2 * HEAD_MAX       # more than these can take when they are packed
    COUNT_MAX = 15
    REPEAT_MIN = 4                  # bytes that the count 1 stands for; the count 0 means that there is no repeat
    REPEAT_MAX = REPEAT_MIN + COUNT_MAX - 1
    LITERALS_MAX = 24               # after so many bytes without a repeat, the value has begun


cdef struct Head:                   # the packed beginning of a record
    Py_ssize_t size                 # of `packed`, with its END
    Py_ssize_t covered              # bytes of the record that it stands for
    uint8_t[PACKED_MAX] packed


cdef inline uint32_t _word_at(const uint8_t *at) noexcept:
    cdef uint32_t word
    memcpy(&word, at, REPEAT_MIN)
    return word


cdef void _pack(const uint8_t *stored, Py_ssize_t size, Head *head) noexcept:
    """Pack the beginning of the *size* bytes at *stored*."""
    cdef uint8_t[256] places        # for each hash of four bytes, where those last began
    cdef uint8_t *place
    cdef Py_ssize_t at = 0, end = min(size, <Py_ssize_t>HEAD_MAX)
    cdef Py_ssize_t distance, longest, length
    cdef uint32_t word
    memset(places, 0, sizeof(places))
    head.size = head.covered = 0
    while at + REPEAT_MIN <= end and at - head.covered < LITERALS_MAX:
        word = _word_at(stored + at)
        place = &places[<uint32_t>(word * 0x9E3779B1u) >> 24]
        distance = 0 if word == 0 else at - place[0]
        place[0] = <uint8_t>at
        if word != 0 and (distance < REPEAT_MIN or _word_at(stored + at - distance) != word):
            at += 1
            continue
        # A repeat does not overlap the bytes that it repeats, so it can be copied in one piece.
        longest = min(end - at, distance or REPEAT_MAX, <Py_ssize_t>REPEAT_MAX)
        length = REPEAT_MIN
        while length < longest and stored[at + length] == (stored[at + length - distance] if distance else 0):
            length += 1
        if at - head.covered > COUNT_MAX:
            _add_token(head, stored, COUNT_MAX, repeated=0, distance=0)
        _add_token(head, stored, at - head.covered, length, distance)
        at += length
    head.packed[head.size] = END
    head.size += 1


cdef inline void _add_token(
    Head *head, const uint8_t *stored, Py_ssize_t literals, Py_ssize_t repeated, Py_ssize_t distance
) noexcept:
    head.packed[head.size] = <uint8_t>(literals << 4 | (repeated - REPEAT_MIN + 1 if repeated else 0))
    memcpy(head.packed + head.size + 1, stored + head.covered, literals)
    head.size += 1 + literals
    head.covered += literals + repeated
    if repeated:
        head.packed[head.size] = <uint8_t>distance
        head.size += 1


cdef void unpack(const Kept *kept, uint8_t *stored) noexcept:
    """Write the ``kept.size`` bytes of a record to *stored*."""
    cdef const uint8_t *at = kept.data
    cdef uint8_t *to = stored
    cdef Py_ssize_t literals, repeated
    if kept.is_packed and kept.size:
        while at[0] != END:
            literals = at[0] >> 4
            repeated = at[0] & COUNT_MAX
            memcpy(to, at + 1, literals)
            to += literals
            at += 1 + literals
            if repeated:
                repeated += REPEAT_MIN - 1
                if at[0]:
                    memcpy(to, to - at[0], repeated)
                else:
                    memset(to, 0, repeated)
                to += repeated
                at += 1
        at += 1
    memcpy(to, at, kept.size - (to - stored))


cdef bytes unpacked(const Kept *kept):
    """Return the bytes of a record."""
    cdef bytes stored = PyBytes_FromStringAndSize(NULL, kept.size)
    unpack(kept, <uint8_t *>PyBytes_AS_STRING(stored))
    return stored
