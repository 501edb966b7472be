"""Scenarios of situations that once broke dynafast, or a system of the same design."""

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any

from dynafast.protocol import Op
from dynafast.sim.faults.operators import ask
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, SLOW, ScenarioCluster, shaped

PARTITION = 4  # whose seats are placed as the scenarios with a removed node need them


def lost_clock(cluster: ScenarioCluster) -> None:
    """A coordinator loses a write in a power cut, after others have stored it. It must not use that dot again."""
    first = cluster.holders(KEY)[0]
    for turn in range(3):
        first.slow = SLOW
        cluster.put(first, KEY, b"before %d" % turn)
        first.lose_power()
        first.slow = 1
        cluster.wait(5)
        cluster.restart(first)
        cluster.put(first, KEY, b"after %d" % turn)
    cluster.expect(len(cluster.get(cluster.holders(KEY)[1], KEY, r=3).values) == 6, "six blind writes are six siblings")


def lost_clock_handoff(cluster: ScenarioCluster) -> None:
    """A fallback coordinates writes, and loses the last one in a power cut, after others have stored it.

    The replicas come back before the fallback does, which must not use the dot of that write again.
    """
    holders, fallback = cluster.holders(KEY), cluster.others(KEY)[0]
    cluster.take_down(*holders[:2])
    cluster.put(fallback, KEY, b"one")
    fallback.slow = SLOW
    cluster.put(fallback, KEY, b"two")
    fallback.lose_power()
    fallback.slow = 1
    cluster.start(*holders[:2])
    cluster.wait(5)
    fallback.start()
    cluster.wait(10)
    cluster.put(fallback, KEY, b"three")
    cluster.expect(len(cluster.outcome(KEY)) == 3, "three blind writes are three siblings")


def old_tombstone_on_a_fallback(cluster: ScenarioCluster) -> None:
    """A fallback keeps a tombstone as a hint while the key is created again. The hint is delivered last."""
    holders, fallback = cluster.holders(KEY), cluster.others(KEY)[0]
    seen = cluster.put(holders[0], KEY, b"old")
    cluster.take_down(holders[2])
    cluster.put(holders[0], KEY, None, seen, w=3)
    cluster.cut_off(holders[:2], [fallback])
    cluster.put(holders[0], KEY, b"new")
    holders[2].start()
    cluster.wait(20)
    cluster.expect(cluster.outcome(KEY) == [b"new"], "the new value has survived")


def join_and_leave_at_once(cluster: ScenarioCluster) -> None:
    """One node joins while another leaves."""
    keys = cluster.fill(60)
    joiner, leaver = cluster.join(), cluster.hosts[1]
    cluster.leave(leaver, at=cluster.hosts[2])
    for number, key in enumerate(keys):
        cluster.put(cluster.hosts[number % 2 * 2], key, b"later", cluster.get(cluster.hosts[0], key))
    cluster.until(lambda: joiner in cluster.hosts and leaver not in cluster.hosts, "both are done")
    cluster.rest()
    cluster.expect(leaver.ended == "left", "the leaver ends by itself")


def join_through_a_node_with_a_full_disk(cluster: ScenarioCluster) -> None:
    """A new node replaces a dead one. The first seed cannot write the removal to its full disk; the next seed can."""
    cluster.fill(20)
    full, dead = cluster.hosts[:2]
    cluster.bury(dead)
    full.disk.full = True
    joiner = cluster.join(replaced=dead.name)
    cluster.until(lambda: joiner in cluster.hosts, "the joiner is in", limit_ns=15 * SECOND)


def join_during_a_partition(cluster: ScenarioCluster) -> None:
    """A node joins while the network is partitioned, and clients write on both sides."""
    keys = cluster.fill(40)
    left, right = cluster.hosts[:2], cluster.hosts[2:]
    cluster.cut_off(left, right)
    joiner = cluster.join()
    for key in keys:
        cluster.put(right[0], key, b"right")
        cluster.put(left[0], key, b"left", w=1)
    cluster.wait(20)
    cluster.unite()
    cluster.until(lambda: joiner in cluster.hosts, "the joiner is in")


def crash_in_a_transfer(cluster: ScenarioCluster) -> None:
    """During a transfer, the node that pulls and a node that it pulls from lose power in turn, several times."""
    cluster.fill(150)
    joiner = cluster.join()
    cluster.until(lambda: joiner.up, "the joiner has started")
    for delay in (0.05, 0.1, 0.2):
        for host in (joiner, cluster.hosts[0]):
            cluster.wait(delay)
            host.lose_power()
            cluster.wait(1)
            host.start()
    cluster.settle()
    cluster.fill(20, prefix=b"more")


