"""Scenarios in which records or seats pass from one node to another: by a hint, a handover, repair or a stream."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from dynafast._ext.sim.wires import End
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.membership.view_refresh import ViewRefresh
from dynafast.core.node import BUILD_COUNT
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.protocol import Op
from dynafast.sim.checks.history import Shown, ViolationError
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster, shaped
from dynafast.storage.interface import Family

NEVER_NS = 2**62


@contextmanager
def views_held_back(hosts: list[Host]) -> Iterator[None]:
    """Let the partitions of some nodes stay stale for a ``with`` block, as if admission had no time for them."""
    with ExitStack() as stack:
        for host in hosts:
            refresh = host.node.runner.component(ViewRefresh)
            stack.callback(refresh.changed, set())
            stack.enter_context(patch.object(refresh, "changed", lambda _partitions: None))
            stack.enter_context(patch.object(host.node.cluster, "_next_stale", lambda **_: set()))
        yield


def power_cut_after_hints_were_delivered(cluster: ScenarioCluster) -> None:
    """Only fallbacks have a write. They deliver it, and all its replicas lose power before they have synced it."""
    holders, fallbacks = cluster.holders(KEY), cluster.others(KEY)
    cluster.part(holders, fallbacks)
    cluster.wait(2)
    cluster.put(fallbacks[0], KEY, b"value")
    for host in holders:
        host.slow = SLOW
    cluster.unite(holders, fallbacks)
    cluster.until(lambda: all(cluster.stores(host, KEY) for host in holders), "the hints are delivered")
    cluster.wait(2)
    for host in holders:
        host.kill()
        host.disk.lose_until(cluster.stored(KEY))


def hints_wait_for_their_replicas(cluster: ScenarioCluster) -> None:
    """Only fallbacks have a write, and its replicas stay down for a while."""
    holders, fallbacks = cluster.holders(KEY), cluster.others(KEY)
    cluster.kill(*holders)
    cluster.wait(2)
    cluster.put(fallbacks[0], KEY, b"value")
    cluster.wait(5)


def write_while_a_hint_is_delivered(cluster: ScenarioCluster) -> None:
    """A fallback takes a second write while it waits for the confirmation of the first. It must keep the hint."""
    (one, two, away), fallbacks = cluster.holders(KEY), cluster.others(KEY)
    cluster.part([one, two], [away])
    cluster.wait(2)
    confirmations = [end.far for host in fallbacks for end in _requests(cluster, host, [away])]
    cluster.sim.network.clog(*confirmations)
    seen = cluster.put(one, KEY, b"first", w=3)
    cluster.until(lambda: cluster.stores(away, KEY), "the hint is delivered")
    held = [end for host in fallbacks for end in _requests(cluster, host, [away])]
    cluster.sim.network.clog(*held)
    cluster.put(one, KEY, b"second", seen, w=3)
    cluster.sim.network.unclog(*confirmations)
    cluster.wait(0.1)
    cluster.expect(any(cluster.stores(host, KEY) for host in fallbacks), "the hint of the second write is kept")
    cluster.sim.network.unclog(*held)


def hint_arrives_while_its_partition_is_dropped(cluster: ScenarioCluster) -> None:
    """A node is about to drop a partition that it has given away, and takes a write to it as a fallback meanwhile."""
    for partition in range(cluster.sim.options.partitions):  # dropping an empty one deletes nothing
        cluster.put(cluster.hosts[0], cluster.key_in(partition), b"old", w=3)
    drops = {host: host.node.runner.component(Drop) for host in cluster.hosts}
    for drop in drops.values():
        drop._next_ns = NEVER_NS
    cluster.operate(cluster.hosts[0], Op.WEIGHT, cluster.hosts[0].name, 4)
    cluster.wait(5)
    cluster.settle()
    giver, partition = next((host, min(drop._due)) for host, drop in drops.items() if drop._due)
    key = cluster.key_in(partition)
    seen = cluster.get(giver, key)
    writer, *full = holders = cluster.holders(key)
    held = _requests(cluster, giver, holders)
    cluster.sim.network.clog(*held)
    for drop in drops.values():
        drop._next_ns = 0
    cluster.until(lambda: partition in drops[giver]._busy, "the drop begins")
    cluster.fill_disks(*full)
    cluster.put(writer, key, b"new", seen, w=3)
    cluster.sim.network.unclog(*held)
    cluster.until(lambda: partition not in drops[giver]._busy, "the attempt ends")
    cluster.expect(cluster.stores(giver, key), "the hint survives the drop")


def write_at_a_node_that_gave_its_seat(cluster: ScenarioCluster) -> None:
    """A node gives a seat away, and is cut off with a replica that has not heard of that. They are no quorum."""
    taker = cluster.hosts[0]
    take = taker.node.runner.component(TransferReceiver)
    take._next_ns = NEVER_NS
    key, giver, (writer, _) = _gain_a_partition(cluster, taker)
    take._next_ns = 0
    giver.slow = taker.slow = 20  # they tell others only after a sync

    def serves(host: Host) -> bool:
        return any(seat.partition == cluster.partition(key) for seat in host.node.cluster.own_seats())

    cluster.as_soon_as(lambda: serves(taker) or not serves(giver), "the seat moves")
    cluster.part([writer, giver])
    answer = cluster.ask(writer, Op.PUT, key, b"value", None, b"without a quorum", {"sloppy": False})
    cluster.expect(told(answer) in ("unavailable", "uncertain", "timeout"), f"one seat is no quorum: {answer}")


@shaped(nodes=1, replicas=1, r=1, w=1)
def late_reminder_of_a_seat_that_has_moved_on(cluster: ScenarioCluster) -> None:
    """A node takes a seat and gives it on. Then the first giver, which has heard of neither, reminds it of its gift."""
    [first] = cluster.hosts
    with patch.object(first.node.runner.component(Drop), "_start"):
        second = cluster.join()
        cluster.settle()
        cluster.wait(2)
        _remind_late(cluster, first, second)


def _remind_late(cluster: ScenarioCluster, first: Host, second: Host) -> None:
    state = second.node.cluster
    taken = {seat.partition: seat for seat in state.own_seats()}
    third = cluster.join()
    cluster.as_soon_as(lambda: state.given, "a seat is given on")
    third.running.pause()
    seat = taken[min(state.given)]
    second.node.runner.component(TransferReceiver).remind(first.id, [seat])
    cluster.wait(2)
    cluster.expect(seat not in state.own_seats(), "the seat is taken only once")
    third.running.resume()


def record_corrupted_while_its_seat_moves(cluster: ScenarioCluster) -> None:
    """A node with a corrupt record must take back a seat that it gave away. Its repair must not wait for that seat."""
    for partition in range(cluster.sim.options.partitions):
        cluster.put(cluster.hosts[0], cluster.key_in(partition), b"value", w=3)
    taker = cluster.hosts[0]
    take = taker.node.runner.component(TransferReceiver)
    take._next_ns = NEVER_NS
    key, giver, _ = _gain_a_partition(cluster, taker)
    take._next_ns = 0
    cluster.as_soon_as(lambda: cluster.partition(key) in giver.node.cluster.given, "the seat is given")
    taker.kill()
    cluster.expect(giver.disk.corrupt_record(cluster.stored(key)), "the giver still has the record")
    giver.restart()
    cluster.sim.read_from_disk(giver, key)
    replica = giver.node.cluster.replica
    cluster.expect(replica.corrupt_keys, "the corruption is found")
    cluster.bury(taker, at=giver, after_s=5)  # now the seat must return to the giver
    cluster.until(lambda: not replica.corrupt_keys, "the record is repaired", 15 * SECOND)


def write_missed_without_a_hint(cluster: ScenarioCluster) -> None:
    """A replica loses a write that it has acknowledged, and nobody reads the key. Anti-entropy must bring it back."""
    writer, _, loser = cluster.holders(KEY)
    old = loser.disk.copy()
    cluster.put(writer, KEY, b"value", w=3)
    loser.kill()
    loser.disk = old


def _gain_a_partition(cluster: ScenarioCluster, taker: Host) -> tuple[bytes, Host, list[Host]]:
    """Raise a node's weight. Return a key that it gains, the node that it replaces, and the two other replicas."""
    before = {key: cluster.holders(key) for key in map(cluster.key_in, range(cluster.sim.options.partitions))}
    cluster.operate(taker, Op.WEIGHT, taker.name, 4)
    cluster.wait(3)
    for key, old in before.items():
        staying = [host for host in old if host in cluster.holders(key)]
        if taker not in old and taker in cluster.holders(key) and len(staying) == 2:
            return key, next(host for host in old if host not in staying), staying
    raise ViolationError("story", f"{taker.name} gains no partition")


