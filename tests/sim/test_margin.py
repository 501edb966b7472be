"""The checks of the margin notice a missing copy or sync at once, without the second fault that would show it."""

from functools import partial

import pytest

from dynafast._ext.codec import loads
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc import epochs
from dynafast.core.gc.barrier import Barriers
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.membership.leave import Leave
from dynafast.core.membership.milestones import Milestones
from dynafast.core.transfer import receiver
from dynafast.core.transfer.scheduler import Step
from dynafast.core.transfer.sender import TransferSender
from dynafast.protocol import ATOMIC_PREFIX, Op, Status
from dynafast.sim.bugs.patches import WITHOUT_SYNC, applied, around, during, instead, nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Process
from dynafast.sim.machines.traffic import ops_in
from dynafast.sim.registry import injected, scenarios
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.clients import LARGE_SIZES
from dynafast.storage.interface import Batch


def watched(**options):
    stage = ScenarioCluster(**options)
    stage.sim.watch_margin()
    stage.begin()
    return stage


def write(nodes=3):
    stage = watched(nodes=nodes)
    stage.put(stage.holders(KEY)[0], KEY, b"value")


def change(nodes=3):
    stage = watched(nodes=nodes)
    stage.change(stage.holders(KEY)[0], KEY, "set", b"value")


def propose_without_a_seat():
    stage = watched(nodes=4)
    key = ATOMIC_PREFIX + KEY
    (leader, seat, _), (stranger,) = stage.holders(key), stage.others(key)
    stage.part([seat], [leader])
    stage.change(leader, KEY, "set", b"value")
    record = loads(leader.node.cluster.replica.read(stored_as(key)).encode())
    peer = stranger.node.cluster.peers[seat.id]
    stranger.node.coordinator.call(peer, Op.PROPOSE, [key, 0, 0, record], timeout_ms=1000, done=lambda *_: None)
    stage.wait(0.1)


def change_without_responses():
    stage = watched(nodes=3)
    stage.part(stage.hosts[:1], one_way=True)
    stage.change(stage.hosts[0], KEY, "set", b"value")


def expire():
    stage = watched(nodes=3)
    stage.change(stage.hosts[0], KEY, "set", b"value", ttl=100, fence=1)  # the token calls for an agreement
    stage.wait(15)


def let_expire():
    stage = watched(nodes=3)
    stage.change(stage.hosts[0], KEY, "set", b"value", ttl=3000)
    stage.wait(20)


def read_beside_a_slow_disk():
    stage = watched(nodes=3)
    first, slow, down = stage.holders(KEY)
    slow.slow = 1000
    stage.change(first, KEY, "set", b"value")
    down.kill()
    stage.wait(0.01)
    stage.change(first, KEY, "get", None, timeout=5000)


def join():
    stage = watched(nodes=3)
    stage.fill(20)
    stage.grow()


def respond_at_once(_milestones, response, respond):
    respond(response, None)


def delete():
    stage = watched(nodes=3)
    stage.put(stage.hosts[0], KEY, None, stage.put(stage.hosts[0], KEY, b"value"))
    stage.until(lambda: not any(stage.stores(host, KEY) for host in stage.hosts), "the tombstone is collected")
    return stage


def leave_with_a_hint():
    stage = watched(nodes=5)
    home, _, away = stage.holders(KEY)
    others = stage.others(KEY)
    stage.take_down(away)
    stage.put(home, KEY, b"value")
    stage.wait(1)
    [fallback] = [host for host in others if stage.stores(host, KEY)]
    # The seats of a node cannot move while another member is down, so end the departure by hand.
    with applied(instead(Leave, "_tell", nothing)):
        fallback.node.cluster.change_own(Batch(), status=Status.LEFT)


def scenario(name):
    def play():
        function, _ = scenarios()[name]
        stage = watched(**vars(function).get("options", {}))
        function(stage)
        stage.finish()

    return play


def without_copying(transfer):
    yield Step.CLEAR
    yield Step.ASK
    transfer.donors.clear()
    yield Step.SERVE


def keep_the_seat(change_own, cluster, batch, **changes):
    change_own(cluster, batch, modes=changes["modes"])


def verify_alone(ask, steps, requests, done):
    ask(steps, {peer: one for peer, one in requests.items() if peer.me or one.op is not Op.GC_VERIFY}, done)


def stay_in_the_epoch(_enter, cluster, epoch, view):
    epochs.check_view(cluster, view)


