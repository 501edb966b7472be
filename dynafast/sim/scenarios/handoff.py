"""Scenarios in which records or seats pass from one node to another: by a hint, a handover, repair or a stream."""

from dynafast._ext.sim.wires import End
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.receiver import Take
from dynafast.protocol import Op
from dynafast.sim.checks.history import Shown, ViolationError
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, SLOW, Stage
from dynafast.storage.interface import Family

NEVER_NS = 2**62


def power_cut_after_hints_were_delivered(stage: Stage) -> None:
    """Only fallbacks have a write. They deliver it, and all its replicas lose power before they have synced it."""
    holders, fallbacks = stage.holders(KEY), stage.others(KEY)
    stage.part(holders, fallbacks)
    stage.wait(2)
    stage.put(fallbacks[0], KEY, b"value")
    for host in holders:
        host.slow = SLOW
    stage.unite(holders, fallbacks)
    stage.until(lambda: all(stage.stores(host, KEY) for host in holders), "the hints are delivered")
    stage.wait(2)
    for host in holders:
        host.kill()
        host.disk.lose_until(stage.stored(KEY))


def hints_wait_for_their_replicas(stage: Stage) -> None:
    """Only fallbacks have a write, and its replicas stay down for a while."""
    holders, fallbacks = stage.holders(KEY), stage.others(KEY)
    stage.kill(*holders)
    stage.wait(2)
    stage.put(fallbacks[0], KEY, b"value")
    stage.wait(5)


def write_while_a_hint_is_delivered(stage: Stage) -> None:
    """A fallback takes a second write while it waits for the confirmation of the first. It must keep the hint."""
    (one, two, away), fallbacks = stage.holders(KEY), stage.others(KEY)
    stage.part([one, two], [away])
    stage.wait(2)
    confirmations = [end.far for host in fallbacks for end in _requests(stage, host, [away])]
    stage.sim.network.clog(*confirmations)
    seen = stage.put(one, KEY, b"first", w=3)
    stage.until(lambda: stage.stores(away, KEY), "the hint is delivered")
    held = [end for host in fallbacks for end in _requests(stage, host, [away])]
    stage.sim.network.clog(*held)
    stage.put(one, KEY, b"second", seen, w=3)
    stage.sim.network.unclog(*confirmations)
    stage.wait(0.1)
    stage.expect(any(stage.stores(host, KEY) for host in fallbacks), "the hint of the second write is kept")
    stage.sim.network.unclog(*held)


def hint_arrives_while_its_partition_is_dropped(stage: Stage) -> None:
    """A node is about to drop a partition that it has given away, and takes a write to it as a fallback meanwhile."""
    for partition in range(stage.sim.options.partitions):  # dropping an empty one deletes nothing
        stage.put(stage.hosts[0], stage.key_in(partition), b"old", w=3)
    drops = {host: host.node.runner.task(Drop) for host in stage.hosts}
    for drop in drops.values():
        drop._next_ns = NEVER_NS
    stage.operate(stage.hosts[0], Op.WEIGHT, stage.hosts[0].name, 4)
    stage.wait(5)
    stage.settle()
    giver, partition = next((host, min(drop._due)) for host, drop in drops.items() if drop._due)
    key = stage.key_in(partition)
    seen = stage.get(giver, key)
    writer, *full = holders = stage.holders(key)
    held = _requests(stage, giver, holders)
    stage.sim.network.clog(*held)
    for drop in drops.values():
        drop._next_ns = 0
    stage.until(lambda: partition in drops[giver]._busy, "the drop begins")
    stage.fill_disks(*full)
    stage.put(writer, key, b"new", seen, w=3)
    stage.sim.network.unclog(*held)
    stage.until(lambda: partition not in drops[giver]._busy, "the attempt ends")
    stage.expect(stage.stores(giver, key), "the hint survives the drop")


def write_at_a_node_that_gave_its_seat(stage: Stage) -> None:
    """A node gives a seat away, and is cut off with a replica that has not heard of that. They are no quorum."""
    taker = stage.hosts[0]
    take = taker.node.runner.task(Take)
    take._next_ns = NEVER_NS
    key, giver, (writer, _) = _gain_a_partition(stage, taker)
    take._next_ns = 0
    giver.slow = taker.slow = 20  # they tell others only after a sync

    def serves(host: Host) -> bool:
        return any(seat.partition == stage.partition(key) for seat in host.node.cluster.own_seats())

    stage.as_soon_as(lambda: serves(taker) or not serves(giver), "the seat moves")
    stage.part([writer, giver])
    answer = stage.ask(writer, Op.PUT, key, b"value", None, b"without a quorum", {"sloppy": False})
    stage.expect(told(answer) in ("unavailable", "uncertain", "timeout"), f"one seat is no quorum: {answer}")


def record_corrupted_while_its_seat_moves(stage: Stage) -> None:
    """A node with a corrupt record must take back a seat that it gave away. Its repair must not wait for that seat."""
    for partition in range(stage.sim.options.partitions):
        stage.put(stage.hosts[0], stage.key_in(partition), b"value", w=3)
    taker = stage.hosts[0]
    take = taker.node.runner.task(Take)
    take._next_ns = NEVER_NS
    key, giver, _ = _gain_a_partition(stage, taker)
    take._next_ns = 0
    stage.as_soon_as(lambda: stage.partition(key) in giver.node.cluster.given, "the seat is given")
    taker.kill()
    stage.expect(giver.disk.damage(stage.stored(key)), "the giver still has the record")
    giver.restart()
    stage.sim.read_from_disk(giver, key)
    replica = giver.node.cluster.replica
    stage.expect(replica.damaged, "the corruption is found")
    stage.bury(taker, at=giver, after_s=5)  # now the seat must return to the giver
    stage.until(lambda: not replica.damaged, "the record is repaired", 15 * SECOND)


