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
from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, SLOW, Stage, shaped

PARTITION = 4  # whose seats are placed as the scenarios with a removed node need them


def lost_clock(stage: Stage) -> None:
    """A coordinator loses a write in a power cut, after others have stored it. It must not use that dot again."""
    first = stage.holders(KEY)[0]
    for turn in range(3):
        first.slow = SLOW
        stage.put(first, KEY, b"before %d" % turn)
        first.lose_power()
        first.slow = 1
        stage.wait(5)
        stage.restart(first)
        stage.put(first, KEY, b"after %d" % turn)
    stage.expect(len(stage.get(stage.holders(KEY)[1], KEY, r=3).values) == 6, "six blind writes are six siblings")


def lost_clock_handoff(stage: Stage) -> None:
    """A fallback coordinates writes, and loses the last one in a power cut, after others have stored it.

    The replicas come back before the fallback does, which must not use the dot of that write again.
    """
    holders, fallback = stage.holders(KEY), stage.others(KEY)[0]
    stage.take_down(*holders[:2])
    stage.put(fallback, KEY, b"one")
    fallback.slow = SLOW
    stage.put(fallback, KEY, b"two")
    fallback.lose_power()
    fallback.slow = 1
    stage.start(*holders[:2])
    stage.wait(5)
    fallback.start()
    stage.wait(10)
    stage.put(fallback, KEY, b"three")
    stage.expect(len(stage.outcome(KEY)) == 3, "three blind writes are three siblings")


def old_tombstone_on_a_fallback(stage: Stage) -> None:
    """A fallback keeps a tombstone as a hint while the key is created again. The hint is delivered last."""
    holders, fallback = stage.holders(KEY), stage.others(KEY)[0]
    seen = stage.put(holders[0], KEY, b"old")
    stage.take_down(holders[2])
    stage.put(holders[0], KEY, None, seen, w=3)
    stage.cut_off(holders[:2], [fallback])
    stage.put(holders[0], KEY, b"new")
    holders[2].start()
    stage.wait(20)
    stage.expect(stage.outcome(KEY) == [b"new"], "the new value has survived")


def join_and_leave_at_once(stage: Stage) -> None:
    """One node joins while another leaves."""
    keys = stage.fill(60)
    joiner, leaver = stage.join(), stage.hosts[1]
    stage.leave(leaver, at=stage.hosts[2])
    for number, key in enumerate(keys):
        stage.put(stage.hosts[number % 2 * 2], key, b"later", stage.get(stage.hosts[0], key))
    stage.until(lambda: joiner in stage.hosts and leaver not in stage.hosts, "both are done")
    stage.rest()
    stage.expect(leaver.ended == "left", "the leaver ends by itself")


def join_through_a_node_with_a_full_disk(stage: Stage) -> None:
    """A new node replaces a dead one. The first seed cannot write the removal to its full disk; the next seed can."""
    stage.fill(20)
    full, dead = stage.hosts[:2]
    stage.bury(dead)
    full.disk.full = True
    joiner = stage.join(replaced=dead.name)
    stage.until(lambda: joiner in stage.hosts, "the joiner is in", limit_ns=15 * SECOND)


def join_during_a_partition(stage: Stage) -> None:
    """A node joins while the network is partitioned, and clients write on both sides."""
    keys = stage.fill(40)
    left, right = stage.hosts[:2], stage.hosts[2:]
    stage.cut_off(left, right)
    joiner = stage.join()
    for key in keys:
        stage.put(right[0], key, b"right")
        stage.put(left[0], key, b"left", w=1)
    stage.wait(20)
    stage.unite()
    stage.until(lambda: joiner in stage.hosts, "the joiner is in")


def crash_in_a_transfer(stage: Stage) -> None:
    """During a transfer, the node that pulls and a node that it pulls from lose power in turn, several times."""
    stage.fill(150)
    joiner = stage.join()
    stage.until(lambda: joiner.up, "the joiner has started")
    for delay in (0.05, 0.1, 0.2):
        for host in (joiner, stage.hosts[0]):
            stage.wait(delay)
            host.lose_power()
            stage.wait(1)
            host.start()
    stage.settle()
    stage.fill(20, prefix=b"more")


