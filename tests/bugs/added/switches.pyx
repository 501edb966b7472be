"""The switches of the bugs in compiled code. Each patch asks `injected` whether its bug is on."""

from importlib import import_module

from dynafast._ext.probes cimport reached

cdef set active = set()


cdef bint injected(str name) noexcept:
    """Note that a run has reached the place of a bug, and return whether that bug is on."""
    reached(name)
    return name in active


def follow(set names not None):
    """From now on, the bugs that are on in this process are those that *names* contains at the time."""
    global active, wrong
    active = names
    # That module imports patched ones, which import this one first.
    wrong = import_module("dynafast._ext.wrong")
