"""Garbage in bulk: the backlog that operators see, bounded queues, and malformed pages. The rules have scenarios."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.core.gc import barrier, by_page
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.repair import anti_entropy
from dynafast.errors import HintsFullError, StoreError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.faults.operators import enter
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.storage.memory import MemoryStore
from dynafast.text.wording import garbage_text
from dynafast.web.metrics import GAUGES
from tests.core.harness import Cluster
from tests.core.requests import CODE, W1, W2
from tests.core.tombstones import KEY, pipe_of_peer

NO_GARBAGE = {"tombstones": 0, "expired": 0, "unswept": 0, "oldest_ms": 0}


def started(nodes=3):
    stage = ScenarioCluster(nodes=nodes)
    stage.begin()
    return stage


def plant(hosts, count, value=None, fence=0):
    """Store atomic keys that were deleted, or whose value expired, 100 s ago."""
    time = (hosts[0].node.coordinator.time - from_ms(100_000)) & ~0xFFFF
    record = accepted_record(Register(value, end=time, version=time, fence=fence), time + 1)
    for number in range(count):
        for host in hosts:
            host.node.cluster.replica.merge(stored_as(ATOMIC_PREFIX + b"%r %d" % (value, number)), record)


def status(stage, host):
    return stage.ok(host, Op.STATUS, None)


def await_empty_disks(stage):
    stage.until(lambda: not any(host.disk.usage()[0] for host in stage.hosts), "all garbage is gone")


@pytest.mark.slow
def test_the_backlog_is_exact_beyond_the_queue_and_across_a_restart(monkeypatch):
    monkeypatch.setattr(by_page, "QUEUE_BYTES", 20_000)
    stage = started()
    one, two, three = stage.hosts
    plant(stage.hosts, 900)
    plant(stage.hosts, 300, b"value")
    stage.kill(two, three)
    stage.wait(12)
    told = status(stage, one)
    assert told["garbage"] == {**NO_GARBAGE, "tombstones": 900, "expired": 300, "oldest_ms": pytest.approx(112e3, 0.01)}
    assert 0 < told["tombstones"]["waiting"] < 100
    assert garbage_text(told).startswith("900 tombstones, 300 expired values; the oldest has waited 2 min (n")
    gauges = [value(told) for name, _, value in GAUGES if name.startswith("dynafast_garbage")]
    assert gauges == [900, 300, 0, pytest.approx(112, 0.01)]
    one.restart()
    two.start()  # a majority deletes the values, but the tombstones need every member
    stage.wait(40)
    assert [status(stage, host)["garbage"] | {"oldest_ms": 0} for host in (one, two)] == [
        NO_GARBAGE | {"tombstones": 1200}
    ] * 2
    three.start()
    await_empty_disks(stage)
    stage.wait(14)
    assert [status(stage, host)["garbage"] for host in stage.hosts] == [NO_GARBAGE] * 3
    assert garbage_text(status(stage, one)) is None


def test_a_node_that_cannot_sweep_says_how_much_is_due():
    stage = started(1)
    [host] = stage.hosts
    plant([host], 200, b"value")
    host.node.cluster.replica.gc.index.store(host.node.coordinator.time, everything=True)
    host.disk.unreadable = host.disk.full = True
    stage.wait(20)
    assert status(stage, host)["garbage"]["unswept"] == 200


def test_a_fenced_tombstone_stays_and_is_no_backlog():
    stage = started()
    plant(stage.hosts, 10, fence=1)
    plant(stage.hosts, 10, b"value", fence=1)
    stage.wait(40)
    for host in stage.hosts:
        assert (len(host.disk.object_keys()), host.node.cluster.replica.gc.index.items()) == (20, {})


def test_a_single_node_syncs_what_it_expires_although_no_client_writes():
    stage = started(1)
    plant(stage.hosts, 600, b"value", fence=1)
    stage.wait(1)
    replica = stage.hosts[0].node.cluster.replica
    assert (replica.outdated, replica.unsynced) == (600, {})


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_mass_expiry_beyond_the_queue_rewrites_no_value_and_takes_no_minute(monkeypatch, nodes):
    monkeypatch.setattr(by_page, "QUEUE_BYTES", 200_000)
    stage = started(nodes)
    stage.wait(7)
    for host in stage.hosts:
        host.node.runner.rest_ms = 60_000
    plant(stage.hosts, 1500 * nodes, b"value")
    stage.until(lambda: not any(host.disk.usage()[0] for host in stage.hosts), "all are gone", 25 * SECOND)
    assert [host.node.cluster.replica.outdated for host in stage.hosts] == [0] * nodes


@pytest.mark.slow
def test_one_fence_serves_all_leaders():
    stage = started()
    plant(stage.hosts, 3000)
    for host in stage.hosts:
        host.node.runner.component(barrier.Barriers)._is_leading = True
    stage.wait(3)
    stage.hosts[0].node.runner.component(barrier.Barriers).begin(0)
    stage.hosts[0].running.wake()
    stage.wait(0.19)
    assert [host.disk.usage()[0] for host in stage.hosts] == [0, 0, 0]


def test_a_replica_that_has_missed_many_tombstones_gets_them(monkeypatch):
    monkeypatch.setattr(anti_entropy, "HELD_BACK_MAX", 10)
    stage = started()
    lacking = stage.hosts[2]
    lacking.node.runner.component(anti_entropy.AntiEntropy)._next_ns = 2**62
    monkeypatch.setattr(anti_entropy, "_works_for", lambda *_: True)  # so the others must push
    for host in stage.hosts:
        host.node.runner.component(anti_entropy.AntiEntropy).changed({0})
    plant(stage.hosts[:2], 100)
    await_empty_disks(stage)


@pytest.mark.parametrize(("seeks", "expected"), [(64, {2, 5}), (1, {2, 3, 5, 7})])
def test_a_fence_reports_the_partitions_with_hints_or_more(monkeypatch, seeks, expected):
    monkeypatch.setattr(barrier, "HINT_SEEKS_MAX", seeks)
    stage = started(1)
    node, record = stage.hosts[0].node, Record().put(actor=1, counter=1, time=1, write_id=W1, value=b"v")
    for partition in (2, 4, 5):
        node.cluster.replica.merge(stored_as(stage.key_in(partition)), record, b"a target")
    assert node.runner.component(barrier.Barriers)._hinted([0, 2, 3, 5, 7]) == expected


@pytest.mark.parametrize("value", [None, b"short"])
def test_a_hint_that_is_overwritten_or_deleted_frees_its_quota(value):
    store = MemoryStore()
    replica = Replica(store, partitions=1, hint_bytes_max=15_000)
    replica.start(b"\0")
    large = Record().put(actor=1, counter=1, time=1, write_id=W1, value=bytes(10_000))
    replica.merge(KEY, large, b"a target")
    with pytest.raises(HintsFullError):
        replica.merge(KEY + b"2", large, b"a target")
    replica.merge(KEY, large.put(actor=1, counter=2, time=2, write_id=W2, value=value, context=large.context))
    replica.merge(KEY + b"2", large, b"a target")
    expected = {b"a target": [2, len(store.get(KEY)) + len(store.get(KEY + b"2"))]}
    assert replica.hints.pending == Replica(store, partitions=1).hints.pending == expected


def test_malformed_pages_are_refused_and_the_next_one_is_served():
    cluster = Cluster(2, replicas=2)
    peer, valued = pipe_of_peer(*cluster.members), accepted_record(Register(b"v"), 257).encode()
    for request in [
        (Op.GC_VERIFY, None, b"", 0),
        (Op.GC_REAP, [b"short"], bytes(8), 0),
        (Op.GC_REAP, [KEY, KEY], bytes(16), 0),
        (Op.GC_REAP, [KEY + b"%03d" % number for number in range(257)], bytes(8 * 257), 0),
        (Op.GC_REAP, [KEY], bytes(7), 0),
        (Op.GC_REAP, [KEY], None, 0),
        (Op.GC_REAP, [KEY], bytes(8), 4),
        (Op.GC_PROMISE, [KEY], "0", 256, bytes(8)),
        (Op.GC_PROMISE, [KEY], 0, 257, bytes(8)),
        (Op.GC_PROMISE, [KEY], 0, -256, bytes(8)),
        (Op.GC_ACCEPT, [KEY], 0, [None]),
        (Op.GC_ACCEPT, [KEY], 0, [b"no record"]),
        (Op.GC_ACCEPT, [stored_as(ATOMIC_PREFIX + b"k")], 0, [valued]),
        (Op.GC_BARRIER, 2**63, 0),
        (Op.GC_PASSED, 1, 1, [], -1),
        (Op.GC_PASSED, 1, 1, [[b"node", [0, [None], []]]], 0),
    ]:
        assert peer.ask(*request)[CODE] == "bad-request", request
    assert peer.ask(Op.GC_REAP, [KEY], bytes(8), 3)[0] == Op.OK


def test_a_trickle_of_tombstones_shares_pages_and_is_never_overdue(monkeypatch):
    sizes, reap = [], by_page.reaping.reap
    monkeypatch.setattr(by_page.reaping, "reap", lambda *args: sizes.append(len(args[1])) or reap(*args))
    stage = started(1)
    [host] = stage.hosts
    host.node.runner.rest_ms = 60_000
    for second in range(130):
        if second < 40:
            time = host.node.coordinator.time & ~0xFFFF
            record = accepted_record(Register(None, end=time, version=time), time + 1)
            host.node.cluster.replica.merge(stored_as(ATOMIC_PREFIX + b"%d" % second), record)
        stage.wait(1)
        assert status(stage, host)["garbage"] == NO_GARBAGE
    assert sum(sizes) == 40
    assert len(sizes) <= 7  # the sweep finds them in ten or eleven spans of four seconds


@pytest.mark.slow
def test_a_page_mixes_partitions_and_gives_each_replica_only_its_own_keys(monkeypatch):
    pages, verify = [], by_page.reaping.verify
    monkeypatch.setattr(by_page.reaping, "verify", lambda *args: pages.append(args[:2]) or verify(*args))
    stage = ScenarioCluster(nodes=8, partitions=256)
    stage.begin()
    time = (stage.hosts[0].node.coordinator.time - from_ms(100_000)) & ~0xFFFF
    record = accepted_record(Register(None, end=time, version=time), time + 1)
    for key in (stored_as(ATOMIC_PREFIX + b"%d" % number) for number in range(1000)):
        for cluster in (host.node.cluster for host in stage.hosts):
            if cluster.view.own[cluster.partition_of(key)]:
                cluster.replica.merge(key, record)
    await_empty_disks(stage)
    assert sum(len(keys) for _, keys in pages) == 3 * 1000
    assert len(pages) <= 8 * 8


def test_a_piece_whose_write_is_refused_does_not_hold_up_the_next():
    def refused():
        raise StoreError("no space left")

    cluster, ran = Cluster(1), []
    steps = cluster.members[0].node.runner.component(PageSteps)
    steps.run([], refused)
    steps.run([], lambda: ran.append("next"))
    cluster.run_until(lambda: ran)
    assert ran == ["next"]


def test_expired_values_need_the_same_majority_as_any_agreement():
    """Three hosts keep the seats of an empty region too. Any two of them can agree."""
    stage = ScenarioCluster(nodes=1, regions=2)
    stage.begin()
    for _ in range(2):
        host = stage.sim.make_host(zone="east")
        enter(stage.sim, host, None, change=host)
    stage.until(lambda: len(stage.hosts) == 3, "the new nodes are let in")
    stage.rest()
    dead, *others = stage.hosts
    stage.take_down(dead)
    plant(others, 10, b"value")
    stage.wait(30)
    for host in others:
        assert status(stage, host)["garbage"] | {"oldest_ms": 0} == NO_GARBAGE | {"tombstones": 10}