def away_for_long(stage: Stage) -> None:
    """A node is down for minutes while everything changes, and comes back."""
    keys = stage.fill(60)
    stage.take_down(stage.hosts[0])
    for number, key in enumerate(keys):
        stage.update(stage.hosts[1 + number % 4], None if number % 3 == 0 else b"changed", key)
    stage.wait(180)


def all_replicas_one_after_another(stage: Stage) -> None:
    """The replicas of a key go down one after another, and the key is written each time."""
    holders = stage.holders(KEY)
    for number, host in enumerate([*holders, *holders]):
        stage.take_down(host)
        stage.update(holders[(number + 1) % 3], b"%d" % number, KEY)
        host.start()
        stage.wait(3)
    stage.expect(stage.outcome(KEY) == [b"5"], "the last value has won")


def wiped_node_returns(stage: Stage) -> None:
    """A node loses its disk, and joins as a new node that replaces the old one."""
    stage.fill(60)
    stage.take_down(stage.hosts[1])
    stage.rejoin(stage.hosts[1])
    stage.settle()
    stage.fill(20, prefix=b"meanwhile")


def restored_from_an_old_backup(stage: Stage) -> None:
    """A node starts from a copy of its folder that is older than its last starts: it must notice, and serve nothing."""
    stage.fill(20)
    host = stage.hosts[1]
    old = host.disk.copy()
    for _ in range(2):
        stage.restart(host)
    stage.fill(20, prefix=b"later")
    stage.wait(2)
    host.kill()
    host.disk, host.counts = old, False
    stage.sim.begin_change(host)
    host.start()
    stage.until(lambda: host.ended == "stale" or host.counts, "it finds out")


def two_interleaving_writers(stage: Stage) -> None:
    """Two clients write in turn, each with the context from before the other's last write: at most two siblings."""
    hosts = stage.holders(KEY)
    seen = [stage.get(hosts[0], KEY), stage.get(hosts[1], KEY)]
    for number in range(30):
        turn = number % 2
        shown = stage.put(hosts[turn], KEY, b"%d" % number, seen[turn], **{"return": True})
        stage.expect(len(shown.values) <= 2, f"{len(shown.values)} siblings of two writers")
        seen[turn] = shown


def two_updates_of_one_value(stage: Stage) -> None:
    """Two clients read a counter, and both write it back with one more: the second write must be refused."""
    host = stage.holders(KEY)[0]
    seen = stage.put(host, KEY, b"0")
    stage.put(host, KEY, b"1", seen, only=True)
    answer = stage.ask(host, Op.PUT, KEY, b"1", seen.context, b"the second write", {"only": True})
    stage.expect(answer[2] == "conflict", f"the second update was answered {answer}")


def ended_while_the_replaced_value_was_away(stage: Stage) -> None:
    """A value without an end is replaced by one that ends, and a replica that was away misses both."""
    holders = stage.holders(KEY)
    seen = stage.put(holders[0], KEY, b"permanent", w=3)
    stage.take_down(holders[2])
    stage.put(holders[0], KEY, b"short", seen, ttl=1000)
    stage.wait(30)
    stage.expect(not stage.outcome(KEY), "the replaced value stays away")


def replaced_where_it_never_was(stage: Stage) -> None:
    """A client reads a value at a node that is cut off, and replaces it by one that ends, at the other replicas."""
    holders = stage.holders(KEY)
    stage.part(holders[:1])
    stage.put(holders[0], KEY, b"permanent", w=1)
    seen = stage.get(holders[0], KEY, r=1)
    stage.wait(5)
    stage.put(holders[1], KEY, b"short", seen, ttl=1000)
    stage.wait(30)
    stage.expect(not stage.outcome(KEY), "the replaced value stays away")


