"""Code probes, by which the simulator learns which rules a run has reached.

``reached("name")`` stands in the branch in which a rule takes effect. It only observes, and does nothing in a server.
`dynafast.sim.coverage` lists the names.
"""

__all__ = ["reached", "watch"]


cpdef int reached(str name) except -1:
    """Note that the rule *name* takes effect."""
    if seen is not None:
        seen.add(name)
    return 0


def watch(set names or None):
    """Add to *names* what this whole process reaches from now on; None: stop. Only the simulator calls this."""
    global seen
    seen = names
