"""Where a key lies on the ring, and how a key and the name of an item make one key (docs/reference/protocol.md).

An item is a record of its own, under ``ITEM_PREFIX + escaped key + 00 01 + name``; if it is atomic, `ATOMIC_PREFIX`
precedes that in the store and between nodes. Escaping turns 00 into 00 ff, so a prefix of a key stays a prefix. The
name is left out of the position, so the items of a key have the same replicas and are stored in the order of their
names.
"""

from dynafast.protocol import ATOMIC_PREFIX, ITEM_PREFIX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memchr, memcmp

from dynafast._ext.xxh3 cimport hash_raw

cdef enum:
    MARK = 0xFF                     # the first byte of both prefixes
    ESCAPED = 0xFF                  # after a zero byte: that byte is part of the key
    END = 0x01                      # after a zero byte: the name follows

cdef bytes _ATOMIC = ATOMIC_PREFIX
cdef bytes _ITEM = ITEM_PREFIX

__all__ = ["item_key", "item_start", "items_prefix", "position_of", "split_item"]


cdef inline Py_ssize_t _skip(const uint8_t *key, Py_ssize_t size, bytes prefix) noexcept:
    """Return the length of *prefix* if the key begins with it, else 0."""
    cdef Py_ssize_t length = PyBytes_GET_SIZE(prefix)
    return length if size >= length and memcmp(key, PyBytes_AS_STRING(prefix), length) == 0 else 0


cdef Py_ssize_t name_offset(const uint8_t *key, Py_ssize_t size) noexcept:
    """Return where the name begins in an item's key that has no `ATOMIC_PREFIX`; 0 for any other key."""
    cdef const uint8_t *at = key + _skip(key, size, _ITEM)
    cdef const uint8_t *end = key + size
    while key < at < end - 1:
        at = <const uint8_t *>memchr(at, 0, end - 1 - at)
        if at == NULL or at[1] != ESCAPED:
            return at + 2 - key if at != NULL and at[1] == END else 0
        at += 2
    return 0


cdef bint item_begins_with(const uint8_t *key, Py_ssize_t size, bytes prefix) noexcept:
    """Whether a token's *prefix* covers an item: it applies to the key, or under the empty key to the name.

    *key* must have a `name_offset`.
    """
    cdef Py_ssize_t name = name_offset(key, size), at = PyBytes_GET_SIZE(_ITEM), length = PyBytes_GET_SIZE(prefix), i
    cdef const uint8_t *wanted = <const uint8_t *>PyBytes_AS_STRING(prefix)
    if name == at + 2:
        return _skip(key + name, size - name, prefix) == length
    for i in range(length):
        if at == name - 2 or key[at] != wanted[i]:
            return False
        at += 1 if wanted[i] else 2
    return True


cpdef Py_ssize_t item_start(bytes key, Py_ssize_t offset=0) except -1:
    """Return the index at which the name of an item begins in *key*, or 0 if that is not the key of an item.

    The key may have `ATOMIC_PREFIX`. It begins at *offset*, which is 8 for an object key.
    """
    cdef Py_ssize_t size = len(key), name
    cdef const uint8_t *data = <const uint8_t *>PyBytes_AS_STRING(key)
    if not 0 <= offset < size or data[offset] != MARK:
        return 0
    offset += _skip(data + offset, size - offset, _ATOMIC)
    name = name_offset(data + offset, size - offset)
    return offset + name if name else 0


cdef uint64_t position_at(const uint8_t *key, Py_ssize_t size) except? 0:
    cdef Py_ssize_t first, name
    if size and key[0] == MARK:
        first = _skip(key, size, _ATOMIC)
        name = name_offset(key + first, size - first)
        if name:
            return hash_raw(key + first, name, 0)
    return hash_raw(key, size, 0)


cpdef uint64_t position_of(bytes key) except? 0:
    """Return the position of a key on the ring. The key of an atomic value must have `ATOMIC_PREFIX`."""
    cdef Py_ssize_t size = len(key)
    return position_at(<const uint8_t *>PyBytes_AS_STRING(key), size)


def items_prefix(bytes prefix not None):
    """Return what the keys of all items begin with whose key begins with *prefix*."""
    return _ITEM + prefix.replace(b"\0", b"\0\xff")


cpdef bytes item_key(bytes key, bytes item):
    """Return the key under which the item named *item* of *key* is read and written."""
    return b"".join((_ITEM, key.replace(b"\0", b"\0\xff"), b"\0\x01", item))


def split_item(bytes key not None):
    """Return ``(key, item)`` from what `item_key` has made, with or without `ATOMIC_PREFIX`; else None."""
    cdef Py_ssize_t name = item_start(key)
    cdef Py_ssize_t first = len(_ITEM) + _skip(key, len(key), _ATOMIC)
    return (key[first:name - 2].replace(b"\0\xff", b"\0"), key[name:]) if name else None