def address_taken_by_another(stage: Stage) -> None:
    """A node is away while another runs at its address, and keys are deleted. No deleted value may come back.

    Hints for the node must wait until it is back, and not go to the node at its address.
    """
    keys = stage.fill(20)
    stage.rest()
    away, other = stage.hosts[1:3]
    stage.kill(away, other)
    away.swap_addresses(other)
    other.start()
    stage.wait(5)
    stage.expect(not stage.hosts[0].node.cluster.peers[away.id].usable, "nobody mistakes one node for the other")
    stage.update(stage.hosts[0], None, *keys)
    stage.wait(COLLECTED_S)
    hints = [host.name for host in stage.hosts if host.up and away.id in host.node.cluster.replica.hints.pending]
    stage.expect(hints, f"hints for {away.name} wait until it is back")
    stage.expect(not stage.outcome(*keys), "what was deleted stays so")


def every_address_changed(stage: Stage) -> None:
    """All nodes start again, each at the address of another. They must still find each other."""
    keys = stage.fill(20)
    stage.kill(*stage.hosts)
    for one, two in pairwise(stage.hosts):
        one.swap_addresses(two)
    stage.expect(len(stage.outcome(*keys)) == len(keys), "what was written is there")


def hint_for_a_removed_node(stage: Stage) -> None:
    """A node dies and is removed while hints for it wait. The nodes that take its place must get these."""
    dead = stage.hosts[2]
    stage.take_down(dead)
    stage.fill(30)
    stage.bury(dead, at=stage.hosts[0])


def removed_node_comes_back(stage: Stage) -> None:
    """A dead node is removed, and keys are deleted and collected. Then the node comes back with the old values."""
    keys = stage.fill(20)
    dead = stage.hosts[2]
    stage.bury(dead, at=stage.hosts[0], after_s=5)
    stage.rest()
    stage.update(stage.hosts[0], None, *keys)
    stage.wait(COLLECTED_S)
    dead.start()
    stage.until(lambda: dead.ended == "removed", "it is told that it was removed")
    stage.expect(not stage.outcome(*keys), "what was deleted stays deleted")


def frame_delayed_past_a_reaping(stage: Stage) -> None:
    """A write hangs in a clogged link while its key is deleted and the tombstone collected. Then the link opens."""
    one, two, three = stage.holders(KEY)
    clogged = stage.sim.network.between(one.name, three.name)
    stage.sim.network.clog(*clogged)
    seen = stage.put(one, KEY, b"value", sloppy=False)
    stage.wait(8)
    stage.put(two, KEY, None, stage.get(two, KEY) if not seen.context else seen)
    stage.wait(COLLECTED_S)
    stage.sim.network.unclog(*clogged)
    stage.wait(5)
    stage.expect(not stage.get(three, KEY, r=3).values, "what was deleted stays deleted")


def every_holder_of_a_partition_lost(stage: Stage) -> None:
    """All three replicas of a partition are lost. Their removal must list the partition, which then serves again."""
    stage.put(stage.holders(KEY)[0], KEY, b"gone", w=3)
    stage.grow(3)
    partition, holders, alive = stage.partition(KEY), stage.holders(KEY), stage.others(KEY)[0]
    for host in holders:
        host.kill()
        host.counts = False
    stage.wait(5)
    stage.ask(alive, Op.REMOVE, holders[0].name, False)
    lost: set[int] = set()
    for host in holders:
        lost |= set(stage.operate(alive, Op.REMOVE, host.name, True)[2]["lost"])
        stage.sim.forget(host)
    stage.expect(partition in lost, f"partition {partition} is listed as lost, not only {sorted(lost)}")
    stage.sim.histories.clear()
    stage.rest()
    found = stage.ask(alive, Op.GET, KEY, None)
    stage.expect(found[2] == [], f"the partition serves again, empty, not {found}")


@shaped(nodes=0)
def three_first(stage: Stage) -> None:
    """The first three nodes start at once: one creates the cluster, and two join it at the same moment."""
    first = stage.sim.make_host()
    stage.sim.welcome(first)
    joiners, codes = [stage.sim.make_host() for _ in range(2)], list[str | None]()
    for host in joiners:
        Joiner(host, [first.address], codes.append)
    first.found(stage.sim.facts)
    stage.until(lambda: codes == [None, None], "both are in")
    stage.hosts.extend(joiners)
    stage.rest()
    stage.fill(20)