def away_for_long(cluster: ScenarioCluster) -> None:
    """A node is down for minutes while everything changes, and comes back."""
    keys = cluster.fill(60)
    cluster.take_down(cluster.hosts[0])
    for number, key in enumerate(keys):
        cluster.update(cluster.hosts[1 + number % 4], None if number % 3 == 0 else b"changed", key)
    cluster.wait(180)


def all_replicas_one_after_another(cluster: ScenarioCluster) -> None:
    """The replicas of a key go down one after another, and the key is written each time."""
    holders = cluster.holders(KEY)
    for number, host in enumerate([*holders, *holders]):
        cluster.take_down(host)
        cluster.update(holders[(number + 1) % 3], b"%d" % number, KEY)
        host.start()
        cluster.wait(3)
    cluster.expect(cluster.outcome(KEY) == [b"5"], "the last value has won")


def wiped_node_returns(cluster: ScenarioCluster) -> None:
    """A node loses its disk, and joins as a new node that replaces the old one."""
    cluster.fill(60)
    cluster.take_down(cluster.hosts[1])
    cluster.rejoin(cluster.hosts[1])
    cluster.settle()
    cluster.fill(20, prefix=b"meanwhile")


def restored_from_an_old_backup(cluster: ScenarioCluster) -> None:
    """A node starts from a copy of its folder that is older than its last starts: it must notice, and serve nothing."""
    cluster.fill(20)
    host = cluster.hosts[1]
    old = host.disk.copy()
    for _ in range(2):
        cluster.restart(host)
    cluster.fill(20, prefix=b"later")
    cluster.wait(2)
    host.kill()
    host.disk, host.counts = old, False
    cluster.sim.begin_change(host)
    host.start()
    cluster.until(lambda: host.ended == "stale" or host.counts, "it finds out")


def two_interleaving_writers(cluster: ScenarioCluster) -> None:
    """Two clients write in turn, each with the context from before the other's last write: at most two siblings."""
    hosts = cluster.holders(KEY)
    seen = [cluster.get(hosts[0], KEY), cluster.get(hosts[1], KEY)]
    for number in range(30):
        turn = number % 2
        shown = cluster.put(hosts[turn], KEY, b"%d" % number, seen[turn], **{"return": True})
        cluster.expect(len(shown.values) <= 2, f"{len(shown.values)} siblings of two writers")
        seen[turn] = shown


def two_updates_of_one_value(cluster: ScenarioCluster) -> None:
    """Two clients read a counter, and both write it back with one more: the second write must be refused."""
    host = cluster.holders(KEY)[0]
    seen = cluster.put(host, KEY, b"0")
    cluster.put(host, KEY, b"1", seen, only=True)
    answer = cluster.ask(host, Op.PUT, KEY, b"1", seen.context, b"the second write", {"only": True})
    cluster.expect(answer[2] == "conflict", f"the second update was answered {answer}")


def ended_while_the_replaced_value_was_away(cluster: ScenarioCluster) -> None:
    """A value without an end is replaced by one that ends, and a replica that was away misses both."""
    holders = cluster.holders(KEY)
    seen = cluster.put(holders[0], KEY, b"permanent", w=3)
    cluster.take_down(holders[2])
    cluster.put(holders[0], KEY, b"short", seen, ttl=1000)
    cluster.wait(30)
    cluster.expect(not cluster.outcome(KEY), "the replaced value stays away")


def replaced_where_it_never_was(cluster: ScenarioCluster) -> None:
    """A client reads a value at a node that is cut off, and replaces it by one that ends, at the other replicas."""
    holders = cluster.holders(KEY)
    cluster.part(holders[:1])
    cluster.put(holders[0], KEY, b"permanent", w=1)
    seen = cluster.get(holders[0], KEY, r=1)
    cluster.wait(5)
    cluster.put(holders[1], KEY, b"short", seen, ttl=1000)
    cluster.wait(30)
    cluster.expect(not cluster.outcome(KEY), "the replaced value stays away")


