"""See ``_ext/request/ahead.pyx``."""

from dynafast._ext.request.table cimport RequestTable


cdef bytes find_empty(RequestTable table, Py_ssize_t partition, list keys, Py_ssize_t limit)
