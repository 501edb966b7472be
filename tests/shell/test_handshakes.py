"""When a node responds to TLS handshakes, on clocks that the test advances."""

import pytest

from dynafast.core.connections.closures import Closures, Limit
from dynafast.protocol.access import NOBODY
from dynafast.shell import handshakes
from dynafast.shell.handshakes import BEGUN_NS, BURST_NS, PAUSE_NS, SHARE, Handshakes
from tests.core.harness import Cluster

COST_NS = 1_000_000


class Loop:
    """A node's queue of handshakes, and the order in which they got their responses."""

    def __init__(self) -> None:
        self.node = Cluster(1, partitions=1).members[0].node
        self.closures = self.node.runner.component(Closures)
        self.now_ns = self.cpu_ns = 0
        self.responded: list[Caller] = []
        self.queue = Handshakes(
            self.closures, clock=lambda: self.now_ns, cpu_clock=lambda: self.cpu_ns, wake=lambda: None
        )

    def call(self, count: int = 1, *, peer: bool = False, cost_ns: int = COST_NS) -> list[Caller]:
        callers = [Caller(self, cost_ns, peer=peer) for _ in range(count)]
        for caller in callers:
            self.queue.submit(caller)
        return callers

    def run_slice(self, *, busy: bool = False) -> None:
        self.cpu_ns += PAUSE_NS if busy else PAUSE_NS // 10
        self.queue.run_slice()


class Caller:
    def __init__(self, loop: Loop, cost_ns: int, *, peer: bool) -> None:
        self.loop, self.cost_ns, self.is_from_peer = loop, cost_ns, peer
        self.connection = loop.node.accept()

    def respond(self) -> None:
        self.loop.cpu_ns += self.cost_ns
        self.loop.responded.append(self)


def test_callers_that_come_one_by_one_do_not_wait() -> None:
    loop = Loop()
    for _ in range(100):
        assert loop.call() == loop.responded[-1:]
        loop.cpu_ns += (SHARE - 1) * COST_NS


@pytest.mark.parametrize(("busy", "share"), [(True, 1 / SHARE), (False, 1)])
def test_a_storm_gets_in_by_short_slices_and_leaves_a_busy_loop_its_time(share: float, *, busy: bool) -> None:
    loop = Loop()
    callers = loop.call(600)
    assert loop.cpu_ns <= BURST_NS + COST_NS
    while loop.queue.waiting:
        before = len(loop.responded)
        loop.run_slice(busy=busy)
        assert (len(loop.responded) - before) * COST_NS <= BURST_NS + COST_NS
    assert sorted(map(id, loop.responded)) == sorted(map(id, callers))
    assert 600 * COST_NS / loop.cpu_ns == pytest.approx(share, rel=0.03)
    assert not any(loop.closures.counts.values())


def test_the_next_slice_takes_a_peer_the_oldest_and_the_newest() -> None:
    loop = Loop()
    early, peer, late = loop.call(100), loop.call(peer=True), loop.call(100)
    oldest = early[len(loop.responded)]
    loop.run_slice()
    assert {oldest, *peer, late[-1]} <= set(loop.responded)


def test_callers_that_claim_to_be_peers_do_not_starve_clients() -> None:
    loop = Loop()
    loop.call(100, peer=True)
    (client,) = loop.call()
    loop.run_slice()
    assert client in loop.responded


def test_no_time_goes_to_callers_that_have_given_up() -> None:
    loop = Loop()
    *gone, patient = loop.call(100)[len(loop.responded) :]
    for caller in gone:
        caller.connection.drop()
    loop.responded.clear()
    loop.run_slice()
    assert (loop.responded, loop.queue.waiting) == ([patient], 0)


def test_a_full_queue_closes_its_oldest_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshakes, "WAITING_MAX", 10)
    loop = Loop()
    loop.call(cost_ns=2 * BURST_NS)
    callers = loop.call(peer=True) + loop.call(10)
    assert not any(caller.connection.closing for caller in callers)
    loop.call()
    assert [caller for caller in callers if caller.connection.closing] == [callers[1]]
    assert loop.closures.counts[Limit.HANDSHAKES] == 1


def test_unfinished_handshakes_are_bounded_and_keep_out_no_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshakes, "BEGUN_MAX", 3)
    loop = Loop()
    slow, finishing, _ = begun = loop.call(3, cost_ns=0)
    loop.call(2, cost_ns=0)
    peer = loop.call(peer=True, cost_ns=0)
    loop.run_slice()
    assert loop.responded == begun + peer
    finishing.connection.caller = NOBODY
    loop.run_slice()
    assert (loop.queue.waiting, slow.connection.closing) == (1, False)
    loop.now_ns = BEGUN_NS
    loop.run_slice()
    assert (loop.queue.waiting, slow.connection.closing) == (0, True)
    assert loop.closures.counts[Limit.HANDSHAKES] == 1