def all_restarted_at_once(stage: Stage) -> None:
    """The whole cluster loses power, and all nodes start again at the same moment, three times."""
    keys = stage.fill(40)
    for turn in range(3):
        for host in stage.hosts:
            host.lose_power()
            if turn:  # the nodes must build their trees too
                host.disk.drop_trees()
        stage.wait(2)
        stage.heal()
    stage.expect(len(stage.outcome(*keys)) == len(keys), "every value is there")


def two_removed_one_after_the_other(stage: Stage) -> None:
    """Two nodes are lost for good, the second while the seats of the first are being claimed. Losses are accepted."""
    stage.grow()
    stage.fill(60)
    stage.rest()
    for dead, accept_loss in zip(stage.hosts[1:3], (False, True), strict=True):
        stage.bury(dead, at=stage.hosts[0], after_s=4, accept_loss=accept_loss)


def _remove_alive(stage: Stage, gone: Host, companion: Host, heir: Host) -> None:
    """Remove the node *gone*, which still runs, and let others take its seats: *heir* that of `PARTITION`.

    It and *companion* are cut off from all others, so neither hears of the removal.
    """
    stage.cut_off([gone, companion])
    gone.counts = False
    stage.operate(stage.besides(gone, companion)[-1], Op.REMOVE, gone.name, False)
    stage.sim.forget(gone)
    stage.wait(3)
    stage.expect(heir.node.cluster.seats.serves(heir.id, PARTITION), "another has the seat of the removed node")


def _gossip_with(host: Host, other: Host) -> None:
    """Let *host* gossip with *other* only, while the two are linked."""
    node = host.node
    node.runner.random64 = lambda: next(
        (at for at, peer in enumerate(node.cluster.linked_peers()) if peer.id == other.id), 0
    )


def seat_beside_a_removed_node(stage: Stage) -> None:
    """A node that has not heard of a removal asks for a seat. It must not form a quorum with the removed node.

    The removed node still runs, and others serve its seats.
    """
    one, gone, two, giver, taker = stage.hosts
    key = stage.key_in(PARTITION)
    third, heir = (one, two) if one in stage.holders(key) else (two, one)
    stage.expect(set(stage.holders(key)) == {gone, giver, third}, "the partition is served as the scenario needs it")
    _remove_alive(stage, gone, taker, heir)
    _gossip_with(taker, gone)
    _gossip_with(giver, heir)
    stage.leave(giver, at=heir)
    stage.operate(taker, Op.WEIGHT, taker.name, 4)
    stage.unite([taker], [giver])
    stage.wait(2)
    if taker.node.cluster.membership.entries[gone.id].member:  # it has still not heard
        stage.put(taker, key, b"new", sloppy=False)
        stage.get(heir, key, sloppy=False)


def seat_from_a_removed_node(stage: Stage) -> None:
    """A removed node, which still runs and has not heard of its removal, is asked for a seat that another has taken."""
    heir, one, other, gone, taker = stage.hosts
    key = stage.key_in(PARTITION)
    stage.expect(set(stage.holders(key)) == {one, other, gone}, "the partition is served as the scenario needs it")
    _remove_alive(stage, gone, taker, heir)
    stage.operate(taker, Op.WEIGHT, taker.name, 4)
    stage.wait(3)
    _gossip_with(taker, gone)
    _gossip_with(one, heir)
    stage.unite([taker], [one])
    stage.until(lambda: taker.node.cluster.peers[one.id].link is not None, "the node that has not heard is back")
    taker.node.cluster.peers[one.id].slow = True  # so that the taker is the home, if it has the seat
    stage.put(taker, key, b"new", sloppy=False)
    stage.part([one], [heir, other])
    stage.get(heir, key, sloppy=False)


