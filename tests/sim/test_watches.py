"""Each check of a message notices a broken rule at that message, in a run that passes without the bug."""

from contextlib import nullcontext
from functools import partial

import pytest

from dynafast._ext.codec import loads
from dynafast._ext.data.atomic import STEPS, Register, accepted_record
from dynafast._ext.request import one_trip
from dynafast.core.copies.page_reads import PageReads
from dynafast.core.feed.log import FeedLog
from dynafast.core.repair.sync_server import SyncServer
from dynafast.core.requests import horizon
from dynafast.core.requests.scan import Listed, Scans
from dynafast.core.transfer.stream import StreamServer
from dynafast.protocol import ATOMIC_PREFIX, LOG_START, Op
from dynafast.sim.bugs.patches import applied, around, instead, nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.draw import AMPLE
from dynafast.sim.registry import bugs, injected, scenarios
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


def watched(cluster_type=ScenarioCluster, **options):
    stage = cluster_type(**options)
    stage.sim.watch_margin()
    stage.begin()
    return stage


def play(name):
    function, cluster_type = scenarios()[name]
    function(watched(cluster_type, **vars(function).get("options", {})))


@pytest.mark.parametrize(
    ("bug", "failure"),
    [
        ("scan-below-w", "quorum-is-heard: for a PAGE"),
        ("atomic-scan-counts-r", "quorum-is-heard: for a SCAN"),
        ("count-remote-seats", "quorum-is-heard: for a GET"),
        ("horizon-ignores-hints", "horizon-is-safe: .* has kept a hint"),
        ("promise-is-not-saved", "horizon-is-safe: .* after a restart"),
        ("apply-at-one-replica", "quorum-is-heard: for a APPLY"),
    ],
)
def test_an_injected_bug_is_noticed_at_its_message(bug, failure):
    play(bugs()[bug].scenario)
    with injected([bug]), pytest.raises(ViolationError, match=failure):
        play(bugs()[bug].scenario)


def ask_peer(asker, host, op, *fields):
    """Let one node send a request to another, whatever its own state says."""
    asker.node.coordinator.call(asker.node.cluster.peers[host.id], op, list(fields), timeout_ms=1000, done=nothing)
    asker.running.wake()


def repair():
    stage = watched(nodes=3)
    stage.take_down(stage.hosts[2])
    stage.put(stage.hosts[0], KEY, b"value")
    stage.heal()


def join():
    stage = watched(nodes=3)
    stage.fill(20)
    stage.grow()


def read(op, *fields):
    stage = watched(nodes=3)
    stage.put(stage.hosts[0], KEY, b"value")
    stage.rest()
    ask_peer(*stage.hosts[:2], op, stage.partition(KEY), *fields)
    stage.wait(1)


def page_at_a_stale_replica():
    play("page-at-a-stale-replica")


def propose_on_an_old_base():
    stage, key = watched(nodes=3), ATOMIC_PREFIX + KEY
    leader, voter, _ = stage.holders(key)
    stage.change(leader, KEY, "set", b"value")
    stage.rest()
    promise = (stage.sim.time // STEPS + 1) * STEPS
    ask_peer(voter, leader, Op.PREPARE, key, 0, promise)
    stage.wait(0.1)
    ask_peer(leader, voter, Op.PROPOSE, key, 0, 0, loads(accepted_record(Register(b"stale"), promise + 1).encode()))
    stage.wait(0.1)


def poll_amid_writes():
    stage = watched(nodes=1, feed=AMPLE)
    [host] = stage.hosts
    host.slow = 100
    stage.send(host, Op.PUT, b"first", b"value", None, bytes(16), None)
    stage.send(host, Op.FEED, b"", LOG_START, 0)
    stage.wait(0.005)
    stage.send(host, Op.PUT, b"second", b"value", None, b"2" * 16, None)
    stage.wait(1)


def ask_horizon():
    stage = watched(nodes=3, latency_us=5000)
    stage.wait(2)  # until no entry is on its way
    assert stage.ok(stage.hosts[0], Op.HORIZON)["time_ms"]


def confirm_unmerged(server, connection, id, request):
    server.runner.when_synced(lambda: connection.reply(id, [1] * len(request.records)))


def stream_nothing(_server, connection, id, _request):
    connection.reply(id, [0, b"", b"", True, []])


def list_no_keys(_server, connection, id, _request):
    connection.reply(id, [0, [], True])


def always_match(match, reads, wanted, request):
    results = yield from match(reads, wanted, request)
    return [(seats, extent[1], None) for (seats, _, _), extent in zip(results, request.extents, strict=False)]


def match_with_all_seats(match, reads, wanted, request):
    results = yield from match(reads, wanted, request)
    return [(0b111, until, digests) for _, until, digests in results]


def read_to_the_end(read_log, log, after, _until, prefixes):
    return read_log(log, after, log.writer.head, prefixes)


def highest(promises):
    return max(promise["time_ms"] for promise in promises)


@pytest.mark.parametrize(
    ("run", "patch", "failure"),
    [
        (repair, instead(SyncServer, "_merge", confirm_unmerged), "statements-true: in a response to MERGE"),
        (join, instead(StreamServer, "_stream", stream_nothing), "statements-true: in a response to STREAM"),
        (
            partial(read, Op.KEYS, None, None, 10),
            instead(SyncServer, "_keys", list_no_keys),
            "statements-true: in a response to KEYS",
        ),
        (
            partial(read, Op.READ, [ScenarioCluster.stored(KEY)], 0),
            instead(SyncServer, "_records", lambda _server, _keys: (0, [None])),
            "statements-true: in a response to READ",
        ),
        (page_at_a_stale_replica, around(PageReads, "_match", always_match), "statements-true: .* the same records"),
        (page_at_a_stale_replica, around(PageReads, "_match", match_with_all_seats), "statements-true: .* seats"),
        (propose_on_an_old_base, instead(one_trip, "is_base_current", lambda *_: True), "votes-are-legal"),
        (poll_amid_writes, around(FeedLog, "read", read_to_the_end), "promise-is-synced: .* feed position"),
        (ask_horizon, instead(horizon, "lowest", highest), "horizon-is-safe"),
    ],
)
def test_a_false_message_is_noticed_without_its_harm(run, patch, failure):
    run()
    with applied(patch), pytest.raises(ViolationError, match=failure):
        run()


@pytest.mark.parametrize("has_seat", [False, True])
def test_a_listing_may_omit_a_record_only_if_it_states_no_seat(has_seat):
    stage = watched(nodes=4)
    (asker, replica, down), [fallback] = stage.holders(KEY), stage.others(KEY)
    stage.take_down(down)
    stage.put(asker, KEY, b"value")
    stage.wait(1)
    asked = replica if has_seat else fallback
    assert stage.stores(asked, KEY)
    omitting = instead(Scans, "_read", lambda *_: (Listed(None, 0, {}, 0, {}), 0))
    with applied(omitting), pytest.raises(ViolationError, match="statements-true") if has_seat else nullcontext():
        ask_peer(asker, asked, Op.LIST, stage.partition(KEY), None, b"")
        stage.wait(1)
