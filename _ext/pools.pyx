"""Keeps the memory of finished requests for the next ones.

Cython's ``freelist`` does this only for a class without a base, and each request has several. Some requests are also
too large for Python's own allocator, so they would go to ``malloc``.
"""

from cpython.object cimport PyObject
from libc.string cimport memset

cdef extern from "Python.h":
    ctypedef struct Type "PyTypeObject":
        Py_ssize_t tp_basicsize
        PyObject *(*tp_alloc)(Type *, Py_ssize_t) noexcept
        void (*tp_free)(void *) noexcept

    enum:
        CYTHON_USE_FREELISTS        # 0 in the build for sanitizers, which must see each object being freed

    Type *Py_TYPE(void *instance)
    bint PyType_IS_GC(Type *cls)
    PyObject *PyType_GenericAlloc(Type *cls, Py_ssize_t items)
    PyObject *PyObject_Init(PyObject *instance, Type *cls)
    void PyObject_GC_Track(void *instance)
    void PyObject_GC_Del(void *instance)

cdef enum:
    WORD_SIZE = 8
    SIZES = 128                     # in words; a larger object is not kept
    KEPT_MAX = 512                  # objects of each size

cdef struct Unused:                 # the memory of an object
    Unused *next

cdef struct Pool:
    Unused *first
    int count

cdef Pool[SIZES] _pools             # by size, since compiled subclasses inherit `_take` and `_give_back`


cdef int pool(type cls) except -1:
    """Let a compiled class whose objects have references to others reuse their memory."""
    cdef Type *slots = <Type *>cls
    if not PyType_IS_GC(slots):
        raise TypeError(f"{cls.__name__} is not known to the garbage collector: give it a freelist instead")
    if CYTHON_USE_FREELISTS:
        slots.tp_alloc, slots.tp_free = _take, _give_back
    return 0


cdef inline Pool *_pool_of(Type *cls) noexcept:
    cdef size_t words = <size_t>cls.tp_basicsize // WORD_SIZE
    return &_pools[words] if words < SIZES else NULL


cdef PyObject *_take(Type *cls, Py_ssize_t items) noexcept:
    cdef Pool *kept = _pool_of(cls)
    cdef Unused *memory
    if kept == NULL or kept.first == NULL:
        return PyType_GenericAlloc(cls, items)
    memory = kept.first
    kept.first = memory.next
    kept.count -= 1
    memset(memory, 0, cls.tp_basicsize)
    PyObject_GC_Track(PyObject_Init(<PyObject *>memory, cls))
    return <PyObject *>memory


cdef void _give_back(void *instance) noexcept:
    """Take an object that its class has emptied, and has hidden from the garbage collector."""
    cdef Pool *kept = _pool_of(Py_TYPE(instance))
    if kept == NULL or kept.count == KEPT_MAX:
        PyObject_GC_Del(instance)
    else:
        (<Unused *>instance).next = kept.first
        kept.first = <Unused *>instance
        kept.count += 1
