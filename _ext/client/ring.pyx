"""Finds the nodes that serve a key, from a node's answer to RING (docs/reference/protocol.md, section 11)."""

from dynafast.errors import PeerProtocolError
from dynafast.protocol.limits import REPLICAS_MAX_COUNT
from dynafast.protocol import HASH_NAME, NO_NODE, PARTITIONS_MAX_COUNT

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint8_t

from dynafast._ext.codec cimport load_be
from dynafast._ext.keys cimport position_of

cdef int _NO_NODE = NO_NODE

__all__ = ["RingMap"]


cdef class RingMap:
    """Maps a key to the addresses of the nodes that serve it. It never changes: each answer makes a new map.

    Args:
        result: the result of a RING request without a key.
        zone: the zone of the client, or None.

    Attributes:
        version: another number whenever the table or an address is another.
        addresses: the addresses of all nodes, dead ones too.
        dead: the addresses of nodes that the answering node cannot reach.
        slow: the addresses of nodes that it finds slow or unable to write. They come last among a key's replicas.
        remote: the addresses of the nodes in other regions, which the other attributes leave out.
        named: name of a node, or its id in hex → its address.

    Raises:
        PeerProtocolError: no correct node sends such a result.
    """

    def __init__(self, result, str zone=None):
        cdef Py_ssize_t i
        self.version, partitions, replicas, table, nodes = _checked(result)
        self.addresses = tuple([str(node["address"]) for node in nodes])
        self.dead = frozenset([str(node["address"]) for node in nodes if node.get("alive") is False])
        self.slow = frozenset([str(node["address"]) for node in nodes if node.get("slow") or node.get("full")])
        self.remote = frozenset([str(node["address"]) for node in result.get("remote_nodes", ())])
        self.named = {str(node.get("name")): str(node["address"]) for node in nodes}
        self.named.update({node["id"].hex(): str(node["address"]) for node in nodes if isinstance(node.get("id"), bytes)})
        self.shift = 65 - partitions.bit_length()
        self.replicas = replicas
        self.table = table
        self.rows = [None] * partitions
        self.near = frozenset([str(node["address"]) for node in nodes if zone and node.get("zone") == zone])
        self.near -= self.slow
        self.near_rows = [None] * partitions if self.near else None
        for i in range(partitions * replicas):
            if self.index(i) >= len(nodes) and self.index(i) != _NO_NODE:
                raise PeerProtocolError("the table of a ring names a node that is not listed")

    @property
    def partitions(self):
        """The number of partitions."""
        return len(self.rows)

    cpdef Py_ssize_t partition(self, bytes key) except -1:
        """Return the partition of *key*."""
        return 0 if self.shift == 64 else <Py_ssize_t>(position_of(key) >> self.shift)

    cpdef tuple serving(self, bytes key):
        """Return the addresses of the nodes that serve *key*, the preferred one first; empty if none does."""
        cdef Py_ssize_t partition = self.partition(key)
        cdef tuple row = self.rows[partition]
        return self.row(partition) if row is None else row

    def holders(self, Py_ssize_t partition):
        """Do as `serving`, for a partition."""
        if not 0 <= partition < len(self.rows):
            raise IndexError(partition)
        return self.rows[partition] or self.row(partition)

    def partners(self, str address):
        """Return the addresses that share a partition with a node. They are on other hosts, if there are enough."""
        cdef Py_ssize_t place, first
        cdef int wanted = self.addresses.index(address) if address in self.addresses else -1
        cdef set indexes = set()
        for place in range(len(self.rows) * self.replicas):
            if self.index(place) == wanted:
                first = place - place % self.replicas
                indexes.update([self.index(first + i) for i in range(self.replicas)])
        return {self.addresses[index] for index in indexes - {wanted, _NO_NODE}}

    cpdef tuple nearest(self, bytes key):
        """Return what `serving` does, but the nodes in the client's zone first."""
        cdef Py_ssize_t partition
        cdef list near = [], far = []
        if self.near_rows is None:
            return self.serving(key)
        partition = self.partition(key)
        if self.near_rows[partition] is None:
            for address in self.serving(key):
                (near if address in self.near else far).append(address)
            self.near_rows[partition] = tuple(near + far)
        return self.near_rows[partition]

    cdef tuple row(self, Py_ssize_t partition):
        cdef int i
        cdef list indexes = [self.index(partition * self.replicas + i) for i in range(self.replicas)]
        cdef tuple row = tuple([self.addresses[index] for index in indexes if index != _NO_NODE])
        if self.slow:
            row = tuple(sorted(row, key=self.slow.__contains__))
        self.rows[partition] = row
        return row

    cdef int index(self, Py_ssize_t place) noexcept:
        """Return the index of a node in the table."""
        return <int>load_be(<const uint8_t *>PyBytes_AS_STRING(self.table) + 2 * place, 2)


def _checked(result):
    """Return version, partitions, replicas, table and nodes of a ring."""
    if not isinstance(result, dict):
        raise PeerProtocolError("a ring must be a map")
    version, partitions, replicas = (result.get(name) for name in ("version", "partitions", "replicas"))
    table, nodes = result.get("table"), result.get("nodes")
    if result.get("hash") != HASH_NAME or not isinstance(version, int):
        raise PeerProtocolError(f"a ring must have a version and the hash {HASH_NAME}")
    if not isinstance(partitions, int) or not 1 <= partitions <= PARTITIONS_MAX_COUNT or partitions & (partitions - 1):
        raise PeerProtocolError("a ring must have a power of two of partitions")
    if not isinstance(replicas, int) or not 1 <= replicas <= REPLICAS_MAX_COUNT:
        raise PeerProtocolError("a ring must have 1..8 replicas")
    if not (_are_nodes(nodes) and _are_nodes(result.get("remote_nodes", []))):
        raise PeerProtocolError("a ring must list its nodes")
    if not isinstance(table, bytes) or len(table) != 2 * partitions * replicas:
        raise PeerProtocolError("the table of a ring must have 2 bytes per seat")
    return version, partitions, replicas, table, nodes


cdef bint _are_nodes(nodes) except -1:
    return isinstance(nodes, list) and all(
        [isinstance(node, dict) and isinstance(node.get("address"), str) for node in nodes]
    )
