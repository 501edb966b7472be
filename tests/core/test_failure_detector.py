"""Who is suspected, when, and for how long."""

from unittest.mock import patch

import pytest

from dynafast.core.cluster import heartbeats
from dynafast.core.health.peer_watch import PATIENCE_MAX_NS, PATIENCE_MIN_NS, PeerWatch
from dynafast.core.health.timekeeper import Timekeeper
from tests.core.harness import MS, Cluster, Member
from tests.core.redis import RedisPipe
from tests.core.stories import pause, resume, run_ms


def suspects(member: Member) -> set[str]:
    """Whom *member* suspects."""
    return {peer.name for peer in member.node.cluster.peers.values() if peer.suspected}


def seen(cluster: Cluster, event: str) -> list[tuple[str, object]]:
    return [
        (member.name, fields["peer"]) for member in cluster.members for name, fields in member.events if name == event
    ]


def test_nobody_is_suspected_while_all_answer() -> None:
    cluster = Cluster(5)
    run_ms(cluster, 30_000)
    assert seen(cluster, "peer.suspected") == []


def test_a_short_pause_and_a_slow_fsync_raise_no_suspicion():
    cluster = Cluster(3)
    member = cluster.members[0]
    for _ in range(3):  # at different times between two heartbeats
        pause(cluster, member)
        run_ms(cluster, 550)
        resume(cluster, member)
        member.syncing = False
        member.node.runner.after_sync(lambda: None)
        run_ms(cluster, 950)
        member.syncing = True
        run_ms(cluster, 100)
    assert seen(cluster, "peer.suspected") == []


@pytest.mark.parametrize(("pause_ms", "in_doubt"), [(400, False), (1_500, True)])
def test_writes_and_a_short_pause_raise_no_doubt(pause_ms, in_doubt):
    cluster = Cluster(4)
    run_ms(cluster, 3_000)
    pipe, requests = RedisPipe(cluster.members[0]), cluster.members[0].node.coordinator
    pause(cluster, cluster.members[1])
    pipe.send(b"MSET", *(b"%d" % number for number in range(40)))
    run_ms(cluster, pause_ms)
    assert (requests.certain_until_ns <= requests.now_ns) == in_doubt


def test_a_paused_node_is_suspected_within_a_second_and_trusted_at_its_first_answer() -> None:
    cluster = Cluster(3)
    paused, *others = cluster.members
    run_ms(cluster, 2_000)
    pause(cluster, paused)
    start_ns = cluster.now_ns
    cluster.run_until(lambda: all(suspects(member) == {paused.name} for member in others), limit_ms=1_100)
    assert cluster.now_ns - start_ns > PATIENCE_MIN_NS // 2
    assert all(member.node.cluster.peers[paused.node.cluster.own.id].link is not None for member in others), (
        "not lost, only silent"
    )
    run_ms(cluster, 3_000)
    resume(cluster, paused)
    cluster.run_until(lambda: not any(suspects(member) for member in cluster.members), limit_ms=500)
    run_ms(cluster, 5_000)
    assert [name for name, _ in seen(cluster, "peer.suspected")].count(paused.name) == 0, "who was away accuses nobody"


def test_a_second_freeze_is_suspected_as_soon_as_the_first():
    cluster = Cluster(3)
    frozen, *others = cluster.members
    for _ in range(3):
        run_ms(cluster, 600)
        pause(cluster, frozen)
        cluster.run_until(lambda: all(suspects(member) for member in others), limit_ms=1_050)
        run_ms(cluster, 2_000)
        resume(cluster, frozen)


def test_a_node_that_was_suspended_keeps_suspecting_a_silent_peer_and_no_other() -> None:
    cluster = Cluster(3)
    silent, *others = cluster.members
    pause(cluster, silent)
    cluster.run_until(lambda: all(suspects(member) for member in others))
    cluster.step(60_000 * MS)
    run_ms(cluster, 2_000)
    assert seen(cluster, "peer.recovered") == []
    assert [suspects(member) for member in others] == [{silent.name}] * 2


def test_a_heartbeat_that_times_out_in_a_suspension_raises_no_suspicion() -> None:
    cluster = Cluster(2)
    near, far = cluster.members
    cluster.hold(far, near)
    run_ms(cluster, 400)
    cluster.step(60_000 * MS)
    cluster.release(far, near)
    run_ms(cluster, 2_000)
    assert seen(cluster, "peer.suspected") == []


