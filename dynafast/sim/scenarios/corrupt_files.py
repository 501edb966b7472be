"""Scenarios about corrupt SST files."""

from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, ScenarioCluster


def corrupt_file_over_a_deleted_value(cluster: ScenarioCluster) -> None:
    """The file that holds a key's deletion is corrupt, and an older file has its value. The value stays deleted."""
    cluster.fill(20)
    host = cluster.holders(KEY)[0]
    seen = cluster.put(host, KEY, b"value", w=3)
    older = host.disk.contents()
    cluster.put(host, KEY, None, seen, w=3)
    cluster.wait(COLLECTED_S)
    host.disk.corrupt_file(older)
    cluster.until(lambda: not host.disk.corrupt_files, "the file is discarded")
    cluster.settle()
    cluster.expect(not cluster.get(host, KEY, r=3).values, "the deleted value stays deleted")


def corrupt_file_beside_a_last_copy(cluster: ScenarioCluster) -> None:
    """A node has the only copy of a write when it finds a corrupt file. That copy is readable, and must survive."""
    host, *others = cluster.holders(KEY)
    cluster.fill_disks(*others)
    cluster.part(others, [host])
    cluster.put(host, KEY, b"value", w=1, sloppy=False)
    host.kill()  # before it learns that the others need hints
    cluster.unite(others, [host])
    cluster.wait(1)
    host.disk.corrupt_file({})
    host.start()
    cluster.wait(5)  # meanwhile anti-entropy cannot copy the write, which would hide a missing push
    cluster.fill_disks()
    cluster.until(lambda: not host.disk.corrupt_files, "the file is discarded")


def corrupt_files_at_two_replicas(cluster: ScenarioCluster) -> None:
    """Two replicas find corrupt files at the same moment, and one loses power while it heals. Both heal."""
    cluster.fill(40)
    one, two, _ = cluster.holders(KEY)
    cluster.put(one, KEY, b"value", w=3)
    for host in (one, two):
        host.disk.corrupt_file({})
    cluster.until(lambda: one.node.cluster.given, "seats are given up")
    one.lose_power()
    one.start()
    cluster.until(lambda: not (one.disk.corrupt_files or two.disk.corrupt_files), "the files are discarded")


def corrupt_files_at_every_replica(cluster: ScenarioCluster) -> None:
    """No replica of a partition is intact. None may give up what it can still read."""
    holders = cluster.holders(KEY)
    cluster.put(holders[0], KEY, b"value", w=3)
    before = [host.node.cluster.seats.seats_of(host.id, cluster.partition(KEY)) for host in holders]
    for host in holders:
        host.disk.corrupt_file({}, cluster.stored(KEY), cluster.stored(KEY))
    cluster.wait(20)
    after = [host.node.cluster.seats.seats_of(host.id, cluster.partition(KEY)) for host in holders]
    cluster.expect(after == before, "no last copy is given up")
    for host in holders:
        host.disk.corrupt_files.clear()


def bad_sector_that_recovers(cluster: ScenarioCluster) -> None:
    """A file becomes readable again while its node prepares to heal it. The node deletes nothing."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"value", w=3)
    before = host.node.cluster.seats.seats_of(host.id, cluster.partition(KEY))
    host.disk.corrupt_file({})
    host.disk.recovered = True
    cluster.until(lambda: not host.disk.corrupt_files, "the file no longer counts as corrupt")
    cluster.wait(1)
    after = host.node.cluster.seats.seats_of(host.id, cluster.partition(KEY))
    cluster.expect(after == before, "no intact copy is given up")