def address_taken_by_another(cluster: ScenarioCluster) -> None:
    """A node is away while another runs at its address, and keys are deleted. No deleted value may come back.

    Hints for the node must wait until it is back, and not go to the node at its address.
    """
    keys = cluster.fill(20)
    cluster.rest()
    away, other = cluster.hosts[1:3]
    cluster.kill(away, other)
    away.swap_addresses(other)
    other.start()
    cluster.wait(5)
    cluster.expect(not cluster.hosts[0].node.cluster.peers[away.id].usable, "nobody mistakes one node for the other")
    cluster.update(cluster.hosts[0], None, *keys)
    cluster.wait(COLLECTED_S)
    hints = [host.name for host in cluster.hosts if host.up and away.id in host.node.cluster.replica.hints.pending]
    cluster.expect(hints, f"hints for {away.name} wait until it is back")
    cluster.expect(not cluster.outcome(*keys), "what was deleted stays so")


def every_address_changed(cluster: ScenarioCluster) -> None:
    """All nodes start again, each at the address of another. They must still find each other."""
    keys = cluster.fill(20)
    cluster.kill(*cluster.hosts)
    for one, two in pairwise(cluster.hosts):
        one.swap_addresses(two)
    cluster.expect(len(cluster.outcome(*keys)) == len(keys), "what was written is there")


def hint_for_a_removed_node(cluster: ScenarioCluster) -> None:
    """A node dies and is removed while hints for it wait. The nodes that take its place must get these."""
    dead = cluster.hosts[2]
    cluster.take_down(dead)
    cluster.fill(30)
    cluster.bury(dead, at=cluster.hosts[0])


def removed_node_comes_back(cluster: ScenarioCluster) -> None:
    """A dead node is removed, and keys are deleted and collected. Then the node comes back with the old values."""
    keys = cluster.fill(20)
    dead = cluster.hosts[2]
    cluster.bury(dead, at=cluster.hosts[0], after_s=5)
    cluster.rest()
    cluster.update(cluster.hosts[0], None, *keys)
    cluster.wait(COLLECTED_S)
    dead.start()
    cluster.until(lambda: dead.ended == "removed", "it is told that it was removed")
    cluster.expect(not cluster.outcome(*keys), "what was deleted stays deleted")


def frame_delayed_past_a_reaping(cluster: ScenarioCluster) -> None:
    """A write hangs in a clogged link while its key is deleted and the tombstone collected. Then the link opens."""
    one, two, three = cluster.holders(KEY)
    clogged = cluster.sim.network.between(one.name, three.name)
    cluster.sim.network.clog(*clogged)
    seen = cluster.put(one, KEY, b"value", sloppy=False)
    cluster.wait(8)
    cluster.put(two, KEY, None, cluster.get(two, KEY) if not seen.context else seen)
    cluster.wait(COLLECTED_S)
    cluster.sim.network.unclog(*clogged)
    cluster.wait(5)
    cluster.expect(not cluster.get(three, KEY, r=3).values, "what was deleted stays deleted")


def every_holder_of_a_partition_lost(cluster: ScenarioCluster) -> None:
    """All three replicas of a partition are lost. Their removal must list the partition, which then serves again."""
    cluster.put(cluster.holders(KEY)[0], KEY, b"gone", w=3)
    cluster.grow(3)
    partition, holders, alive = cluster.partition(KEY), cluster.holders(KEY), cluster.others(KEY)[0]
    for host in holders:
        host.kill()
        host.counts = False
    cluster.wait(5)
    cluster.ask(alive, Op.REMOVE, holders[0].name, False)
    lost: set[int] = set()
    for host in holders:
        lost |= set(cluster.operate(alive, Op.REMOVE, host.name, True)[2]["lost"])
        cluster.sim.forget(host)
    cluster.expect(partition in lost, f"partition {partition} is listed as lost, not only {sorted(lost)}")
    cluster.sim.histories.clear()
    cluster.rest()
    found = cluster.ask(alive, Op.GET, KEY, None)
    cluster.expect(found[2] == [], f"the partition serves again, empty, not {found}")


@shaped(nodes=0)
def three_first(cluster: ScenarioCluster) -> None:
    """The first three nodes start at once: one creates the cluster, and two join it at the same moment."""
    first = cluster.sim.make_host()
    cluster.sim.welcome(first)
    joiners, codes = [cluster.sim.make_host() for _ in range(2)], list[str | None]()
    for host in joiners:
        Joiner(host, [first.address], codes.append)
    first.found(cluster.sim.facts)
    cluster.until(lambda: codes == [None, None], "both are in")
    cluster.hosts.extend(joiners)
    cluster.rest()
    cluster.fill(20)


