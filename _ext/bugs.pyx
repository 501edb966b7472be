"""Fault points: the lines at which the simulator injects bugs into compiled code, which it cannot patch.

A fault point is one line, ``if injected("name"): statement``. Skip it when you read: the code is correct without it.
What does not fit on that line is in `dynafast.sim.bugs.wrong`, which the simulator passes in as `wrong`.
"""

from dynafast._ext.probes cimport reached

cdef frozenset active = frozenset()


cdef bint passes(str name) noexcept:
    """Note that a run passes a fault point, which also serves as a code probe. Return whether its bug is injected."""
    reached(name)
    return name in active


def inject(frozenset names not None, module):
    """Enable the fault points *names*, and no others, in this whole process. Only the simulator calls this."""
    global active, is_simulated, wrong
    active, is_simulated, wrong = names, True, module
