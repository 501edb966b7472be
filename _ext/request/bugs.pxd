"""See ``_ext/request/bugs.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Record


cdef Record newest_only(Record record)
cdef Record by_dots(Record one, Record two)
cdef Record version_alone(Record record, uint64_t actor, uint64_t counter)
cdef Record trimmed(Record record)
