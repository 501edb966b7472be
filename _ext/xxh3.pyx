"""XXH3-64, the hash of keys, records and stored values, for callers that have no Python object to hash.

Source: the specification of XXH3 (xxhash.com). This module hashes input of up to `OWN_MAX` bytes itself, because a call
of the library `xxhash` makes three objects, which costs more than the hash. Longer input goes to the library, which
uses the widest vector instructions of each CPU.
"""

from xxhash import xxh3_64_intdigest

from libc.string cimport memcpy

cdef extern from *:
    ctypedef unsigned long long uint128_t "unsigned __int128"

    # Each name stands for its literal, so that the compiler can compute with it.
    const uint64_t PRIME_1 "0x9E3779B185EBCA87ULL"
    const uint64_t PRIME_2 "0xC2B2AE3D27D4EB4FULL"
    const uint64_t PRIME_3 "0x165667B19E3779F9ULL"
    const uint64_t PRIME_4 "0x85EBCA77C2B2AE63ULL"
    const uint64_t PRIME_5 "0x27D4EB2F165667C5ULL"
    const uint64_t PRIME_MX1 "0x165667919E3779F9ULL"
    const uint64_t PRIME_MX2 "0x9FB21C651E98DF25ULL"
    const uint64_t PRIME32_1 "0x9E3779B1ULL"
    const uint64_t PRIME32_2 "0x85EBCA77ULL"
    const uint64_t PRIME32_3 "0xC2B2AE3DULL"

    uint64_t _swapped "__builtin_bswap64"(uint64_t x) noexcept nogil

cdef extern from "Python.h":
    enum:
        PY_LITTLE_ENDIAN
        PyBUF_READ
    object PyMemoryView_FromMemory(char *data, Py_ssize_t size, int flags)

cdef enum:
    SECRET_WORDS = 24
    SECRET_SIZE = 8 * SECRET_WORDS
    END_OFFSET = 136 - 17           # in the secret: for the last 16 bytes of an input of 129 to 240 bytes
    LATE_OFFSET = 3                 # in the secret: for the ninth group of 16 bytes and those after it
    LANES = 8                       # longer input is cut into stripes, with a word for each lane
    STRIPE_SIZE = 8 * LANES
    BLOCK_STRIPES = 16              # after so many stripes, the lanes are scrambled
    LAST_OFFSET = SECRET_SIZE - STRIPE_SIZE - 7     # in the secret: for the last stripe
    MERGE_OFFSET = 11               # in the secret: for adding the lanes up

ctypedef uint64_t (*Hasher)(const uint8_t *, Py_ssize_t, uint64_t) noexcept nogil

__all__ = ["xxh3_64"]


cdef inline const uint8_t *_secret(Py_ssize_t offset) noexcept nogil:
    """Return XXH3's default secret, from *offset* on."""
    cdef const char *secret = (
        b"\xb8\xfe\x6c\x39\x23\xa4\x4b\xbe\x7c\x01\x81\x2c\xf7\x21\xad\x1c\xde\xd4\x6d\xe9\x83\x90\x97\xdb"
        b"\x72\x40\xa4\xa4\xb7\xb3\x67\x1f\xcb\x79\xe6\x4e\xcc\xc0\xe5\x78\x82\x5a\xd0\x7d\xcc\xff\x72\x21"
        b"\xb8\x08\x46\x74\xf7\x43\x24\x8e\xe0\x35\x90\xe6\x81\x3a\x26\x4c\x3c\x28\x52\xbb\x91\xc3\x00\xcb"
        b"\x88\xd0\x65\x8b\x1b\x53\x2e\xa3\x71\x64\x48\x97\xa2\x0d\xf9\x4e\x38\x19\xef\x46\xa9\xde\xac\xd8"
        b"\xa8\xfa\x76\x3f\xe3\x9c\x34\x3f\xf9\xdc\xbb\xc7\xc7\x0b\x4f\x1d\x8a\x51\xe0\x4b\xcd\xb4\x59\x31"
        b"\xc8\x9f\x7e\xc9\xd9\x78\x73\x64\xea\xc5\xac\x83\x34\xd3\xeb\xc3\xc5\x81\xa0\xff\xfa\x13\x63\xeb"
        b"\x17\x0d\xdd\x51\xb7\xf0\xda\x49\xd3\x16\x55\x26\x29\xd4\x68\x9e\x2b\x16\xbe\x58\x7d\x47\xa1\xfc"
        b"\x8f\xf8\xb8\xd1\x7a\xd0\x31\xce\x45\xcb\x3a\x8f\x95\x16\x04\x28\xaf\xd7\xfb\xca\xbb\x4b\x40\x7e"
    )
    return <const uint8_t *>secret + offset


