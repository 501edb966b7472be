"""Repair and transfers finish on a narrow link, and send little more than what is lacking."""

from collections import defaultdict

import pytest

from dynafast.protocol import messages
from dynafast.shell.tick_schedule import TICK_NS
from tests.core.harness import MS, STEP_NS, Cluster
from tests.core.stories import Answers, alike, held, hints, keys_at_home, okey, put, record, run_ms

RATE = 40_000  # bytes per second
LARGE = 300_000  # takes longer than any timeout of repair


class NarrowCluster(Cluster):
    """All connections to the members in `narrow` share `RATE`, as TCP connections do."""

    def __init__(self, *args, **options):
        self.narrow = set()
        self.queues = defaultdict(bytearray)
        self.carried = 0
        super().__init__(*args, **options)

    def deliver(self, target, connection, data):
        if target.name in self.narrow:
            self.queues[target, connection] += data
        else:
            super().deliver(target, connection, data)

    def step(self, after_ns=STEP_NS, **options):
        busy = [(end, queue) for end, queue in self.queues.items() if queue and not end[1].lost]
        for (target, connection), queue in busy:
            piece = bytes(queue[: RATE * after_ns // (1000 * MS) // len(busy)])
            del queue[: len(piece)]
            self.carried += len(piece)
            super().deliver(target, connection, piece)
        super().step(after_ns, **options)

    def advance(self, until_ns):
        """Bytes keep arriving while the nodes have nothing else to do."""
        super().advance(min(until_ns, self.now_ns + TICK_NS))


def events(cluster, name):
    return [fields for member in cluster.members for event, fields in member.events if event == name]


def peer_of(near, far):
    return near.node.cluster.peers[far.node.cluster.own.id]


def return_on_a_narrow_link(seed, size, count, *, hinted=True):
    """Return a cluster whose third member has missed *count* values."""
    cluster = NarrowCluster(3, seed=seed)
    *others, away = cluster.members
    cluster.kill(away)
    clients = [cluster.client(0), cluster.client(1)]
    for number in range(count):
        if hinted:
            put(clients[number % 2], b"k%d" % number, bytes(size))
        else:
            for member in others:
                member.node.cluster.replica.merge(okey(b"k%d" % number), record(10, bytes(size)))
    cluster.narrow.add(away.name)
    cluster.restart(away)
    return cluster


def await_repair(cluster):
    for _ in range(120):
        run_ms(cluster, 1000)
        if not hints(cluster) and alike(cluster):
            return
    pytest.fail("repair has not finished")


@pytest.mark.parametrize("hinted", [True, False])
@pytest.mark.parametrize(  # the seed decides which side of a pair pushes or pulls
    ("seed", "size", "count"), [(1, LARGE, 2), (2, 10_000, 30), (3, 500, 600)]
)
@pytest.mark.slow
def test_a_returning_node_is_sent_at_most_twice_what_it_lacks(seed, hinted, size, count):
    cluster = return_on_a_narrow_link(seed, size, count, hinted=hinted)
    await_repair(cluster)
    cluster.run_until(lambda: not any(cluster.queues.values()))
    assert cluster.carried < 2 * size * count
    assert not events(cluster, "peer.silent")


@pytest.mark.slow
def test_gc_waits_for_slow_records_and_resumes_afterwards():
    """Each new GC epoch would invalidate the records in flight."""
    cluster = NarrowCluster(3)
    source, _, target = cluster.members
    cluster.narrow.add(target.name)
    for number in range(200):
        for member in cluster.members:
            member.node.cluster.replica.merge(okey(b"deleted%d" % number), record(10, None))
        if number == 75:
            assert events(cluster, "round.agreed")
            source.node.cluster.replica.merge(okey(b"large"), record(10, bytes(LARGE)), target.node.cluster.own.id)
        run_ms(cluster, 200)
    assert held(target, b"large") is not None
    cluster.run_until(lambda: held(target, b"deleted199") is None, limit_ms=60_000)


def test_a_node_joins_over_a_narrow_link():
    cluster = NarrowCluster(2)
    client = cluster.client(0)
    for number in range(3):
        put(client, b"k%d" % number, bytes(LARGE))
    cluster.narrow.add("new")
    new = cluster.add("new")
    cluster.run_until(lambda: all(new.node.cluster.view.own), limit_ms=90_000)
    assert alike(cluster)
    assert cluster.carried < 2 * 3 * LARGE


def test_requests_avoid_a_congested_peer_unless_their_quorum_needs_it():
    cluster = NarrowCluster(3)
    near, other, far = cluster.members
    large, small = keys_at_home(near, 2)
    cluster.narrow.add(far.name)
    put(cluster.client(0), large, bytes(LARGE))
    run_ms(cluster, 2000)
    assert peer_of(near, far).suspected
    cluster.kill(other)
    run_ms(cluster, 200)
    put(cluster.client(0), small, b"waits for the link", timeout=9000)


def test_a_link_that_stops_in_the_middle_of_a_record_is_closed_and_another_node_sends_it():
    cluster = return_on_a_narrow_link(1, LARGE, 1)
    sender, _, away = cluster.members
    cluster.run_until(lambda: cluster.carried > LARGE // 4)
    cluster.hold(sender, away)
    for (_, connection), queue in cluster.queues.items():
        if connection.peer == sender.node.cluster.own.id:
            queue.clear()
    cluster.run_until(lambda: peer_of(sender, away).link is None, limit_ms=6000)
    cluster.run_until(lambda: held(away, b"k0") is not None)


def test_a_request_that_a_live_peer_ignores_still_times_out():
    cluster = Cluster(2)
    near, far = cluster.members
    far.syncing = False
    far.node.cluster.replica.merge(okey(b"unsynced"), record(10))
    answers, start_ns = Answers(), cluster.now_ns
    near.node.runner.call(peer_of(near, far), messages.Roots([0]), 2000, answers)
    cluster.run_until(lambda: answers.done, limit_ms=3000)
    assert "did not respond in time" in str(answers.error)
    assert cluster.now_ns - start_ns >= 2000 * MS


def test_only_a_message_that_holds_up_responses_explains_a_silence():
    cluster = NarrowCluster(3, seed=1)
    near, far, _ = cluster.members
    progress, peer = near.node.runner.progress, peer_of(near, far)
    for _ in range(3):
        progress.note_moved(peer, peer.heard_ns + 1)
        run_ms(cluster, 2000)
    assert not progress.holds_up_responses(peer, near.node.runner.now_ns)

    cluster.narrow.add(far.name)
    put(cluster.client(0), keys_at_home(near, 1)[0], bytes(LARGE))
    run_ms(cluster, 1000)
    assert progress.holds_up_responses(peer, near.node.runner.now_ns)
