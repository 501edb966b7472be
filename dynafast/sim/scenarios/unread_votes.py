"""Scenarios in which a seat accepts a PROPOSE without reading its record, since the digest cache describes that."""

from dynafast._ext.clock import from_ms
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import shaped
from dynafast.sim.scenarios.derived import DigestCluster
from dynafast.storage.interface import Family

NAME = b"session"
KEY = ATOMIC_PREFIX + NAME
HOUR_MS = 3_600_000


def _set_unread(cluster: DigestCluster, leader: Host, **options: int) -> None:
    """Set the key at a node that has not led its last change, while no read of the other disks succeeds."""
    for host in cluster.besides(leader):
        host.disk.unreadable = True
    response = cluster.change(leader, NAME, "set", b"value", **options)
    cluster.expect(told(response) == "ok", f"the seats vote without reading: {response}")
    cluster.wait(0.01)
    for host in cluster.hosts:
        host.disk.unreadable = False


def _count_index_pages(host: Host) -> int:
    """Write all items of a node's expiry index, each into a page of its own, and count the pages of the far future."""
    now = host.node.coordinator.time
    host.node.cluster.replica.gc.index.store(now, everything=True)
    first = b"index/t" + (now + from_ms(HOUR_MS // 2)).to_bytes(8, "big")
    return len(host.disk.scan(Family.META, first, b"index/u", limit=9))


@shaped(nodes=3, cold=0)
def atomic_session_renewed_unread(cluster: DigestCluster) -> None:
    """Seats that cannot read replace an atomic value with a TTL. They index it once, and count each for erasure."""
    first, second, seat = cluster.holders(KEY)
    cluster.change(first, NAME, "set", b"value", ttl=HOUR_MS)
    cluster.wait(0.01)
    for leader in (second, first, second):
        cluster.expect(_count_index_pages(seat) == 1, "renewing a TTL does not grow the index")
        _set_unread(cluster, leader, ttl=HOUR_MS)
    cluster.expect(seat.node.cluster.replica.outdated == 3, "each replaced value counts for erasure")


@shaped(nodes=3, cold=0)
def atomic_ttl_shortened_unread(cluster: DigestCluster) -> None:
    """Seats that cannot read give a permanent atomic value a TTL, and then a shorter one. Their indexes follow."""
    first, second, seat = cluster.holders(KEY)
    cluster.change(first, NAME, "set", b"value")
    cluster.wait(0.01)
    _set_unread(cluster, second)
    for leader, ttl_ms in ((first, HOUR_MS), (second, 10_000)):
        _set_unread(cluster, leader, ttl=ttl_ms)
        cluster.sim.check_derived()
    cluster.until(lambda: not cluster.stores(seat, KEY), "the value is collected")


@shaped(nodes=3, digest_bytes=128)
def digests_of_many_atomic_keys(cluster: DigestCluster) -> None:
    """Atomic values with and without a TTL compete for a tiny digest cache, and some go. Each entry stays true."""
    host = cluster.hosts[0]
    for number in range(20):
        cluster.change(host, b"key-%d" % number, "set", b"value", ttl=HOUR_MS)
        cluster.change(host, b"permanent-%d" % number, "set", b"value")
        cluster.sim.check_derived()
    for number in range(20):
        cluster.change(host, b"key-%d" % number, "delete")
        cluster.sim.check_derived()