cdef inline uint64_t _little_endian(uint64_t word) noexcept nogil:
    return word if PY_LITTLE_ENDIAN else _swapped(word)


cdef inline uint64_t _u64(const uint8_t *at) noexcept nogil:
    cdef uint64_t word
    memcpy(&word, at, 8)
    return _little_endian(word)


cdef inline uint32_t _u32(const uint8_t *at) noexcept nogil:
    return at[0] | <uint32_t>at[1] << 8 | <uint32_t>at[2] << 16 | <uint32_t>at[3] << 24


cdef inline uint64_t _secret_pair(Py_ssize_t offset) noexcept nogil:
    return _u64(_secret(offset)) ^ _u64(_secret(offset + 8))


cdef inline uint64_t _rotated(uint64_t x, int bits) noexcept nogil:
    return x << bits | x >> (64 - bits)


cdef inline uint64_t _avalanche_64(uint64_t x) noexcept nogil:
    x = (x ^ (x >> 33)) * PRIME_2
    x = (x ^ (x >> 29)) * PRIME_3
    return x ^ (x >> 32)


cdef inline uint64_t _avalanche(uint64_t x) noexcept nogil:
    x = (x ^ (x >> 37)) * PRIME_MX1
    return x ^ (x >> 32)


cdef inline uint64_t _folded(uint64_t a, uint64_t b) noexcept nogil:
    """Return the upper half of the 128-bit product, xor the lower half."""
    cdef uint128_t product = <uint128_t>a * b
    return <uint64_t>product ^ <uint64_t>(product >> 64)


cdef inline uint64_t _mixed(const uint8_t *at, Py_ssize_t offset, uint64_t seed) noexcept nogil:
    """Return the 16 bytes at *at*, mixed with the seed and with the secret at *offset*."""
    return _folded(_u64(at) ^ (_u64(_secret(offset)) + seed), _u64(at + 8) ^ (_u64(_secret(offset + 8)) - seed))


# ---- short input

cdef inline uint64_t _to_16(const uint8_t *at, Py_ssize_t size, uint64_t seed) noexcept nogil:
    cdef uint64_t low, high
    if size > 8:
        low = _u64(at) ^ (_secret_pair(24) + seed)
        high = _u64(at + size - 8) ^ (_secret_pair(40) - seed)
        return _avalanche(<uint64_t>size + _swapped(low) + high + _folded(low, high))
    if size >= 4:
        seed ^= _swapped(<uint32_t>seed)
        low = _u32(at + size - 4) + (<uint64_t>_u32(at) << 32)
        low ^= _secret_pair(8) - seed
        low ^= _rotated(low, 49) ^ _rotated(low, 24)
        low *= PRIME_MX2
        low = (low ^ ((low >> 35) + <uint64_t>size)) * PRIME_MX2
        return low ^ (low >> 28)
    if size:
        low = <uint64_t>at[0] << 16 | <uint64_t>at[size >> 1] << 24 | at[size - 1] | <uint64_t>size << 8
        return _avalanche_64(low ^ ((_u32(_secret(0)) ^ _u32(_secret(4))) + seed))
    return _avalanche_64(seed ^ _secret_pair(56))


cdef inline uint64_t _to_128(const uint8_t *at, Py_ssize_t size, uint64_t seed) noexcept nogil:
    """Hash 17 to 128 bytes, in groups of 16 from both ends to the middle."""
    cdef uint64_t total = <uint64_t>size * PRIME_1
    cdef Py_ssize_t i
    for i in range(4):
        if size <= 32 * i:
            break
        total += _mixed(at + 16 * i, 32 * i, seed) + _mixed(at + size - 16 * (i + 1), 32 * i + 16, seed)
    return _avalanche(total)


