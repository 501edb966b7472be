"""Beside a light client, a heavy one has only so much in flight that the node's queues stay short."""

from itertools import count
from statistics import median

import cbor2
import pytest

from dynafast.protocol import Op
from tests.core.harness import MS, Cluster, framed

DEPTH = 500


class Load:
    """A heavy client with `DEPTH` puts in flight, on a node whose fsyncs take *sync_ms*, and more for each write."""

    def __init__(self, *, sync_ms, writes_per_ms, has_light):
        self.cluster = Cluster(1, replicas=1, r=1, w=1)
        self.member = self.cluster.members[0]
        self.heavy = self.cluster.client(0)
        self.light = self.cluster.client(0) if has_light else None
        self.sync_ms = sync_ms
        self.writes_per_ms = writes_per_ms
        self.ids = count(1)
        self.member.syncing = False
        self.send(DEPTH)

    def send(self, how_many):
        ids = [next(self.ids) for _ in range(how_many)]
        puts = ([int(Op.PUT), id, b"key-%d" % id, b"value", None, id.to_bytes(16, "big"), {}] for id in ids)
        self.heavy.send_raw(b"".join(framed(cbor2.dumps(put)) for put in puts))

    def run(self, ms):
        """Run for some time. Return the heavy client's puts per millisecond, and what was in flight at most fsyncs."""
        began_ns = self.cluster.now_ns
        done, in_flight = 0, []
        while self.cluster.now_ns < began_ns + ms * MS:
            if self.light is not None:
                self.ask_light()
            in_flight.append(self.member.node.coordinator.budget.in_flight)
            self.wait(self.sync_ms + in_flight[-1] / self.writes_per_ms)
            self.sync()
            responses = self.heavy.answers()
            assert {response[0] for response in responses} == {Op.WRITTEN}
            done += len(responses)
            self.send(len(responses))
        return done * MS / (self.cluster.now_ns - began_ns), median(in_flight)

    def ask_light(self):
        assert self.light.ask(Op.GET, b"light", {}, wait_ms=0)[0] == Op.FOUND

    def wait(self, ms):
        steps = int(ms // 10) + 1
        for _ in range(steps):
            self.cluster.step(int(ms * MS / steps))

    def sync(self):
        self.member.node.synced(self.member.store.sync())
        self.cluster.pump(self.member)


def test_the_backlog_waits_in_front_of_the_node_only_while_there_is_a_light_client():
    load = Load(sync_ms=1, writes_per_ms=10, has_light=False)
    alone, in_flight = load.run(100)
    assert in_flight == DEPTH
    load.light = load.cluster.client(0)
    load.run(100)
    beside, in_flight = load.run(300)
    assert in_flight < 100
    assert beside > 0.8 * alone
    load.light = None
    load.run(1000)
    assert load.run(100)[1] == DEPTH


@pytest.mark.parametrize("sync_ms", [30, 200])
def test_a_slow_disk_is_no_queue(sync_ms):
    alone, _ = Load(sync_ms=sync_ms, writes_per_ms=100, has_light=False).run(sync_ms)
    beside, _ = Load(sync_ms=sync_ms, writes_per_ms=100, has_light=True).run(2200)
    assert beside > 0.8 * alone


def test_the_window_shrinks_again_when_the_disk_recovers():
    load = Load(sync_ms=30, writes_per_ms=10, has_light=True)
    for _ in range(2):
        load.sync_ms = 30
        load.run(1200)
        assert load.run(200)[1] > 200
        load.sync_ms = 1
        load.run(2200)
        assert load.run(200)[1] < 100


def test_work_that_is_stuck_holds_up_other_requests_only_for_a_moment():
    load = Load(sync_ms=1, writes_per_ms=10, has_light=True)
    load.run(200)
    stuck = load.member.node.coordinator.budget.in_flight
    for _ in range(25):
        load.wait(10)
        load.ask_light()
    assert stuck < 100
    assert load.member.node.coordinator.budget.in_flight == DEPTH
