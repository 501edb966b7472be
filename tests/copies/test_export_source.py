"""An export reads the same states with PAGE as with SCAN, and uses SCAN only where PAGE cannot do."""

from collections import Counter

import pytest

from dynafast._ext.keys import item_key
from dynafast.client.calls.apply import states_in
from dynafast.copies.sources import ExportSource, StateSource, first_cursor
from dynafast.core.requests import scan
from dynafast.errors import UnavailableError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.workloads.programs import JobProcess, Program

KEYS = [b"key-%d" % number for number in range(40)]


def filled(**options):
    cluster = ScenarioCluster(**{"nodes": 3, "build_count": 2} | options)
    cluster.begin()
    Program(cluster.sim, "client").call(lambda call: call.put_many([(key, b"v") for key in KEYS], {}))
    cluster.rest()
    return cluster


def source_of(cluster, prefix=b"", skipped=None):
    described = cluster.ok(cluster.sim.running[0], Op.STATUS, None)["cluster"]
    return ExportSource(described, first_cursor(described["id"], prefix), 1, skipped)


def read(cluster, monkeypatch, *, prefix=b"", scans_from=None, skipped=None, gaps=None):
    """Return all states, and how many requests of each kind they took. It scans from the page *scans_from* on."""
    ops, states = Counter(), []
    now = cluster.sim.running[0].node.coordinator.time

    def job():
        pages = 0
        while True:
            source._scans |= pages == scans_from
            if (page := (yield from source.read())) is None:
                return
            states.extend(states_in(page.content.current(now)))
            pages += 1

    source = source_of(cluster, prefix, skipped)
    with monkeypatch.context() as patched:
        patched.setattr(Program, "sending", lambda _program, request, _address: ops.update([request.op]))
        assert JobProcess(job(), cluster.sim, cluster.sim).wait("test").error is None
    if gaps is None:
        assert source.gaps == []
    else:
        gaps += source.gaps
    live = (one._replace(versions=[v for v in one.versions if not 0 < v.end <= now]) for one in states)
    return sorted(live), ops


def test_pages_and_scans_yield_the_same_states_and_share_their_cursors(monkeypatch):
    cluster = filled()
    host = cluster.hosts[0]
    for value, options in ((b"first", {}), (b"expires", {"ttl": 500}), (b"lasts", {"ttl": 3_600_000})):
        cluster.put(host, b"siblings", value, w=3, **options)
    cluster.put(host, b"expired", b"v", w=3, ttl=500)
    cluster.put(host, b"deleted", None, cluster.put(host, b"deleted", b"v", w=3), w=3)
    cluster.put(host, item_key(b"cart", b"item"), b"v", w=3)
    for key, options in ((b"lock", {"fence": 7}), (b"lease", {"ttl": 500, "fence": 8})):
        assert cluster.change(host, key, "set", b"v", **options)[0] == Op.OK
    cluster.wait(1)
    rows, ops = read(cluster, monkeypatch)
    found = {row.stored_key: ([version.value for version in row.versions], row.fence) for row in rows}
    assert found == {
        **{key: ([b"v"], 0) for key in (*KEYS, item_key(b"cart", b"item"))},
        b"siblings": ([b"first", b"lasts"], 0),
        ATOMIC_PREFIX + b"lock": ([b"v"], 7),
        ATOMIC_PREFIX + b"lease": ([], 8),
    }
    assert ops[Op.PAGE] > 3
    assert ops[Op.SCAN] == 0
    for scans_from in (0, 1, 2):
        scanned = read(cluster, monkeypatch, scans_from=scans_from)[0]
        assert [row for row in scanned if row.versions] == [row for row in rows if row.versions]
    assert read(cluster, monkeypatch, prefix=b"key-1")[0] == [
        row for row in rows if row.stored_key.startswith(b"key-1")
    ]


@pytest.mark.parametrize(("w", "scans"), [(1, True), (2, False)])
def test_an_export_needs_only_a_majority_but_is_incomplete_if_that_may_miss_a_write(monkeypatch, w, scans):
    cluster = filled(w=w)
    cluster.take_down(cluster.hosts[2])
    gaps = []
    rows, ops = read(cluster, monkeypatch, gaps=gaps)
    assert [row.stored_key for row in rows] == sorted(KEYS)
    assert bool(ops[Op.SCAN]) is bool(gaps) is scans


def test_an_export_does_not_continue_without_the_fences_when_a_majority_is_back(monkeypatch):
    def unavailable(*_arguments, **_options):
        raise UnavailableError("two nodes are restarting")

    monkeypatch.setattr(StateSource, "read", unavailable)
    cluster = filled()
    source = source_of(cluster)
    assert isinstance(JobProcess(source.read(), cluster.sim, cluster.sim).wait("test").error, UnavailableError)


def test_one_of_two_replicas_proves_that_there_is_no_atomic_key(monkeypatch):
    cluster = filled(nodes=2, replicas=2, r=1, w=2)
    cluster.take_down(cluster.hosts[1])
    assert [row.stored_key for row in read(cluster, monkeypatch)[0]] == sorted(KEYS)


@pytest.mark.parametrize(
    ("options", "down", "readable"),
    [
        ({"nodes": 2, "replicas": 2, "r": 1, "w": 2}, 1, "ordinary"),
        ({"r": 1, "w": 3}, 2, "ordinary"),
        ({"r": 3, "w": 1}, 1, "atomic"),
    ],
)
def test_skipping_saves_each_kind_of_key_that_has_its_quorum(monkeypatch, options, down, readable):
    monkeypatch.setattr(scan, "READ_COUNT", 3)
    monkeypatch.setattr(scan, "IDLE_COUNT", 3)
    monkeypatch.setattr(scan, "EXAMINED_MAX", 3)
    cluster, skipped = filled(**options), []
    host, item = cluster.hosts[0], item_key(b"cart", b"item")
    cluster.put(host, item, b"v")
    for key in (*KEYS[:10], item):
        assert cluster.change(host, key, "set", b"v")[0] == Op.OK
    cluster.rest()
    for lost in cluster.hosts[-down:]:
        cluster.take_down(lost)
    rows, _ = read(cluster, monkeypatch, skipped=skipped.append, gaps=[])
    expected = [*KEYS, item] if readable == "ordinary" else [ATOMIC_PREFIX + key for key in (*KEYS[:10], item)]
    assert [row.stored_key for row in rows] == sorted(expected)
    assert skipped == sorted(set(skipped)) != []