cdef uint64_t _to_240(const uint8_t *at, Py_ssize_t size, uint64_t seed) noexcept nogil:
    cdef uint64_t total = <uint64_t>size * PRIME_1
    cdef Py_ssize_t i
    for i in range(8):
        total += _mixed(at + 16 * i, 16 * i, seed)
    total = _avalanche(total) + _mixed(at + size - 16, END_OFFSET, seed)
    for i in range(8, size // 16):
        total += _mixed(at + 16 * i, 16 * (i - 8) + LATE_OFFSET, seed)
    return _avalanche(total)


# ---- long input

cdef inline void _add_stripe(uint64_t *products, uint64_t *words, const uint8_t *at, const uint8_t *key) noexcept nogil:
    """Add a stripe to the lanes. Each gets a product, and later its neighbour's word: see `_collect`."""
    cdef uint64_t keyed
    cdef int i
    for i in range(LANES):
        keyed = _u64(at + 8 * i) ^ _u64(key + 8 * i)
        products[i] += (keyed & 0xFFFFFFFFu) * (keyed >> 32)
        words[i] += _u64(at + 8 * i)


cdef inline void _collect(uint64_t *lanes, uint64_t *words) noexcept nogil:
    """Move the sums of words to the neighbouring lanes. Doing so for each stripe would prevent vector instructions."""
    cdef int i
    for i in range(LANES):
        lanes[i ^ 1] += words[i]
        words[i] = 0


cdef uint64_t _striped(const uint8_t *at, Py_ssize_t size, uint64_t seed) noexcept nogil:
    """Hash more than 240 bytes."""
    cdef uint64_t[LANES] lanes = [PRIME32_3, PRIME_1, PRIME_2, PRIME_3, PRIME_4, PRIME32_2, PRIME_5, PRIME32_1]
    cdef uint64_t[LANES] words = [0, 0, 0, 0, 0, 0, 0, 0]
    cdef uint64_t[SECRET_WORDS] seeded
    cdef const uint8_t *key = <const uint8_t *>seeded
    cdef uint64_t total = <uint64_t>size * PRIME_1
    cdef Py_ssize_t i, left = (size - 1) // STRIPE_SIZE
    cdef const uint8_t *last = at + size - STRIPE_SIZE
    for i in range(SECRET_WORDS):
        seeded[i] = _little_endian(_u64(_secret(8 * i)) + (-seed if i & 1 else seed))
    while True:
        for i in range(min(left, <Py_ssize_t>BLOCK_STRIPES)):
            _add_stripe(lanes, words, at + STRIPE_SIZE * i, key + 8 * i)
        if left < BLOCK_STRIPES:
            break
        _collect(lanes, words)
        for i in range(LANES):
            lanes[i] = (lanes[i] ^ (lanes[i] >> 47) ^ _u64(key + SECRET_SIZE - STRIPE_SIZE + 8 * i)) * PRIME32_1
        at += BLOCK_STRIPES * STRIPE_SIZE
        left -= BLOCK_STRIPES
    _add_stripe(lanes, words, last, key + LAST_OFFSET)
    _collect(lanes, words)
    for i in range(0, LANES, 2):
        total += _folded(
            lanes[i] ^ _u64(key + MERGE_OFFSET + 8 * i), lanes[i + 1] ^ _u64(key + MERGE_OFFSET + 8 * i + 8)
        )
    return _avalanche(total)


# ---- any input

cdef uint64_t hash_small(const uint8_t *data, Py_ssize_t size, uint64_t seed) noexcept nogil:
    """Return the hash of up to `OWN_MAX` bytes."""
    cdef Hasher longer = _to_240 if size <= 240 else _striped      # inlined, they would slow down the short cases
    if size <= 16:
        return _to_16(data, size, seed)
    return _to_128(data, size, seed) if size <= 128 else longer(data, size, seed)


cdef uint64_t hash_large(const uint8_t *data, Py_ssize_t size, uint64_t seed) except? 0:
    return xxh3_64_intdigest(PyMemoryView_FromMemory(<char *>data, size, PyBUF_READ), seed)


cdef uint64_t hash_id(const uint8_t *data) noexcept nogil:
    """Return the hash of 16 bytes, with the seed 0."""
    return _to_16(data, 16, 0)


def xxh3_64(bytes data not None, uint64_t seed=0):
    """Return the hash of *data*, the same as `xxh3_64_intdigest` of the library `xxhash`."""
    return hash_bytes(data, seed)