def removed_while_a_seat_is_unclaimed(stage: Stage) -> None:
    """Two of three replicas are down, with the only copies of a write. One is removed; the other must not be."""
    one, two, third = stage.holders(KEY)
    stage.cut_off([one, two], [third])
    stage.put(one, KEY, b"new", sloppy=False)
    stage.kill(one, two)
    stage.unite([one, two], [third])
    stage.bury(one, at=third, after_s=4)
    stage.wait(4)
    stage.ask(third, Op.REMOVE, two.name, False)
    stage.expect(stage.outcome(KEY) == [b"new"], "the write is there")


def removed_while_a_record_is_damaged(stage: Stage) -> None:
    """One of the two copies of a write is damaged, and the node with the other one is down: it must not be removed."""
    one, two, third = stage.holders(KEY)
    stage.cut_off([one, two], [third])
    stage.put(one, KEY, b"new", sloppy=False)
    two.kill()
    one.disk.damage(stage.stored(KEY))
    stage.sim.read_from_disk(one, KEY)
    stage.unite([one, two], [third])
    stage.wait(4)
    stage.ask(third, Op.REMOVE, two.name, False)
    stage.wait(4)
    stage.expect(stage.outcome(KEY) == [b"new"], "the write is there")


def damaged_while_the_other_copy_is_away(stage: Stage) -> None:
    """One copy of a write is damaged, the other one cut off. An older record of a third replica must not replace it."""
    one, two, third = stage.holders(KEY)
    old = stage.put(one, KEY, b"old", w=3)
    stage.cut_off([third], [one, two])
    stage.put(one, KEY, b"new", old, sloppy=False)
    stage.part([one], [two])
    stage.unite([third], [two])
    two.disk.damage(stage.stored(KEY))
    stage.sim.read_from_disk(two, KEY)
    stage.wait(10)
    answer = stage.ask(third, Op.GET, KEY, {"sloppy": False})
    stage.expect(answer[0] == Op.ERROR, "two replicas that miss the write do not answer for it")
    stage.expect(stage.outcome(KEY) == [b"new"], "the write is there")


def scan_while_members_change(stage: Stage) -> None:
    """A scan goes on, at one node after the other, while a node joins, one leaves and one dies: each key comes once."""
    keys = stage.fill(200)
    found: list[bytes] = []
    cursor: bytes | None = None
    leave = partial(stage.leave, stage.hosts[1], at=stage.hosts[2])
    changes: list[Callable[[], object]] = [stage.join, leave, stage.hosts[0].kill]
    for turn in range(1000):
        running = stage.sim.running
        answer = ask(stage.sim, running[turn % len(running)], Op.SCAN, {"cursor": cursor})
        if answer is None or answer[0] != Op.OK:  # a node that is busy, or partitions on the move: ask another
            continue
        found += answer[2]["keys"]
        cursor = answer[2]["cursor"]
        if cursor is None:
            break
        if changes:
            changes.pop(0)()
    stage.expect(not changes, "the scan has ended before the members changed")
    stage.expect(sorted(found) == sorted(keys), f"{len(set(found))} keys of 200, {len(found)} times")


def scan_at_a_stale_replica(stage: Stage) -> None:
    """A scan begins at a replica that has just missed a write. It lists the key all the same."""
    writer, stale, _ = stage.holders(KEY)
    stage.part([stale], [writer])
    stage.put(writer, KEY, b"value")
    listed: list[bytes] = []
    page: dict[str, Any] = {}
    while not page or page["cursor"] is not None:
        page = stage.ok(stale, Op.SCAN, {"cursor": page.get("cursor")})
        listed += page["keys"]
    stage.expect(KEY in listed, "the missed key is listed")


def read_with_two_stale_replicas(stage: Stage) -> None:
    """Of three replicas, the coordinator of a read is stale, and the last replica to answer is equally stale."""
    one, two, three = stage.holders(KEY)
    seen = stage.put(one, KEY, b"old", w=3)
    one.disk.full = three.disk.full = True
    stage.put(two, KEY, b"new", seen, w=1)
    one.disk.full = three.disk.full = False
    stage.sim.network.clog(*(ends := stage.sim.network.between(three.name, one.name)))
    stage.world.after(SECOND // 100, stage.sim.network.unclog, *ends)
    stage.expect(stage.get(one, KEY, r=3).values == (b"new",), "the newest of three answers counts")
