"""Expiry and garbage collection on a slow disk: threads read the records, and the event loop reads none."""

import pytest

from dynafast.core.gc.sweep import Sweep
from dynafast.protocol import Op
from tests.core.cold import turn_cold
from tests.core.harness import MS, Cluster
from tests.core.requests import W1, W3, pipe, values
from tests.core.stories import run_ms
from tests.core.tombstones import put_and_delete

KEYS = [b"%d" % number for number in range(100)]


def slow_down(cluster, *, reading=True):
    """Restart all nodes with empty caches and slow disks. Return a list of the records that their loops read."""
    in_loop = []
    for member in cluster.members:
        cluster.kill(member)
        cluster.restart(member)

        def get(key, get=member.store.get):
            found = get(key)
            if found is not None:  # filters tell that a key is absent
                in_loop.append(key)
            return found

        member.store.get, member.store.is_slow = get, True
    turn_cold(cluster, reading=reading)
    return in_loop


def counts(cluster):
    return [member.store.usage()[0] for member in cluster.members]


def put_expiring(cluster, key):
    assert pipe(cluster.members[0]).ask(Op.PUT, key, b"v", None, W1, {"w": 3, "ttl": 2000})[0] == Op.WRITTEN


def with_garbage(write):
    cluster = Cluster(3)
    for key in KEYS:
        write(cluster, key)
    assert counts(cluster) == [len(KEYS)] * 3
    return cluster


@pytest.mark.parametrize("write", [put_and_delete, put_expiring])
def test_garbage_goes_without_a_read_in_the_event_loop(write):
    cluster = with_garbage(write)
    in_loop = slow_down(cluster)
    run_ms(cluster, 25_000)
    assert (counts(cluster), in_loop) == ([0, 0, 0], [])


def test_a_member_that_has_not_swept_yet_loads_the_records_before_it_votes(monkeypatch):
    cluster = with_garbage(put_and_delete)
    in_loop = slow_down(cluster)
    monkeypatch.setattr(cluster.members[2].node.runner.component(Sweep), "_step", lambda: None)
    run_ms(cluster, 25_000)
    assert counts(cluster)[2] < len(KEYS) * 0.9
    assert in_loop == []


def test_the_sweep_continues_if_the_threads_never_respond():
    cluster = with_garbage(put_expiring)
    slow_down(cluster, reading=False)
    run_ms(cluster, 30_000)
    assert [member.node.cluster.replica.expired for member in cluster.members] == [len(KEYS)] * 3


def test_a_value_that_is_written_during_the_prefetch_stays():
    cluster = with_garbage(put_expiring)

    # All values are due when the nodes restart, so that they share a page of the index.
    cluster.now_ns += 10_000 * MS
    slow_down(cluster, reading=False)
    member = cluster.members[0]
    cluster.run_until(lambda: member.node.coordinator.reads_wanted)
    keys = member.node.take_reads()
    member.node.read(keys, member.store.get_many(keys))
    assert member.node.coordinator.reads_wanted  # further keys of the same page
    for each in cluster.members[1:]:
        each.store.cold, each.reading = set(), True
    response = pipe(member).ask(Op.PUT, keys[0][8:], b"new", None, W3, {"w": 3})
    assert response[0] == Op.WRITTEN, response
    member.reading = True
    cluster.run_until(lambda: counts(cluster)[0] <= 1)
    assert counts(cluster)[0] == 1
    assert values(pipe(member).ask(Op.GET, keys[0][8:], {})) == [b"new"]
