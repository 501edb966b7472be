"""Python's recursion limit, for compiled functions that recurse as deeply as their argument is nested."""

cdef extern from "Python.h":
    int Py_EnterRecursiveCall(const char *where) except *
    void Py_LeaveRecursiveCall() noexcept