def all_restarted_at_once(cluster: ScenarioCluster) -> None:
    """The whole cluster loses power, and all nodes start again at the same moment, three times."""
    keys = cluster.fill(40)
    for turn in range(3):
        for host in cluster.hosts:
            host.lose_power()
            if turn:  # the nodes must build their trees too
                host.disk.drop_trees()
        cluster.wait(2)
        cluster.heal()
    cluster.expect(len(cluster.outcome(*keys)) == len(keys), "every value is there")


def two_removed_one_after_the_other(cluster: ScenarioCluster) -> None:
    """Two nodes are lost for good, the second while the seats of the first are being claimed. Losses are accepted."""
    cluster.grow()
    cluster.fill(60)
    cluster.rest()
    for dead, accept_loss in zip(cluster.hosts[1:3], (False, True), strict=True):
        cluster.bury(dead, at=cluster.hosts[0], after_s=4, accept_loss=accept_loss)


def _remove_alive(cluster: ScenarioCluster, gone: Host, companion: Host, heir: Host) -> None:
    """Remove the node *gone*, which still runs, and let others take its seats: *heir* that of `PARTITION`.

    It and *companion* are cut off from all others, so neither hears of the removal.
    """
    cluster.cut_off([gone, companion])
    gone.counts = False
    cluster.operate(cluster.besides(gone, companion)[-1], Op.REMOVE, gone.name, False)
    cluster.sim.forget(gone)
    cluster.wait(3)
    cluster.expect(heir.node.cluster.seats.serves(heir.id, PARTITION), "another has the seat of the removed node")


def _gossip_with(host: Host, other: Host) -> None:
    """Let *host* gossip with *other* only, while the two are linked."""
    node = host.node
    node.runner.random64 = lambda: next(
        (at for at, peer in enumerate(node.cluster.linked_peers()) if peer.id == other.id), 0
    )


def seat_beside_a_removed_node(cluster: ScenarioCluster) -> None:
    """A node that has not heard of a removal asks for a seat. It must not form a quorum with the removed node.

    The removed node still runs, and others serve its seats.
    """
    one, gone, two, giver, taker = cluster.hosts
    key = cluster.key_in(PARTITION)
    third, heir = (one, two) if one in cluster.holders(key) else (two, one)
    cluster.expect(
        set(cluster.holders(key)) == {gone, giver, third}, "the partition is served as the scenario needs it"
    )
    _remove_alive(cluster, gone, taker, heir)
    _gossip_with(taker, gone)
    _gossip_with(giver, heir)
    cluster.leave(giver, at=heir)
    cluster.operate(taker, Op.WEIGHT, taker.name, 4)
    cluster.unite([taker], [giver])
    state = taker.node.cluster
    cluster.until(
        lambda: state.view.own[PARTITION] or not state.membership.is_member(gone.id), "it gets a seat, or hears"
    )
    if state.membership.is_member(gone.id):
        cluster.put(taker, key, b"new", sloppy=False)
        cluster.get(heir, key, sloppy=False)


def seat_from_a_removed_node(cluster: ScenarioCluster) -> None:
    """A removed node, which still runs and has not heard of its removal, is asked for a seat that another has taken."""
    heir, one, other, gone, taker = cluster.hosts
    key = cluster.key_in(PARTITION)
    cluster.expect(set(cluster.holders(key)) == {one, other, gone}, "the partition is served as the scenario needs it")
    _remove_alive(cluster, gone, taker, heir)
    cluster.operate(taker, Op.WEIGHT, taker.name, 4)
    cluster.wait(3)
    _gossip_with(taker, gone)
    _gossip_with(one, heir)
    cluster.unite([taker], [one])
    cluster.until(lambda: taker.node.cluster.peers[one.id].link is not None, "the node that has not heard is back")
    taker.node.cluster.peers[one.id].slow = True  # so that the taker is the home, if it has the seat
    cluster.put(taker, key, b"new", sloppy=False)
    cluster.part([one], [heir, other])
    cluster.get(heir, key, sloppy=False)


