"""Redis collections in their stored form. See ``_ext/data/encoded.pyx``."""


cdef class CorruptCollectionError(Exception):
    pass
