"""The option ``ahead`` of RANGE: which of the keys that a client will read next have no atomic items.

A Scan of a small DynamoDB table is mostly reads of empty keys. A node that has just served a range by itself can do the
same for every key whose partition it holds in the same way. If it has no record under such a key, not even a tombstone,
then a RANGE of that key would be empty now. About any other key it says nothing, and the client reads it as usual.
"""

from dynafast.errors import StoreError

from dynafast._ext.request.range_options cimport atomic_span
from dynafast._ext.request.slices cimport Span, must_wait
from dynafast._ext.request.view cimport View


cdef bytes find_empty(RequestTable table, Py_ssize_t partition, list keys, Py_ssize_t limit):
    """Return the indexes of those *keys* that are known to be empty. The search ends at *limit* keys with records.

    Call it in the turn in which this node's slice alone was a quorum for atomic items of *partition*.
    """
    cdef list indexes = [], heads = []
    cdef Py_ssize_t index, other
    cdef Span span
    for index, key in enumerate(keys):
        span = atomic_span(key)
        other = table.view.locate(span.position)
        if not (_is_held_alike(table.view, partition, other) and _is_held_alike(table.voters, partition, other)):
            continue
        if not must_wait(table, span):
            indexes.append(index)
            heads.append(span.head)
    try:
        occupied = table.replica.disk.occupied(heads, limit=limit)
    except StoreError:
        # The client's own read of that key reports the error.
        return None
    return bytes([indexes[index] for index in range(len(occupied)) if not occupied[index]])


cdef inline bint _is_held_alike(View view, Py_ssize_t one, Py_ssize_t other) except -1:
    """Whether this node is the only holder of two partitions, and has the same seats in both."""
    return len(view.holders[one]) == len(view.holders[other]) == 1 and view.mine(one) == view.mine(other)
