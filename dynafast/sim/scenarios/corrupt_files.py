"""Scenarios about corrupt SST files."""

from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, Stage


def corrupt_file_over_a_deleted_value(stage: Stage) -> None:
    """The file that holds a key's deletion is corrupt, and an older file has its value. The value stays deleted."""
    stage.fill(20)
    host = stage.holders(KEY)[0]
    seen = stage.put(host, KEY, b"value", w=3)
    older = host.disk.contents()
    stage.put(host, KEY, None, seen, w=3)
    stage.wait(COLLECTED_S)
    host.disk.corrupt_file(older)
    stage.until(lambda: not host.disk.corrupt_files, "the file is discarded")
    stage.settle()
    stage.expect(not stage.get(host, KEY, r=3).values, "the deleted value stays deleted")


def corrupt_file_beside_a_last_copy(stage: Stage) -> None:
    """A node has the only copy of a write when it finds a corrupt file. That copy is readable, and must survive."""
    host, *others = stage.holders(KEY)
    stage.fill_disks(*others)
    stage.part(others, [host])
    stage.put(host, KEY, b"value", w=1, sloppy=False)
    host.kill()  # before it learns that the others need hints
    stage.unite(others, [host])
    stage.wait(1)
    host.disk.corrupt_file({})
    host.start()
    stage.wait(5)  # meanwhile anti-entropy cannot copy the write, which would hide a missing push
    stage.fill_disks()
    stage.until(lambda: not host.disk.corrupt_files, "the file is discarded")


def corrupt_files_at_two_replicas(stage: Stage) -> None:
    """Two replicas find corrupt files at the same moment, and one loses power while it heals. Both heal."""
    stage.fill(40)
    one, two, _ = stage.holders(KEY)
    stage.put(one, KEY, b"value", w=3)
    for host in (one, two):
        host.disk.corrupt_file({})
    stage.until(lambda: one.node.cluster.given, "seats are given up")
    one.lose_power()
    one.start()
    stage.until(lambda: not (one.disk.corrupt_files or two.disk.corrupt_files), "the files are discarded")


def corrupt_files_at_every_replica(stage: Stage) -> None:
    """No replica of a partition is intact. None may give up what it can still read."""
    holders = stage.holders(KEY)
    stage.put(holders[0], KEY, b"value", w=3)
    before = [host.node.cluster.seats.seats_of(host.id, stage.partition(KEY)) for host in holders]
    for host in holders:
        host.disk.corrupt_file({}, stage.stored(KEY), stage.stored(KEY))
    stage.wait(20)
    after = [host.node.cluster.seats.seats_of(host.id, stage.partition(KEY)) for host in holders]
    stage.expect(after == before, "no last copy is given up")
    for host in holders:
        host.disk.corrupt_files.clear()


def bad_sector_that_recovers(stage: Stage) -> None:
    """A file becomes readable again while its node prepares to heal it. The node deletes nothing."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"value", w=3)
    before = host.node.cluster.seats.seats_of(host.id, stage.partition(KEY))
    host.disk.corrupt_file({})
    host.disk.recovered = True
    stage.until(lambda: not host.disk.corrupt_files, "the file no longer counts as corrupt")
    stage.wait(1)
    after = host.node.cluster.seats.seats_of(host.id, stage.partition(KEY))
    stage.expect(after == before, "no intact copy is given up")
