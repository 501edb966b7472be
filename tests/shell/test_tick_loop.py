"""What a process does for its node at each tick, and how it ends."""

from dynafast.protocol import Op
from dynafast.shell.redial import REDIAL_NS
from dynafast.shell.sync_interval import INTERVAL_NS, SyncInterval
from dynafast.shell.tick_loop import DRAIN_NS, LEAVE_NS, TickLoop
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster, Link, Member, Pipe


class Shell:
    """Does the duties for one node, and notes what it was asked for."""

    def __init__(self, cluster: Cluster, member: Member, *, interval: SyncInterval | None = None) -> None:
        self.cluster = cluster
        self.member = member
        self.asked: list[str] = []
        self.tick_loop = TickLoop(
            member.node,
            uniform=lambda low, _high: low,
            interval=interval,
            pump=lambda: self.cluster.pump(self.member),
            dial=lambda _peer, address: self.asked.append(f"dial {address}"),
            sync=lambda: self.asked.append("flush"),
            ended=lambda why: self.asked.append(f"ended {why}"),
        )

    def tick(self, after_ns: int = 0) -> bool:
        self.cluster.now_ns += after_ns
        self.cluster.enter(self.member)
        return self.tick_loop.tick(self.cluster.now_ns)


def test_peer_that_is_gone_is_dialled_until_it_is_reached() -> None:
    cluster = Cluster(2)
    one, two = cluster.members
    cluster.kill(two)
    shell = Shell(cluster, one)
    assert [shell.tick(), shell.tick()] == [False, False]
    assert shell.asked == ["dial n1"]
    shell.tick_loop.dialler.failed(two.node.cluster.own.id, cluster.now_ns)
    shell.tick(1_000_000_000)
    assert shell.asked == ["dial n1"] * 2


def test_a_sleeping_node_wakes_up_to_dial_again_and_to_sync() -> None:
    cluster = Cluster(2)
    one, two = cluster.members
    cluster.kill(two)
    interval = SyncInterval()
    shell, agenda = Shell(cluster, one, interval=interval), one.node.runner.agenda
    one.node.cluster.change_own(Batch())
    shell.tick()
    shell.tick_loop.dial_failed(two.node.cluster.own.id, cluster.now_ns)
    assert agenda.all_ns <= cluster.now_ns + REDIAL_NS.pause(0) // 2
    shell.tick(INTERVAL_NS - 1)
    assert agenda.all_ns == cluster.now_ns + 1


def test_peer_is_cut_off_only_while_its_host_does_not_respond_to_a_dial() -> None:
    cluster = Cluster(2)
    one, two = cluster.members
    cluster.kill(two)
    shell = Shell(cluster, one)
    for _ in range(3):
        shell.tick(1_000_000_000)
        shell.tick_loop.dialler.failed(two.node.cluster.own.id, cluster.now_ns)
    shell.tick(1_000_000_000)
    assert one.node.count_cut_off() == 0
    shell.tick(1_000_000_000)
    assert one.node.count_cut_off() == 1
    cluster.restart(two)
    cluster.settle()
    assert one.node.count_cut_off() == 0


def test_peer_that_connects_is_dialled_at_once() -> None:
    cluster = Cluster(2)
    one, two = cluster.members
    cluster.kill(two)
    shell = Shell(cluster, one)
    shell.tick()
    shell.tick_loop.dialler.failed(two.node.cluster.own.id, cluster.now_ns)
    shell.tick()
    assert shell.asked == ["dial n1"]
    cluster.restart(two)
    Link(cluster, two, one)
    cluster.pump(two)
    shell.tick()
    assert shell.asked == ["dial n1"] * 2


def test_unsynced_writes_are_flushed_in_durability_interval_alone() -> None:
    cluster = Cluster(1, group=False)
    member = cluster.members[0]
    member.syncing = False
    assert cluster.client(0).ask(Op.PUT, b"key", b"value", None, bytes(16), {})[0] == Op.WRITTEN
    group, interval = Shell(cluster, member), Shell(cluster, member, interval=SyncInterval())
    group.tick()
    interval.tick()
    assert (group.asked, interval.asked) == ([], ["flush"])


def test_stop_waits_for_requests_under_way_but_not_for_ever() -> None:
    cluster = Cluster(1)
    member = cluster.members[0]
    shell = Shell(cluster, member)
    member.syncing = False
    client = cluster.client(0)
    client.send([Op.PUT, 1, b"key", b"value", None, bytes(16), {"timeout": 60_000}])
    shell.tick_loop.stop(cluster.now_ns)
    assert not shell.tick(DRAIN_NS - 1)
    assert client.answers() == []
    assert not shell.tick(1)
    assert shell.tick(LEAVE_NS)  # the disk does not answer
    assert client.answers() == [], "the outcome is unknown"


def test_stop_answers_requests_under_way_and_then_says_that_nothing_more_is_done() -> None:
    cluster = Cluster(1)
    member = cluster.members[0]
    shell = Shell(cluster, member)
    client, late = cluster.client(0), Pipe(member)
    member.syncing = False
    client.send([Op.PUT, 1, b"key", b"value", None, bytes(16), {}])
    shell.tick_loop.stop(cluster.now_ns)
    assert not shell.tick()
    member.node.synced(member.store.sync())
    assert not shell.tick()
    assert [(op, id) for op, id, *_ in client.answers()] == [(Op.WRITTEN, 1), (Op.ERROR, 0)]

    client.send([Op.PUT, 2, b"late", b"value", None, bytes(16), {}])
    assert (client.answers(), member.node.busy) == ([], 0)
    assert late.connection.lost  # it has sent no HELLO yet, so no request either
    assert Pipe(member).connection.closing
    assert not shell.tick(LEAVE_NS - 1)
    assert shell.tick(1)


def test_stop_ends_as_soon_as_all_callers_have_closed_their_connections() -> None:
    cluster = Cluster(1)
    shell = Shell(cluster, cluster.members[0])
    client = cluster.client(0)
    shell.tick_loop.stop(cluster.now_ns)
    cluster.members[0].node.synced(cluster.members[0].store.sync())
    assert not shell.tick()
    client.connection.drop()
    assert shell.tick()


def test_node_without_requests_stops_as_soon_as_its_last_change_is_on_disk() -> None:
    cluster = Cluster(1)
    member = cluster.members[0]
    shell = Shell(cluster, member)
    assert not shell.tick()
    shell.tick_loop.stop(cluster.now_ns)
    member.node.synced(member.store.sync())
    assert shell.tick()


def test_node_that_has_ended_itself_stops_and_says_why_once() -> None:
    cluster = Cluster(1)
    shell = Shell(cluster, cluster.members[0])
    cluster.members[0].node.cluster.ended = "removed"
    assert [shell.tick(), shell.tick(), shell.asked] == [False, True, ["ended removed"]]
