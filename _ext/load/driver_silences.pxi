# Part of driver.pyx. Finds the nodes that have stopped responding.
#
# A node is silent while it owes something and sends nothing on any of its connections. It owes a response to each
# request, and a connection if it has none. A node that has never sent anything is not counted.
#
# A healthy node also falls silent if all of its requests wait for a frozen replica. So the driver sends a PING to each
# node that has fallen silent, and only a node that does not respond to that stays silent.


cdef struct Silence:
    bint has_old_request  # one that was already in flight at the last update
    bint is_connected
    bint needs_ping
    int64_t heard_ns  # when bytes last arrived; the driver sets it
    int64_t current_ns
    int64_t longest_ns


@cython.final
@cython.internal
cdef class Silences:
    cdef Silence *nodes
    cdef int count
    cdef int64_t updated_ns

    def __cinit__(self, int count):
        self.nodes, self.count = <Silence *>calloc(count, sizeof(Silence)), count
        if self.nodes is NULL:
            raise MemoryError

    def __dealloc__(self):
        free(self.nodes)

    cdef inline void note_request(self, int node, int64_t sent_ns) noexcept:
        """Call this for each request in flight, before `update`."""
        if sent_ns <= self.updated_ns:
            self.nodes[node].has_old_request = True

    cdef void update(self, const Conn *conns, int conn_count, int64_t now, bint counts) noexcept:
        """Add the time since the last update to the silence of each node that was silent throughout."""
        # A longer step means that this process was paused, so responses may lie unread in its sockets.
        cdef int64_t step_ns = min(now - self.updated_ns, LOOK_NS + LOOK_NS // 2)
        cdef Silence *node
        cdef int i
        for i in range(conn_count):
            self.nodes[conns[i].node].is_connected |= conns[i].open
        for i in range(self.count):
            node = &self.nodes[i]
            if counts and 0 < node.heard_ns < self.updated_ns and (node.has_old_request or not node.is_connected):
                node.needs_ping = node.current_ns == 0
                node.current_ns += step_ns
                node.longest_ns = max(node.longest_ns, node.current_ns)
            elif node.heard_ns >= self.updated_ns:
                node.current_ns = 0
            node.has_old_request = node.is_connected = False
        self.updated_ns = now

    cdef dict longest(self):
        return {i: self.nodes[i].longest_ns for i in range(self.count) if self.nodes[i].longest_ns}
