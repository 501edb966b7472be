"""What a change of the members writes and sends grows linearly with the partitions."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import pytest

from dynafast.core.cluster import identity
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.seats import Seat, pack
from dynafast.core.membership.gossip import QUICK_PERIOD_NS
from dynafast.protocol import Op, Status
from dynafast.storage.interface import Batch
from dynafast.storage.memory import MemoryStore
from tests.core.harness import MS, Cluster, Member
from tests.core.load import at_rest
from tests.core.members import ask
from tests.core.stories import count_calls, run_ms


def join(cluster: Cluster) -> None:
    cluster.add("new")


def leave(cluster: Cluster) -> None:
    assert ask(cluster, 0, Op.LEAVE, "n2")[0] == Op.OK


def replacement(cluster: Cluster) -> None:
    cluster.kill(cluster.members[2])
    run_ms(cluster, 4_000)
    response = ask(cluster, 0, Op.REMOVE, "n2", False)
    assert response[0] == Op.OK, response
    cluster.add("new")


def bytes_written(change: Callable[[Cluster], None], nodes: int, partitions: int) -> int:
    cluster = Cluster(nodes, partitions=partitions)
    before = sum(member.store._accepted_bytes for member in cluster.members)
    change(cluster)
    for _ in range(60):
        run_ms(cluster, 500)
        if at_rest(cluster):
            return sum(member.store._accepted_bytes for member in cluster.members) - before
    raise AssertionError("the seats have not come to rest")


@pytest.mark.slow
@pytest.mark.parametrize(("change", "nodes"), [(join, 3), (leave, 4), (replacement, 4)])
def test_four_times_the_partitions_write_at_most_five_times_the_bytes(change, nodes):
    assert bytes_written(change, nodes, 4096) <= 5 * bytes_written(change, nodes, 1024)


@pytest.mark.parametrize(("partitions", "period_ns"), [(1024, QUICK_PERIOD_NS), (4096, 4 * QUICK_PERIOD_NS)])
def test_gossip_slows_down_in_proportion_to_the_entries_that_it_carries(partitions: int, period_ns: int) -> None:
    cluster = Cluster(2, replicas=2, partitions=partitions)
    calls: Counter[Op] = count_calls(cluster)
    for _ in range(100):
        for member in cluster.members:
            member.node.cluster.change_own(Batch())
        cluster.step(10 * MS)
    # Each of the two nodes begins an exchange in each period, and an exchange has up to two requests.
    exchanges = 2 * 1_000 * MS // period_ns
    assert exchanges - 2 <= calls[Op.GOSSIP] <= 2 * (exchanges + 4)


def entry(seats: range, **changes: object) -> Entry:
    fields = {"name": "n", "address": "a:1", "weight": 1, "zone": "z", "host": "h", "generation": 1, "version": 1}
    packed = pack(Seat(partition, 0, 1) for partition in seats)
    return Entry(id=bytes(8), status=Status.UP, seats=packed, **(fields | changes))


def test_a_delta_counts_until_its_base_is_replaced() -> None:
    store, batch = MemoryStore(), Batch()
    base, later = entry(range(100)), entry(range(3, 105), version=7)
    identity.put_entries(batch, [base])
    assert identity.put_delta(batch, base, later)
    store.write(batch)
    assert (identity.load_entries(store), identity.load_bases(store)) == ([later], [base])

    # A removal keeps the version of the base.
    batch, removed = Batch(), replace(base, status=Status.REMOVED)
    identity.put_entries(batch, [removed])
    store.write(batch)
    assert identity.load_entries(store) == [removed]


def test_a_delta_counts_for_a_release_that_drops_the_kernel_of_its_base() -> None:
    store = MemoryStore()
    batch = Batch()
    later = entry(range(3, 105), version=7, kernel=b"kernel-1")
    assert identity.put_delta(batch, entry(range(100), kernel=b"kernel-1"), later)
    identity.put_entries(batch, [entry(range(100))])
    store.write(batch)
    assert identity.load_entries(store) == [later]


@pytest.mark.parametrize(
    "later",
    [
        entry(range(50), version=2),
        entry(range(100), version=2, weight=2),
        entry(range(100), generation=2),
        entry(range(100), version=2, follows=()),
        replace(entry(range(100)), version=2, seats=entry(range(1, 100)).seats + entry(range(1)).seats),
    ],
    ids=["many seats", "weight", "generation", "follows", "seats out of order"],
)
def test_a_delta_is_only_for_a_few_seats(later: Entry) -> None:
    batch = Batch()
    assert not identity.put_delta(batch, entry(range(100)), later)
    assert not batch.ops


def has_deltas(member: Member) -> bool:
    return identity.load_bases(member.store) != identity.load_entries(member.store)


@pytest.mark.parametrize("end", ["the node stops", "the node is killed"])
def test_no_entry_is_lost_in_a_delta(end: str) -> None:
    cluster = Cluster(3, partitions=64)
    member = cluster.members[0]
    cluster.add("new")
    cluster.run_until(lambda: has_deltas(member))
    known = {id: it for id, it in member.node.cluster.membership.entries.items() if id != member.node.cluster.own.id}
    if end == "the node stops":
        member.node.close()
    cluster.kill(member)
    cluster.restart(member)
    assert known.items() <= member.node.cluster.membership.entries.items()