def removed_while_a_seat_is_unclaimed(cluster: ScenarioCluster) -> None:
    """Two of three replicas are down, with the only copies of a write. One is removed; the other must not be."""
    one, two, third = cluster.holders(KEY)
    cluster.cut_off([one, two], [third])
    cluster.put(one, KEY, b"new", sloppy=False)
    cluster.kill(one, two)
    cluster.unite([one, two], [third])
    cluster.bury(one, at=third, after_s=4)
    cluster.wait(4)
    cluster.ask(third, Op.REMOVE, two.name, False)
    cluster.expect(cluster.outcome(KEY) == [b"new"], "the write is there")


def removed_while_a_record_is_damaged(cluster: ScenarioCluster) -> None:
    """One of the two copies of a write is corrupt, and the node with the other one is down: it must not be removed."""
    one, two, third = cluster.holders(KEY)
    cluster.cut_off([one, two], [third])
    cluster.put(one, KEY, b"new", sloppy=False)
    two.kill()
    one.disk.corrupt_record(cluster.stored(KEY))
    cluster.sim.read_from_disk(one, KEY)
    cluster.unite([one, two], [third])
    cluster.wait(4)
    cluster.ask(third, Op.REMOVE, two.name, False)
    cluster.wait(4)
    cluster.expect(cluster.outcome(KEY) == [b"new"], "the write is there")


def damaged_while_the_other_copy_is_away(cluster: ScenarioCluster) -> None:
    """One copy of a write is corrupt, the other one cut off. An older record of a third replica must not replace it."""
    one, two, third = cluster.holders(KEY)
    old = cluster.put(one, KEY, b"old", w=3)
    cluster.cut_off([third], [one, two])
    cluster.put(one, KEY, b"new", old, sloppy=False)
    cluster.part([one], [two])
    cluster.unite([third], [two])
    two.disk.corrupt_record(cluster.stored(KEY))
    cluster.sim.read_from_disk(two, KEY)
    cluster.wait(10)
    answer = cluster.ask(third, Op.GET, KEY, {"sloppy": False})
    cluster.expect(answer[0] == Op.ERROR, "two replicas that miss the write do not answer for it")
    cluster.expect(cluster.outcome(KEY) == [b"new"], "the write is there")


def scan_while_members_change(cluster: ScenarioCluster) -> None:
    """A scan goes on, at one node after the other, while a node joins, one leaves and one dies: each key comes once."""
    keys = cluster.fill(200)
    found: list[bytes] = []
    cursor: bytes | None = None
    leave = partial(cluster.leave, cluster.hosts[1], at=cluster.hosts[2])
    changes: list[Callable[[], object]] = [cluster.join, leave, cluster.hosts[0].kill]
    for turn in range(1000):
        running = cluster.sim.running
        answer = ask(cluster.sim, running[turn % len(running)], Op.SCAN, {"cursor": cursor})
        if answer is None or answer[0] != Op.OK:  # a node that is busy, or partitions on the move: ask another
            continue
        found += answer[2]["keys"]
        cursor = answer[2]["cursor"]
        if cursor is None:
            break
        if changes:
            changes.pop(0)()
    cluster.expect(not changes, "the scan has ended before the members changed")
    cluster.expect(sorted(found) == sorted(keys), f"{len(set(found))} keys of 200, {len(found)} times")


def scan_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    """A scan begins at a replica that has just missed a write. It lists the key all the same."""
    writer, stale, _ = cluster.holders(KEY)
    cluster.part([stale], [writer])
    cluster.put(writer, KEY, b"value")
    listed: list[bytes] = []
    page: dict[str, Any] = {}
    while not page or page["cursor"] is not None:
        page = cluster.ok(stale, Op.SCAN, {"cursor": page.get("cursor")})
        listed += page["keys"]
    cluster.expect(KEY in listed, "the missed key is listed")


def read_with_two_stale_replicas(cluster: ScenarioCluster) -> None:
    """Of three replicas, the coordinator of a read is stale, and the last replica to answer is equally stale."""
    one, two, three = cluster.holders(KEY)
    seen = cluster.put(one, KEY, b"old", w=3)
    one.disk.full = three.disk.full = True
    cluster.put(two, KEY, b"new", seen, w=1)
    one.disk.full = three.disk.full = False
    cluster.sim.network.clog(*(ends := cluster.sim.network.between(three.name, one.name)))
    cluster.world.after(SECOND // 100, cluster.sim.network.unclog, *ends)
    cluster.expect(cluster.get(one, KEY, r=3).values == (b"new",), "the newest of three answers counts")