def write_missed_without_a_hint(stage: Stage) -> None:
    """A replica loses a write that it has acknowledged, and nobody reads the key. Anti-entropy must bring it back."""
    writer, _, loser = stage.holders(KEY)
    old = loser.disk.copy()
    stage.put(writer, KEY, b"value", w=3)
    loser.kill()
    loser.disk = old


def _gain_a_partition(stage: Stage, taker: Host) -> tuple[bytes, Host, list[Host]]:
    """Raise a node's weight. Return a key that it gains, the node that it replaces, and the two other replicas."""
    before = {key: stage.holders(key) for key in map(stage.key_in, range(stage.sim.options.partitions))}
    stage.operate(taker, Op.WEIGHT, taker.name, 4)
    stage.wait(3)
    for key, old in before.items():
        staying = [host for host in old if host in stage.holders(key)]
        if taker not in old and taker in stage.holders(key) and len(staying) == 2:
            return key, next(host for host in old if host not in staying), staying
    raise ViolationError("story", f"{taker.name} gains no partition")


def _requests(stage: Stage, sender: Host, receivers: list[Host]) -> list[End]:
    """Return the ends through which *sender* sends its requests to *receivers*. Its responses take other wires."""
    links = [sender.node.cluster.peers[host.id].link for host in receivers]
    return [end for end in stage.sim.network.ends.values() if end.tag is not None and end.tag in links]


def page_merged_after_a_write(stage: Stage) -> None:
    """Keys are written again while their old values wait in a page."""
    joiner, seen = _hold_pages(stage)
    written = _write_again(stage, joiner, seen)
    _merge_pages(stage, joiner)
    stage.expect(all(_values(joiner).get(key) == [b"new"] for key in written), "the page has replaced no newer value")


def page_merged_over_a_corrupt_record(stage: Stage) -> None:
    """Keys are written again while their old values wait in a page, and the new records become corrupt."""
    joiner, seen = _hold_pages(stage)
    written = _write_again(stage, joiner, seen)
    for key in written:
        joiner.disk.damage(key)
    _merge_pages(stage, joiner)
    stage.expect(all(_values(joiner).get(key) != [b"old"] for key in written), "the page has replaced no newer value")


def page_merged_after_garbage_collection(stage: Stage) -> None:
    """Keys are deleted and their tombstones collected while their values wait in a page."""
    joiner, seen = _hold_pages(stage)
    steps = joiner.node.runner.task(PageSteps)
    vars(steps)["_schedule"] = lambda: stage.world.after(MS, steps._run_first)  # GC alone is not starved
    for key, shown in seen.items():
        stage.put(stage.holders(key)[0], key, None, shown, w=3)
    stage.until(lambda: not any(map(_values, [joiner, *stage.hosts])), "the tombstones are collected", 120 * SECOND)
    _merge_pages(stage, joiner)
    stage.expect(not _values(joiner), "the page has brought no deleted value back")


def crashes_inside_streams(stage: Stage) -> None:
    """The node that joins and its donors lose power again and again, each time a few pages into the streams."""
    stage.fill(240)
    stage.sim.options.build_count = 1
    for host in stage.hosts:
        host.node.runner.build_count = 1
    joiner = stage.join()
    for turn in range(4):
        count = len(joiner.disk.object_keys()) + 10
        stage.as_soon_as(lambda count=count: joiner.up and len(joiner.disk.object_keys()) >= count, "records arrive")
        stage.expect(joiner.node.runner.task(Take).figures()["moving"], "the crash comes inside a stream")
        victim = stage.hosts[turn] if turn % 2 else joiner
        victim.lose_power()
        stage.world.after(SECOND, victim.start)
    stage.until(lambda: joiner in stage.hosts and all(host.up for host in stage.hosts), "the node has joined")


def _hold_pages(stage: Stage) -> tuple[Host, dict[bytes, Shown]]:
    """Write one key in each partition, and let a node join that does not get to merge what it receives."""
    keys = [stage.key_in(partition) for partition in range(stage.sim.options.partitions)]
    seen = {key: stage.put(stage.holders(key)[0], key, b"old", w=3) for key in keys}
    joiner = stage.join()
    joiner.starved = True
    stage.until(lambda: joiner.up and joiner.node.runner.streamed.total > 0, "a page has arrived")
    stage.wait(3)  # all members hear of the node, and send it their writes
    return joiner, seen


def _write_again(stage: Stage, joiner: Host, seen: dict[bytes, Shown]) -> list[bytes]:
    """Replace all values; return the object keys of those that reached *joiner*."""
    for key, shown in seen.items():
        stage.put(next(host for host in stage.holders(key) if host is not joiner), key, b"new", shown, w=3)
    stage.wait(0.1)
    stage.expect(_values(joiner), "writes reach the node that joins")
    return list(_values(joiner))


def _merge_pages(stage: Stage, joiner: Host) -> None:
    """Let *joiner* merge the pages that wait, cut off from the repairs that would hide what they did."""
    stage.part([joiner])
    joiner.starved = False
    stage.wait(0.2)
    stage.unite()


def _values(host: Host) -> dict[bytes, list[bytes | None]]:
    """Return the values of each readable record on a machine's disk."""
    stored = host.disk.scan(Family.OBJECTS, b"", None, limit=1000)
    return {
        key: [version[4] for version in record_of(data).versions] for key, data in stored if isinstance(data, bytes)
    }