def _requests(cluster: ScenarioCluster, sender: Host, receivers: list[Host]) -> list[End]:
    """Return the ends through which *sender* sends its requests to *receivers*. Its responses take other wires."""
    links = [sender.node.cluster.peers[host.id].link for host in receivers]
    return [end for end in cluster.sim.network.ends.values() if end.tag is not None and end.tag in links]


@shaped(build_count=BUILD_COUNT)
def page_merged_after_a_write(cluster: ScenarioCluster) -> None:
    """Keys are written again while their old values wait in a page."""
    joiner, seen = _hold_pages(cluster)
    written = _write_again(cluster, joiner, seen)
    _merge_pages(cluster, joiner)
    cluster.expect(all(_values(joiner).get(key) == [b"new"] for key in written), "the page has replaced no newer value")


@shaped(build_count=BUILD_COUNT)
def page_merged_over_a_corrupt_record(cluster: ScenarioCluster) -> None:
    """Keys are written again while their old values wait in a page, and the new records become corrupt."""
    joiner, seen = _hold_pages(cluster)
    written = _write_again(cluster, joiner, seen)
    for key in written:
        joiner.disk.corrupt_record(key)
    _merge_pages(cluster, joiner)
    cluster.expect(all(_values(joiner).get(key) != [b"old"] for key in written), "the page has replaced no newer value")


