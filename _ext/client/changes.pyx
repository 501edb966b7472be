"""The loops over each key with which a consumer of the change feed handles a page.

Each write is in several logs. A *tag* identifies the state of a key, so a log's entry can be skipped if its tag is that
of the key's last delivery. Forgetting a tag only causes a duplicate.

May not: decide what to read, or when a page is ready. `dynafast.client.feed` does.
"""

cimport cython

from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX

cdef enum:
    TAG_SIZE = 150      # bytes of memory for one remembered tag, without its key

__all__ = ["DeliveredTags", "are_states", "changes_of"]

cdef bytes _ATOMIC = ATOMIC_PREFIX
cdef bytes _RESERVED = RESERVED_PREFIX
cdef object _new_tuple = tuple.__new__


@cython.final
cdef class DeliveredTags:
    """The tags of the last deliveries, in two generations of *size_max* bytes each."""

    cdef dict recent
    cdef dict older
    cdef Py_ssize_t size            # of `recent`
    cdef Py_ssize_t size_max

    def __init__(self, Py_ssize_t size_max):
        self.recent = {}
        self.older = {}
        self.size_max = size_max

    cdef bint has(self, key, tag) except -1:
        last = self.recent.get(key)
        if last is None:
            last = self.older.get(key)
        return last is not None and last == tag

    cpdef int remember(self, bytes key, tag) except -1:
        """Note the tag of a delivery."""
        cdef Py_ssize_t count
        if self.size > self.size_max:
            self.older = self.recent
            self.recent = {}
            self.size = 0
        count = len(self.recent)
        self.recent[key] = tag
        if len(self.recent) > count:
            self.size += TAG_SIZE + len(key)
        return 0

    def next_keys(self, dict logged not None, set reading not None, Py_ssize_t count):
        """Return the first *count* keys of *logged* that are neither delivered nor in *reading*.

        *logged* has a tag for each key. The delivered keys that precede the last result are removed from it.
        """
        cdef list keys = []
        cdef list delivered = []
        for key, tag in logged.items():
            if self.has(key, tag):
                delivered.append(key)
            elif key not in reading:
                keys.append(key)
                if len(keys) == count:
                    break
        for key in delivered:
            del logged[key]
        return keys

    def deliver(self, dict logged not None, list keys not None, list states not None):
        """Return ``(key, state)`` for the states that are news, and remember their tags.

        The keys are removed from *logged*. One without a state goes to its end, so that it holds up no other.
        """
        cdef list news = []
        cdef Py_ssize_t index
        for index in range(len(keys)):
            key = keys[index]
            state = states[index]
            tag = logged.pop(key)
            if state is None:
                logged[key] = tag
            elif not self.has(key, state[0]):
                self.remember(key, state[0])
                news.append((key, state))
        return news


def are_states(list states not None):
    """Whether each element is None, or a list that begins with a tag and has more."""
    for state in states:
        if state is not None and not (type(state) is list and len(state) > 1 and type(state[0]) is int):
            return False
    return True


def changes_of(list states not None, bytes cursor not None, type change not None, type version not None, change_of):
    """Return ``change_of(key, state, cursor)`` for each ``(stored key, state)``.

    An ordinary key with one value is the usual case. Its *change* and its *version* are built here.
    """
    cdef list changes = []
    cdef bytes key
    for key, state in states:
        row = None if key.startswith(_RESERVED) or key.startswith(_ATOMIC) else _only_version(state)
        if row is None:
            changes.append(change_of(key, state, cursor))
            continue
        versions = (_new_tuple(version, row),)
        changes.append(_new_tuple(change, (key, None, False, 0, versions, state[2], 0, 0, False, key, cursor)))
    return changes


cdef tuple _only_version(list state):
    """Return the fields of the `Version` in the state of an ordinary key, if it has just one."""
    cdef list row
    if len(state) != 3 or type(state[1]) is not list or len(state[1]) != 1 or type(state[1][0]) is not list:
        return None
    row = state[1][0]
    if len(row) == 5:
        return row[0], row[1], row[2], row[3], row[4], 0
    return tuple(row) if len(row) == 6 else None
