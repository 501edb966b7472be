"""Checks, before a client's first request, that all of its addresses belong to one cluster.

A node that starts on an empty data directory may found a second cluster at a known address. A client that asked it
would find no data, and its writes would be lost. So the client connects to all of its addresses, and compares the
cluster ids in their hellos. Once one node has responded, the others get `STRAGGLER_S` seconds. Once most have
responded, the others get only the time after which any new connection counts as silent. If a later hello names another
cluster, the core asks for a new probe.

If the addresses lead to several regions, the first probe also chooses among them.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.errors import NotReachedError, RefusedError, RequestError

from dynafast._ext.client.core cimport hello_patience_s, pass_over
from dynafast._ext.client.link cimport CLOSED, OPEN, Link

STRAGGLER_S = 0.5

__all__ = ["STRAGGLER_S", "Probe"]


cdef class Probe:
    """One attempt of one request to learn the cluster ids. Concurrent probes share their connections.

    Args:
        core: what all calls of the client share.
        owner: who waits; the core names it in the effect `Wake`.
        deadline: when the request must have its response.
    """

    def __init__(self, Core core not None, owner, double deadline):
        self.core = core
        self.owner = owner
        self.deadline = deadline
        self.begun_at = core.now()
        self.patience_s = core.patience_s(deadline - self.begun_at)
        self.links = [core.reach(address) for address in core.seeds]

    cdef bint is_over(self) except -1:
        """Look at the connections. When this returns True, either the core has a cluster or `failure` says why not."""
        cdef Link link
        cdef list greeted, silent
        cdef double overdue_at
        self.links = [self.core.link(link.address) if link.blameless else link for link in self.links]
        greeted = [link for link in self.links if link.state == OPEN]
        silent = [link for link in self.links if link.state != OPEN and link.state != CLOSED]
        self.failure = self.mismatch(greeted)
        if self.failure is not None:
            return True
        self.until = self.begun_at + self.patience_s
        if greeted:
            self.until = max(self.begun_at, min([link.since for link in greeted]))
            self.until += min(STRAGGLER_S, (self.deadline - self.begun_at) / 4)
        overdue_at = self.until = min(self.until, self.deadline)
        if _is_conclusive(self, greeted):
            self.until = min(self.until, self.begun_at + hello_patience_s(_majority_s(self, greeted)))
        if silent and self.core.now() < self.until:
            if self.change is None or self.change.settled:
                self.change = self.core.await_link_change(self.owner)
            return False
        for link in silent:
            if self.core.now() < overdue_at:
                pass_over(link)
            else:
                self.core.set_back(link.address, "did not accept the connection in time")
        if greeted:
            if self.core.cluster is None:
                _choose_region(self.core, greeted)
            self.core.agree(greeted[0])
        else:
            self.failure = self.unreached()
        return True

    cdef object mismatch(self, list greeted):
        """Return the error to raise if there is more than one cluster, else None."""
        cdef dict clusters = {}
        cdef Link link
        for link in greeted:
            clusters.setdefault(link.cluster.hex(), []).append(link.address)
        if self.core.cluster is not None:
            clusters.setdefault(self.core.cluster.hex(), [])
        if len(clusters) < 2:
            return None
        listed = "; ".join([f"{id} at {', '.join(at) or 'an earlier connection'}" for id, at in clusters.items()])
        return RefusedError(
            f"the client's addresses belong to different clusters: {listed}. Correct the addresses. If a node was "
            "started on an empty data directory, stop it, and start it with its data or with --join",
            {"clusters": clusters},
            code="wrong-cluster",
        )

    cdef object unreached(self):
        """Return the most telling reason why no node has sent its hello: a refusal, if there is one."""
        cdef Link link
        for link in self.links:
            if isinstance(link.failure, RequestError):
                return link.failure
        link = self.links[len(self.links) - 1]
        return link.failure or NotReachedError(f"{link.address} did not accept the connection in time")


cdef bint _is_conclusive(Probe probe, list greeted) except -1:
    """Whether most addresses have responded, and no other one could change the choice of the region."""
    cdef Link link
    cdef str zone = probe.core.zone
    if 2 * len(greeted) <= len(probe.links):
        return False
    for link in greeted:
        if zone is None or link.region is None or zone.startswith(link.region):
            return True
    return False


cdef double _majority_s(Probe probe, list greeted) except? -1:
    """Return how long most addresses have taken to respond."""
    cdef Link link
    cdef list times = sorted([link.since for link in greeted])
    return max(0.0, times[len(probe.links) // 2] - probe.begun_at)


cdef int _choose_region(Core core, list greeted) except -1:
    """Take the region of the client's zone, if one of its nodes has responded. Otherwise the first to respond stays.

    The client must not have sent a request yet, since another region could lack its writes.
    """
    cdef Link link
    for link in greeted:
        if core.zone is not None and link.region is not None and core.zone.startswith(link.region):
            core.region = link.region
            break

    # Until the client has read the ring, it asks its addresses in their order.
    remote = {link.address for link in greeted if link.region != core.region}
    core.seeds = tuple(sorted(core.seeds, key=remote.__contains__))
    return 0