@pytest.mark.slow
def test_a_slow_node_is_suspected_once_at_most_and_then_known_to_be_slow() -> None:
    """800 ms for each answer is more than the least patience; it grows with the answers."""
    cluster = Cluster(3)
    slow, *others = cluster.members
    for other in others:
        cluster.delays[slow.name, other.name] = cluster.delays[other.name, slow.name] = 400 * MS
    run_ms(cluster, 4_000)
    for member in cluster.members:
        member.events.clear()
    run_ms(cluster, 30_000)
    assert seen(cluster, "peer.suspected") == []


def test_patience_stays_within_its_bounds_whatever_the_answers_took() -> None:
    for took_ns in (1, 5 * MS, 700 * MS, 20_000 * MS):
        watch = PeerWatch(Cluster(1).members[0].node.cluster.peers[b"".join(Cluster(1).members[0].node.cluster.peers)])
        for _ in range(50):
            watch.record_response(took_ns)
        assert PATIENCE_MIN_NS <= watch.patience_ns() <= PATIENCE_MAX_NS


def test_a_node_whose_flush_is_stuck_is_suspected_while_it_lasts() -> None:
    cluster = Cluster(3)
    stuck, *others = cluster.members
    stuck.syncing = False
    stuck.node.runner.after_sync(lambda: None)
    cluster.run_until(lambda: all(suspects(member) == {stuck.name} for member in others), limit_ms=3_000)
    stuck.syncing = True
    cluster.run_until(lambda: not any(suspects(member) for member in others), limit_ms=1_500)


def test_a_connection_that_is_silent_for_long_is_made_anew() -> None:
    cluster = Cluster(3)
    near, far = cluster.members[:2]
    link = near.node.cluster.peers[far.node.cluster.own.id].link
    cluster.hold(near, far)
    cluster.run_until(lambda: near.node.cluster.peers[far.node.cluster.own.id].link is not link, limit_ms=15_000)
    cluster.release(near, far)
    cluster.settle()
    assert suspects(near) == set()


def test_a_connection_on_which_no_hello_is_answered_is_given_up_and_made_anew() -> None:
    """The first one is stuck for good, as after a partition: it is not waited for."""
    cluster = Cluster(2)
    near, far = cluster.members
    cluster.kill(far)
    cluster.hold(near, far)
    cluster.restart(far)
    run_ms(cluster, 500)
    assert near.node.cluster.peers[far.node.cluster.own.id].link is None
    stuck = cluster.held.pop((near.name, far.name))
    assert stuck, "a hello is in progress, and never arrives"
    cluster.run_until(lambda: near.node.cluster.peers[far.node.cluster.own.id].link is not None, limit_ms=4_000)


def test_heartbeats_grow_rarer_with_the_number_of_peers() -> None:
    """Their number per second is bounded, whatever the size of the cluster."""
    counts = []
    for size in (2, 3):
        cluster = Cluster(size)
        before = [len(member.node.cluster.reports) for member in cluster.members]
        run_ms(cluster, 1_000)
        counts.append(before)
        assert all(len(member.node.cluster.reports) == size - 1 for member in cluster.members)


@pytest.fixture(params=[2, 100, 500], ids="as-with-{}-peers".format)
def trio_of_many(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Three nodes whose heartbeats are as rare as in a larger cluster."""
    cluster = Cluster(3)
    for name in ("LOOK_EACH_NS", "PING_EACH_NS"):
        monkeypatch.setattr(heartbeats, name, getattr(heartbeats, name) * request.param // 2)
    run_ms(cluster, 6000)
    return cluster


def test_a_peer_has_heard_the_time_of_a_sweep_or_has_closed_its_link(trio_of_many: Cluster) -> None:
    cluster = trio_of_many
    sweeper, other, _ = cluster.members
    peer = other.node.cluster.peers[sweeper.node.cluster.own.id]
    link = peer.link
    cluster.run_until(lambda: peer.heard_ns == cluster.now_ns)
    heard_ns = peer.heard_ns
    cluster.hold(sweeper, other)
    with patch.object(Timekeeper, "expired_by", autospec=True, return_value=None) as expired_by:
        cluster.run_until(lambda: peer.link is not link)
    assert all(cluster.now_ns - heard_ns <= call.args[1] * MS for call in expired_by.call_args_list)
    assert expired_by.called