@shaped(build_count=BUILD_COUNT)
def page_merged_after_garbage_collection(cluster: ScenarioCluster) -> None:
    """Keys are deleted and their tombstones collected while their values wait in a page."""
    joiner, seen = _hold_pages(cluster)
    steps = joiner.node.runner.component(PageSteps)
    vars(steps)["_schedule"] = lambda: cluster.world.after(MS, steps._run_first)  # GC alone is not starved
    for key, shown in seen.items():
        cluster.put(cluster.holders(key)[0], key, None, shown, w=3)
    cluster.until(lambda: not any(map(_values, [joiner, *cluster.hosts])), "the tombstones are collected", 120 * SECOND)
    _merge_pages(cluster, joiner)
    cluster.expect(not _values(joiner), "the page has brought no deleted value back")


def crashes_inside_streams(cluster: ScenarioCluster) -> None:
    """The node that joins and its donors lose power again and again, each time a few pages into the streams."""
    cluster.fill(240)
    cluster.sim.options.build_count = 1
    for host in cluster.hosts:
        host.node.runner.build_count = 1
    joiner = cluster.join()
    for turn in range(4):
        count = len(joiner.disk.object_keys()) + 10
        cluster.as_soon_as(lambda count=count: joiner.up and len(joiner.disk.object_keys()) >= count, "records arrive")
        cluster.expect(
            joiner.node.runner.component(TransferReceiver).metrics()["moving"], "the crash comes inside a stream"
        )
        victim = cluster.hosts[turn] if turn % 2 else joiner
        victim.lose_power()
        cluster.world.after(SECOND, victim.start)
    cluster.until(lambda: joiner in cluster.hosts and all(host.up for host in cluster.hosts), "the node has joined")


def _hold_pages(cluster: ScenarioCluster) -> tuple[Host, dict[bytes, Shown]]:
    """Write one key in each partition, and let a node join that does not get to merge what it receives."""
    keys = [cluster.key_in(partition) for partition in range(cluster.sim.options.partitions)]
    seen = {key: cluster.put(cluster.holders(key)[0], key, b"old", w=3) for key in keys}
    joiner = cluster.join()
    joiner.starved = True
    cluster.until(lambda: joiner.up and joiner.node.runner.streamed.total > 0, "a page has arrived")
    cluster.wait(3)  # all members hear of the node, and send it their writes
    return joiner, seen


def _write_again(cluster: ScenarioCluster, joiner: Host, seen: dict[bytes, Shown]) -> list[bytes]:
    """Replace all values; return the object keys of those that reached *joiner*."""
    for key, shown in seen.items():
        cluster.put(next(host for host in cluster.holders(key) if host is not joiner), key, b"new", shown, w=3)
    cluster.wait(0.1)
    cluster.expect(_values(joiner), "writes reach the node that joins")
    return list(_values(joiner))


def _merge_pages(cluster: ScenarioCluster, joiner: Host) -> None:
    """Let *joiner* merge the pages that wait, cut off from the repairs that would hide what they did."""
    cluster.part([joiner])
    joiner.starved = False
    cluster.wait(0.2)
    cluster.unite()


def _values(host: Host) -> dict[bytes, list[bytes | None]]:
    """Return the values of each readable record on a machine's disk."""
    stored = host.disk.scan(Family.OBJECTS, b"", None, limit=1000)
    return {
        key: [version[4] for version in record_of(data).versions] for key, data in stored if isinstance(data, bytes)
    }