@pytest.mark.parametrize(
    ("run", "bug", "failure"),
    [
        (write, "ack-before-flush", "promise-is-synced: .* responds to STORE"),
        (partial(write, nodes=1), "ack-before-flush", "quorums-overlap: .* confirms a write"),
        (partial(change, nodes=1), "change-alone-unsynced", "quorums-overlap: .* confirms version"),
        (change, "vote-before-flush", "promise-is-synced: .* responds to PROPOSE"),
        (change, "propose-before-sync", "promise-is-synced: .* proposes a change"),
        (propose_without_a_seat, "propose-without-seat", "quorums-overlap: .* a leader without a seat"),
        (change_without_responses, "retract-unrefused-proposal", "refused-is-nothing: .* responds unavailable"),
        (scenario("write-while-a-hint-is-delivered"), "blind-hint-ack", "copies-kept: .* gives up its record"),
        (scenario("hint-delivered-long-after-a-deletion"), "reap-targets-only", "collected-safely: .* an older value"),
        (expire, "expire-as-if-alone", "quorums-overlap: .* only 1 seats have promised"),
        (scenario("first-attempt-that-arrives-after-gc"), "time-misses-outcomes", "collected-safely: .* record's time"),
        (read_beside_a_slow_disk, "read-unflushed", "promise-is-synced: .* shows a state"),
        (scenario("ballot-from-an-earlier-round"), "late-ballot", "collected-safely: .* which was sent in GC epoch"),
        (scenario("epoch-adopted-before-the-fence"), "fence-at-its-epoch", "collected-safely: .* does not raise"),
        (let_expire, "verify-without-opening", "collected-safely: .* a renewal"),
        (let_expire, "watermark-without-clock", "collected-safely: .* after a restart"),
        (scenario("fence-older-than-the-tombstone"), "reap-above-fence", "collected-safely: .* as late"),
    ],
)
@pytest.mark.compiled_bugs
def test_an_injected_bug_is_noticed_at_its_step(run, bug, failure):
    run()
    with injected([bug]), pytest.raises(ViolationError, match=failure):
        run()


@pytest.mark.parametrize(
    ("run", "patch", "failure"),
    [
        (join, during(TransferSender, "_give", WITHOUT_SYNC), "promise-is-synced: .* responds to GIVE"),
        (join, during(TransferSender, "_give", around(ClusterState, "change_own", keep_the_seat)), "one-owner"),
        (join, instead(receiver, "steps", without_copying), "quorums-overlap: .* takes a seat"),
        (delete, instead(Milestones, "once_known", respond_at_once), "collected-safely: .* would accept"),
        (delete, around(epochs, "enter", stay_in_the_epoch), "collected-safely: .* would accept"),
        (delete, around(PageSteps, "ask", verify_alone), "collected-safely: .* has not verified"),
    ],
)
def test_a_missing_step_is_noticed_without_any_fault(run, patch, failure):
    run()
    with applied(patch), pytest.raises(ViolationError, match=failure):
        run()


def test_a_request_must_get_its_response():
    delete().finish()
    with applied(instead(Barriers, "_handle_result", nothing)), pytest.raises(ViolationError, match="requests-end"):
        delete().finish()


def test_a_request_must_not_get_a_second_response():
    def twice(handle, barriers, connection, id, request):
        handle(barriers, connection, id, request)
        connection.reply(id, None)

    with applied(around(Barriers, "_handle_result", twice)), pytest.raises(ViolationError, match="one-response"):
        delete().finish()


def test_a_node_must_understand_the_requests_of_its_peers():
    def refuse(_barriers, connection, id, _request):
        connection.fail(id, "bad-request", "malformed")

    with applied(instead(Barriers, "_handle_result", refuse)), pytest.raises(ViolationError, match="are-valid"):
        delete().finish()


def test_a_large_value_travels_in_parts_and_its_requests_end():
    stage, sent = watched(nodes=3), set()

    def watch(end, data):
        if isinstance(end.owner, Process) and isinstance(end.far.owner, Process):
            sent.update(ops_in(data))

    stage.sim.network.watch_sent = watch
    stage.put(stage.holders(KEY)[0], KEY, bytes(max(LARGE_SIZES)))
    stage.finish()
    assert Op.PART in sent


def test_a_node_must_not_leave_with_a_hint():
    with pytest.raises(ViolationError, match="copies-kept"):
        leave_with_a_hint()


def test_a_stopping_node_sends_no_entry_that_has_changed_during_its_sync():
    stage = watched(nodes=3)
    host = stage.hosts[0]
    host.slow = 100
    host.running.stop()
    stage.as_soon_as(lambda: host.running.syncing, "the last entry is being synced")
    sealed = host.node.cluster.own.version
    host.node.cluster.change_own(Batch(), weight=2)
    stage.until(lambda: not host.up, "it has stopped")
    assert stage.hosts[1].node.cluster.membership.entries[host.id].version >= sealed


def test_an_entry_must_be_synced_before_others_hear_of_it():
    stage = watched(nodes=3)
    host = stage.hosts[0]
    host.slow = 100_000
    host.node.cluster._after_sync = lambda done: done()
    host.node.cluster.change_own(Batch(), weight=2)
    with pytest.raises(ViolationError, match=r"promise-is-synced: version \d+ of the entry of n0"):
        stage.wait(2)
