"""Scenarios about the voters of atomic keys.

In most, a node without a seat sends rare ballots, as a coordinator would that is slow or has lost sight of the others.
The last ones are about one or two hosts: a node whose own vote is a majority skips the first phase.
"""

from collections.abc import Callable, Mapping
from itertools import count
from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import loads
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.keys import item_key
from dynafast.errors import RequestError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.faults.operators import OperatorRequest, may_be_done, told
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND
from dynafast.sim.scenarios.cluster import SLOW, ScenarioCluster, shaped

NAME = item_key(b"ballots", b"item")  # an item, so that a range can read it too
KEY = ATOMIC_PREFIX + NAME
OBJECT_KEY = stored_as(KEY)
ANSWERED = "answered"
SILENT = "silent"

Read = Callable[[ScenarioCluster, Host], object]


def _get(cluster: ScenarioCluster, host: Host) -> object:
    return cluster.ok(host, Op.CHANGE, NAME, "get", None, None, {})[0]


def _get_for_update(cluster: ScenarioCluster, host: Host) -> object:
    return cluster.ok(host, Op.GET_FOR_UPDATE, NAME, {})[0]


def _range(cluster: ScenarioCluster, host: Host) -> object:
    return next((row[1] for row in cluster.ok(host, Op.RANGE, b"ballots", {"atomic": True})[0]), None)


def one_promise_for_each_ballot(cluster: ScenarioCluster) -> None:
    """Two coordinators ask for the same ballot. A node may promise it to one of them only."""
    host = cluster.holders(KEY)[0]
    ballot = _ballot(cluster, 1)
    cluster.expect(_prepare(cluster, host, ballot) == ANSWERED, "the first one gets the promise")
    cluster.expect(_prepare(cluster, host, ballot) == "outbid", "the second one does not")


def accepted_by_repair(cluster: ScenarioCluster) -> None:
    """A node that has promised more gets a state by repair. It must not say that it has accepted that state."""
    one, _, three = cluster.holders(KEY)
    first, second = _ballot(cluster, 1), _ballot(cluster, 2)
    _prepare(cluster, three, first)
    _prepare(cluster, one, second)
    _accept(cluster, three, first, b"first")
    _repair(three, one)
    cluster.expect(_accept(cluster, one, first, b"first") == "outbid", "the acceptance is refused")


def read_below_a_promise(cluster: ScenarioCluster, *, read: Read = _get) -> None:
    """Two nodes have the same state by repair, and have promised more. A reader must settle that before it answers."""
    one, two, three = cluster.holders(KEY)
    first, second = _ballot(cluster, 1), _ballot(cluster, 2)
    for host in (one, two, three):
        _prepare(cluster, host, first)
    for host in (one, two):
        _prepare(cluster, host, second)  # they tell the second coordinator that there is nothing yet
    _accept(cluster, three, first, b"first")
    _repair(three, one)
    _repair(one, three)
    cluster.part([two], [one, three])
    shown = read(cluster, one)
    cluster.unite([two], [one, three])
    cluster.settle()
    for host in (one, two):
        _accept(cluster, host, second, b"second")
    cluster.expect(shown == _get(cluster, one) == b"first", "what was read is not replaced by an unrelated state")


def range_below_a_promise(cluster: ScenarioCluster) -> None:
    """Two nodes have the same state by repair, and have promised more. A range read must settle that too."""
    read_below_a_promise(cluster, read=_range)


def vote_before_its_flush(cluster: ScenarioCluster) -> None:
    """A node's disk is slow. Until it has synced a state, the node must not say that it has accepted it."""
    host = cluster.holders(KEY)[0]
    host.slow = SLOW
    cluster.expect(_accept(cluster, host, _ballot(cluster, 1), b"value") == SILENT, "the node waits for its disk")


def read_before_a_flush(cluster: ScenarioCluster) -> None:
    """A node has accepted a state and not synced it yet. Until then it must not show the state to a reader."""
    host = cluster.holders(KEY)[0]
    cluster.wait(2)
    host.slow = SLOW
    _accept(cluster, host, _ballot(cluster, 1), b"value")
    cluster.expect(_send(cluster, host, Op.FETCH, KEY, None) == SILENT, "the node waits for its disk")


def range_before_a_flush(cluster: ScenarioCluster) -> None:
    """Two nodes have accepted a state, and one has not synced it. Its slice does not count, whoever coordinates."""
    one, two, three = cluster.holders(KEY)
    cluster.wait(2)
    one.slow = SLOW
    ballot = _ballot(cluster, 1)
    for host in (one, two):
        _accept(cluster, host, ballot, b"value")
    cluster.part([three], [one, two])
    for host in (one, two):
        answer = cluster.ask(host, Op.RANGE, b"ballots", {"atomic": True, "timeout": 200})
        cluster.expect(answer[0] == Op.ERROR, f"the range waits for the disk: {answer}")


def range_of_a_half_done_change(cluster: ScenarioCluster, *, read: Read = _range) -> None:
    """One node has accepted a state. A range read may show it only once a majority has."""
    one, two, three = cluster.holders(KEY)
    cluster.part([three], [one, two])
    _accept(cluster, one, _ballot(cluster, 1), b"value")
    shown = read(cluster, one)
    cluster.part([one], [two])
    cluster.unite([three], [two])
    cluster.until(lambda: two.node.cluster.peers[three.id].usable, "the other two are linked")
    cluster.expect(_get(cluster, two) == shown == b"value", "the other two show what was read")


def ballot_from_an_earlier_round(cluster: ScenarioCluster) -> None:
    """A ballot arrives after a GC, which may have deleted the record that the ballot is about."""
    host = cluster.holders(KEY)[0]
    before = host.node.cluster.replica.epoch
    host.node.cluster.replica.raise_epoch(_ballot(cluster, 0))
    cluster.expect(
        _prepare(cluster, host, _ballot(cluster, 1), number=before) == "stale-round", "the ballot is refused"
    )


def healed_voter(cluster: ScenarioCluster) -> None:
    """A node's record is corrupt, and with it what the node has promised. Others must not count its earlier votes."""
    one, two, _ = cluster.holders(KEY)
    cluster.change(one, NAME, "set", b"before")
    cluster.rest()
    before = two.node.cluster.replica.epoch
    one.disk.corrupt_record(OBJECT_KEY)
    cluster.restart(one)
    _get(cluster, one)
    cluster.rest()
    cluster.expect(
        _prepare(cluster, two, _ballot(cluster, 1), number=before) == "stale-round", "an agreement begins again"
    )


@shaped(nodes=6, regions=2, distance_ms=110)
def voter_healed_from_afar(cluster: ScenarioCluster) -> None:
    """Asking all seats takes longer than the pause between two attempts. The new epoch of one must not void another."""
    one = cluster.holders(KEY)[0]
    cluster.change(one, NAME, "set", b"before")
    cluster.rest()
    one.disk.corrupt_record(OBJECT_KEY)
    cluster.sim.read_from_disk(one, OBJECT_KEY[8:])
    cluster.wait(5)
    cluster.expect(one.disk.context(OBJECT_KEY) is not None, "the record is repaired")


def value_that_ended_for_one(cluster: ScenarioCluster, *, read: Read = _get) -> None:
    """For a node whose clock is ahead, a value has ended. Once that node has said so, no other may show the value."""
    other, ahead, _ = cluster.holders(KEY)  # the first one looks for values that have ended
    cluster.change(other, NAME, "set", b"value", ttl=40_000)
    ahead.node.cluster.clock.observe(_ballot(cluster, 50))  # as from a client, and before its peers hear of it
    shown = read(cluster, ahead)
    cluster.expect(shown is None or _get(cluster, other) == shown, "all see the value")
    cluster.expect(_get(cluster, other) == shown, "what has ended for one has ended for all")


def item_that_expired_for_one(cluster: ScenarioCluster) -> None:
    """For a node whose clock is ahead, an item has expired. Once its range lacks the item, no node may show it."""
    value_that_ended_for_one(cluster, read=_range)


def change_that_arrives_twice(cluster: ScenarioCluster) -> None:
    """A client has no answer, and adds again. The sum must have grown once."""
    host = cluster.holders(KEY)[0]
    for options in ({}, {"repeat": True}):
        answer = _add(cluster, host, 1, options)
        cluster.expect(answer[0] == Op.OK and answer[2][0] == 1, f"the sum is told as {answer}")
    cluster.expect(_get(cluster, host) == b"1", "the number was added once")


def change_retried_just_in_time(cluster: ScenarioCluster) -> None:
    """Two changes of a busy counter are retried just before the default timeout. Only one had arrived before."""
    host = cluster.holders(KEY)[0]
    sent = {"time": _ballot(cluster, 0)}
    until = cluster.world.now + 4700 * MS
    _add(cluster, host, 1, sent)
    total = 1
    while cluster.world.now < until:
        cluster.wait(0.1)
        _count(cluster, host, NAME)
        total += 1
    for number, expected in ((1, 1), (2, total + 1)):
        answer = _add(cluster, host, number, {**sent, "repeat": True})
        cluster.expect(told(answer) == "ok" and answer[2][0] == expected, f"the retry gets its sum: {answer}")


@shaped(nodes=3)
def slow_retry_on_a_quiet_key(cluster: ScenarioCluster) -> None:
    """Two changes are retried just before the longest timeout, behind a third. Only one had arrived before."""
    host = cluster.holders(KEY)[0]
    sent = {"time": host.node.coordinator.time}
    _add(cluster, host, 1, sent)
    cluster.wait(TIMEOUT_MAX_MS / 1000 - 1)
    _count(cluster, host, NAME)
    for number, expected in ((1, 1), (2, 3)):
        response = _add(cluster, host, number, {**sent, "repeat": True})
        cluster.expect(told(response) == "ok" and response[2][0] == expected, f"the retry gets its sum: {response}")


def refused_copy_that_arrives_late(cluster: ScenarioCluster) -> None:
    """A repeated change is refused, or finds nothing to delete. Then its first copy comes, when it could be done."""
    host = cluster.holders(KEY)[0]
    later = [("set", b"late", b"the first write.", {"version": 0}), ("delete", None, b"the deletion....", {})]
    for (action, argument, name, options), before in zip(later, (b"value", None), strict=True):
        cluster.change(host, NAME, "set" if before else "delete", before)
        first = {**options, "time": _ballot(cluster, 0)}
        second = cluster.ask(host, Op.CHANGE, NAME, action, argument, name, {**first, "repeat": True})
        cluster.ask(host, Op.CHANGE, NAME, "delete" if before else "set", None if before else b"new", name[::-1], {})
        answer = cluster.ask(host, Op.CHANGE, NAME, action, argument, name, first)
        cluster.expect(answer[2:4] == second[2:4] or answer[2][0] == second[2][0], f"both copies are told {answer}")
        cluster.expect(_get(cluster, host) == (None if before else b"new"), "the late copy does nothing")


def delete_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    """A replica has missed a value, so a delete would do nothing to its record. The majority's state decides."""
    one, two, stale = cluster.holders(KEY)
    ballot = _ballot(cluster, 1)
    for host in (one, two):
        _accept(cluster, host, ballot, b"value")
    response = cluster.change(stale, NAME, "delete")
    cluster.expect(response[0] == Op.OK and response[2][0] == 1, f"the delete finds the value: {response}")
    cluster.expect(_get(cluster, one) is None, "the value is gone")


def change_at_a_stale_replica(cluster: ScenarioCluster) -> None:
    """A replica has missed a value, and proposes a change in one trip. Nobody may accept that, not even itself."""
    one, two, stale = cluster.holders(KEY)
    ballot = _ballot(cluster, 0)
    for host in (one, two):
        _accept(cluster, host, ballot, b"5")
    cluster.expect(_count(cluster, stale, NAME) == 6, "the change builds on the value of the majority")


@shaped(cache_bytes=0, digest_bytes=1 << 20)
def newer_state_behind_a_digest(cluster: ScenarioCluster) -> None:
    """The same, where the seats have digest caches. Their digests are not that of the base, so they must read."""
    one, two, stale = cluster.holders(KEY)
    first, second = _ballot(cluster, 0), _ballot(cluster, 1)
    for host in (one, two, stale):
        _accept(cluster, host, first, b"1")
    for host in (one, two):
        _accept(cluster, host, second, b"5")
    cluster.expect(_count(cluster, stale, NAME) == 6, "the change builds on the value of the majority")


def proposal_before_its_promise(cluster: ScenarioCluster) -> None:
    """A leader has not synced its promise, so a power cut would undo it. No other seat may rely on it yet."""
    leader, *others = cluster.holders(KEY)
    leader.slow = SLOW
    responses = cluster.send(leader, Op.CHANGE, NAME, "add", 1, b"in a single trip", {})
    cluster.as_soon_as(lambda: cluster.stores(leader, KEY), "the leader stores its promise")
    cluster.wait(0.005)
    cluster.expect(not any(cluster.stores(host, KEY) for host in others), "the leader waits for its disk")
    cluster.wait(0.1)
    cluster.expect(responses and told(responses[0]) == "ok", f"two phases do without that disk: {responses}")


def proposal_from_a_former_replica(cluster: ScenarioCluster) -> None:
    """A proposal arrives when its leader's seat has lost the promise, as in a removal. It must not replace a value."""
    one, two, three = cluster.holders(KEY)
    lower, higher = _ballot(cluster, 1), _ballot(cluster, 2)
    for host in (two, three):
        _accept(cluster, host, lower, b"chosen")
    shown = cluster.change(two, NAME, "get")[2][0]
    record = accepted_record(Register(b"late", version=higher), higher + 1)
    _send(cluster, one, Op.PROPOSE, KEY, one.node.cluster.replica.epoch, 0, loads(record.encode()))
    cluster.part([three], [one, two])
    cluster.expect(shown == _get(cluster, one) == b"chosen", "what was read is not replaced by an unrelated state")


def proposal_without_responses(cluster: ScenarioCluster) -> None:
    """The other seats accept a proposal in one trip, and their responses are lost. The leader must not deny it."""
    leader, *others = cluster.holders(KEY)
    cluster.part([leader], others, one_way=True)
    outcome = told(cluster.change(leader, NAME, "add", 1))
    cluster.heal()
    cluster.rest()
    value = _get(cluster, leader)
    cluster.expect(may_be_done(outcome) and value == b"1", f"the outcome is unknown: {outcome}, {value!r}")


def change_that_arrives_late(cluster: ScenarioCluster) -> None:
    """The first copy of a change comes when the key has changed so often that nobody remembers the second copy."""
    host = cluster.holders(KEY)[0]
    sent = {"time": _ballot(cluster, 0)}
    _add(cluster, host, 0, sent)
    for number in range(1, 12):
        _add(cluster, host, number, {})
        cluster.wait(1)
    answer = _add(cluster, host, 0, sent)
    cluster.expect(answer[2] == "late", f"the late copy is answered {answer}")


def gone_from_every_disk(cluster: ScenarioCluster) -> None:
    """A value that was deleted, and one that has ended though nobody looks, leave no record anywhere."""
    host = cluster.holders(KEY)[0]
    cluster.change(host, NAME, "set", b"value")
    cluster.change(host, NAME, "delete", None)
    cluster.change(host, b"brief", "set", b"value", ttl=1000)
    _expect_empty_disks(cluster)


def _expect_empty_disks(cluster: ScenarioCluster) -> None:
    cluster.until(lambda: not any(host.disk.object_keys() for host in cluster.hosts), "nothing is left", 200 * SECOND)


def read_for_update_of_a_half_done_change(cluster: ScenarioCluster) -> None:
    """One node has accepted a state. A read for update may show it only once a majority has."""
    cluster.use_two_phases()
    range_of_a_half_done_change(cluster, read=_get_for_update)


def read_for_update_below_a_promise(cluster: ScenarioCluster) -> None:
    """Two nodes have a state by repair, and the third a newer one. Their promise does not yet make the first final."""
    cluster.use_two_phases()
    one, two, three = cluster.holders(KEY)
    first, second = _ballot(cluster, 1), _ballot(cluster, 2)
    for host in (one, three):
        _prepare(cluster, host, first)
    for host in (one, two):
        _prepare(cluster, host, second)
    cluster.part([two], [one, three])
    _accept(cluster, three, first, b"first")
    _accept(cluster, two, second, b"second")
    _repair(three, one)
    _repair(one, three)
    shown = _get_for_update(cluster, one)
    cluster.part([one], [three])
    cluster.unite([two], [three])
    cluster.expect(_get(cluster, three) == shown == b"first", "the other two show what was read")


def read_for_update_after_a_prepare(cluster: ScenarioCluster) -> None:
    """The responses to a PREPARE are delayed, and a change ends meanwhile. They do not do for a read that follows."""
    cluster.use_two_phases()
    one, two, three = cluster.holders(KEY)
    cluster.part([one], [two, three], one_way=True)
    cluster.send(one, Op.GET_FOR_UPDATE, NAME, {})
    cluster.wait(0.02)
    _add(cluster, two, 1, {})
    shown = cluster.send(one, Op.GET_FOR_UPDATE, NAME, {})
    cluster.wait(0.02)
    cluster.unite()
    cluster.until(lambda: shown, "the read gets a response")
    cluster.expect(shown[0][0] == Op.OK and shown[0][2][0] == b"1", f"the read shows the change: {shown[0]}")


def promise_without_a_change(cluster: ScenarioCluster) -> None:
    """No change follows a relayed read for update of an absent key. Its promise is collected."""
    cluster.use_two_phases()
    _get_for_update(cluster, cluster.others(KEY)[0])
    cluster.expect(cluster.holders(KEY)[0].node.cluster.replica.read(OBJECT_KEY) is not None, "the promise is stored")
    _expect_empty_disks(cluster)


def one_key_from_three_regions(cluster: ScenarioCluster) -> None:
    """Each replica of a counter is in another region, and gets change after change. The farthest one is served too."""
    cluster.sim.network.spread(50, [host.name for host in cluster.holders(KEY)])
    _count_at_all_replicas(cluster, seconds=5)


def one_key_through_three_nodes(cluster: ScenarioCluster) -> None:
    """Each replica of a counter gets change after change, on a fast network. No outcome stays unknown."""
    for _ in range(8):  # leaders duel only until the first replica has taken over
        _count_at_all_replicas(cluster, seconds=0.2)
        cluster.change(cluster.hosts[0], NAME, "delete")
        cluster.wait(5)


def one_client_goes_from_node_to_node(cluster: ScenarioCluster) -> None:
    """The replicas of a counter lead in turn. That is no contention, so they do not depend on the first one."""
    first, *others = cluster.holders(KEY)
    outcomes: list[str] = []

    def add(host: Host, *following: Host) -> None:
        def done(answer: list[Any] | None) -> None:
            outcomes.append(told(answer))
            if following:
                add(*following)

        OperatorRequest(cluster.sim, host, Op.CHANGE, [NAME, "add", 1, b"%16d" % len(outcomes), {}], done)

    add(*[first, *others] * 3)
    cluster.wait(0.1)
    cluster.part([first], others)
    add(*others)
    cluster.wait(0.1)
    cluster.expect(outcomes == ["ok"] * 11, f"no change waits for the first replica: {outcomes}")


def proposal_that_never_left(cluster: ScenarioCluster) -> None:
    """A former leader proposes under its old promise, and its own node refuses. So it knows that nothing was done."""
    one = cluster.holders(KEY)[0]
    _count(cluster, one, NAME)
    _prepare(cluster, one, _ballot(cluster, 1))
    outcome, value = _add_while_cut_off(cluster, one, leaders=[])
    cluster.expect(not may_be_done(outcome) and value == b"1", f"nothing was done: {outcome}, {value!r}")


def proposal_that_one_node_has_stored(cluster: ScenarioCluster) -> None:
    """A leader stores its proposal, and reaches nobody. It must not deny the change, which takes effect later."""
    one, two, _ = cluster.holders(KEY)
    outcome, value = _add_while_cut_off(cluster, one, leaders=[two, one])
    cluster.expect(may_be_done(outcome) and value == b"3", f"the outcome is unknown: {outcome}, {value!r}")


@shaped(nodes=4, latency_us=50_000)
def voter_stops_while_the_leader_pauses(cluster: ScenarioCluster) -> None:
    """A leader pauses for a rival, and one replica is down. The other stops, and its error must not count as a vote."""
    leader, stopping, down = cluster.holders(KEY)
    cluster.expect(_count(cluster, leader, NAME) == 1, "the counter is 1")
    _prepare(cluster, leader, _ballot(cluster, 2))
    down.kill()
    responses = cluster.send(leader, Op.CHANGE, NAME, "add", 1, b"the paused add..", {})
    cluster.wait(0.175)  # the change has arrived after one and a half round trips, and pauses for two
    stopping.node.dismiss()
    stopping.running.pump()
    cluster.as_soon_as(lambda: responses, "the change gets a response")
    cluster.expect(not may_be_done(told(responses[0])), f"nothing was done: {responses}")
    cluster.restart(stopping, down)
    cluster.expect(_get(cluster, leader) == b"1", "the counter is still 1")


def _add_while_cut_off(cluster: ScenarioCluster, host: Host, *, leaders: list[Host]) -> tuple[str, object]:
    """Add 1 at each of *leaders*, and then at *host* while it is cut off. Return that outcome and the final value."""
    for leader in leaders:
        _count(cluster, leader, NAME)
        cluster.wait(0.1)
    cluster.part([host], cluster.besides(host))
    outcome = told(cluster.change(host, NAME, "add", 1))
    cluster.heal()
    cluster.rest()
    return outcome, _get(cluster, host)


def _count_at_all_replicas(cluster: ScenarioCluster, *, seconds: float) -> None:
    """Let three clients at each replica add to one counter. Each change must succeed within a second."""
    holders = cluster.holders(KEY)
    ids, until = count(cluster.world.now), cluster.world.now + seconds * SECOND
    served: list[Host] = []

    def add(host: Host) -> None:
        began = cluster.world.now

        def done(answer: list[Any] | None) -> None:
            cluster.expect(
                told(answer) == "ok" and cluster.world.now < began + SECOND, f"{host.name} is served: {answer}"
            )
            served.append(host)
            if cluster.world.now < until:
                add(host)

        OperatorRequest(cluster.sim, host, Op.CHANGE, [NAME, "add", 1, next(ids).to_bytes(16, "big"), {}], done)

    for host in holders * 3:
        add(host)
    cluster.wait(seconds + 2)
    cluster.expect(_get(cluster, holders[0]) == b"%d" % len(served), "the counter has every change once")


def _ballot(cluster: ScenarioCluster, number: int) -> int:
    """Return a ballot some milliseconds from now."""
    return from_ms(EPOCH_MS + cluster.world.now // MS + number * 1000)


def _send(cluster: ScenarioCluster, host: Host, op: Op, *fields: Any) -> str:
    """Send a request of a coordinator to *host*. Return its error code, or ANSWERED, or SILENT."""
    sender = cluster.others(KEY)[0].node
    answers: list[str] = []

    def done(_result: object, error: Exception | None) -> None:
        # The code "refused" only says that this is no response to a task.
        answers.append(error.code if isinstance(error, RequestError) and error.code != "refused" else ANSWERED)

    sender.coordinator.call(sender.cluster.peers[host.id], op, list(fields), timeout_ms=60_000, done=done)
    until = cluster.world.now + SECOND
    while not answers and cluster.world.now < until:
        cluster.wait(0.01)
    return answers[0] if answers else SILENT


def _prepare(cluster: ScenarioCluster, host: Host, ballot: int, *, number: int | None = None) -> str:
    return _send(cluster, host, Op.PREPARE, KEY, host.node.cluster.replica.epoch if number is None else number, ballot)


def _accept(cluster: ScenarioCluster, host: Host, ballot: int, value: bytes) -> str:
    record = accepted_record(Register(value, version=ballot), ballot + 1)
    return _send(cluster, host, Op.ACCEPT, KEY, host.node.cluster.replica.epoch, loads(record.encode()))


def _repair(source: Host, host: Host) -> None:
    record = source.node.cluster.replica.read(OBJECT_KEY)
    assert record is not None
    host.node.cluster.replica.merge(OBJECT_KEY, record)


def _add(cluster: ScenarioCluster, host: Host, number: int, options: Mapping[str, object]) -> list[Any]:
    """Add 1 to the key, with the write id *number*."""
    return cluster.ask(host, Op.CHANGE, NAME, "add", 1, number.to_bytes(16, "big"), dict(options))


@shaped(nodes=1)
def single_voter_loses_power(cluster: ScenarioCluster) -> None:
    """A cluster of one node loses power after each change. No acknowledged change is lost."""
    host = cluster.hosts[0]
    for number in range(1, 4):
        cluster.expect(_count(cluster, host, b"counter") == number, f"the counter reaches {number}")
        host.lose_power()
        cluster.restart(host)


@shaped(nodes=1)
def retry_at_a_single_voter(cluster: ScenarioCluster) -> None:
    """A cluster of one node gets a change twice. Only for a Redis command may it assume that there is no other copy."""
    host = cluster.hosts[0]
    sent = {"time": host.node.coordinator.time}
    for options in (sent, {**sent, "repeat": True}):
        response = _add(cluster, host, 1, options)
        cluster.expect(told(response) == "ok" and response[2][0] == 1, f"the retry gets its sum: {response}")


@shaped(nodes=1)
def single_voter_awaits_its_sync(cluster: ScenarioCluster) -> None:
    """A cluster of one node has written a change and not synced it. No read may show it: a power cut would undo it."""
    host = cluster.hosts[0]
    cluster.expect(
        _count(cluster, host, b"counter") == 1 and _read(cluster, host, b"counter") == b"1", "the counter is 1"
    )
    host.slow = SLOW
    cluster.expect(_count_as_sender(cluster, host, b"counter") is None, "the change waits for the disk")
    cluster.expect(_read(cluster, host, b"counter") != b"2", "the read waits for the disk")


@shaped(nodes=1)
def single_voter_with_a_full_disk(cluster: ScenarioCluster) -> None:
    """A cluster of one node cannot write a change. It says that nothing was done, and keeps the state before."""
    host = cluster.hosts[0]
    cluster.expect(_count(cluster, host, b"counter") == 1, "the counter is 1")
    host.disk.full = True
    outcome = told(cluster.change(host, b"counter", "add", 1))
    cluster.expect(not may_be_done(outcome), f"the change is refused: {outcome}")
    host.disk.full = False
    cluster.expect(_count(cluster, host, b"counter") == 2, "the refused change has left no trace")


@shaped(nodes=1)
def workers_share_the_seats(cluster: ScenarioCluster) -> None:
    """A worker has one seat, and believes that its host has all three. It must not skip the first phase.

    While it is cut off, other hosts take the other seats and choose a value. A state that it accepted without their
    promises would have a higher ballot, and replace that value.
    """
    first, worker, second, third = cluster.hosts[0], *(cluster.sim.make_host() for _ in range(3))
    worker.label = first.label
    _join(cluster, worker, first)
    seats = first.node.cluster.seats
    cluster.as_soon_as(lambda: bool(worker.node.cluster.own_seats()), "the worker takes a seat")
    partition = worker.node.cluster.own_seats()[0].partition
    key = next(name for n in count() if cluster.partition(ATOMIC_PREFIX + (name := b"key-%d" % n)) == partition)
    cluster.as_soon_as(lambda: seats.serves(worker.id, partition), "the first node hears of that")
    cluster.part([worker], [first, second, third])
    cluster.expect(len(seats.seats_of(worker.id, partition)) == 1, "the worker has one seat")
    for host in (second, third):
        _join(cluster, host, first)
    cluster.until(lambda: len(seats.holders(partition)) == 3, "three nodes have the seats")
    cluster.wait(15)
    cluster.expect([_count(cluster, first, key) for _ in range(2)] == [1, 2], "the other hosts are a majority")
    cluster.expect(_count(cluster, worker, key) is None, "the worker is no majority")
    cluster.heal()
    cluster.expect(_count(cluster, worker, key) == 3, "the counter has all acknowledged changes, and no other")


@shaped(nodes=1)
def epoch_rises_at_one_of_two(cluster: ScenarioCluster) -> None:
    """Two nodes run both phases. The coordinator alone raises its GC epoch between them, and the change succeeds."""
    first = cluster.hosts[0]
    _join(cluster, cluster.sim.make_host(), first)
    cluster.rest()
    replica = first.node.cluster.replica
    for turn in range(40):
        cluster.world.after(turn * MS // 10, lambda: replica.raise_epoch(replica.epoch + 1))
        cluster.expect(_count_as_sender(cluster, first, b"new-%d" % turn) == 1, "the change is done")
        cluster.wait(0.01)


def _join(cluster: ScenarioCluster, host: Host, seed: Host) -> None:
    codes: list[str | None] = []
    Joiner(host, [seed.address], codes.append)
    cluster.as_soon_as(lambda: bool(codes), "the seed responds")
    cluster.expect(codes == [None], f"{host.name} is admitted: {codes}")
    cluster.sim.welcome(host)


def _count(cluster: ScenarioCluster, host: Host, key: bytes, **options: object) -> object:
    """Add 1 to a counter and return the sum; None if that has failed."""
    answer = cluster.change(host, key, "add", 1, **options)
    return answer[2][0] if answer[0] == Op.OK else None


def _count_as_sender(cluster: ScenarioCluster, host: Host, key: bytes) -> object:
    """Do as `_count` with a timestamp. The node then neither retries the change, nor settles it with the next read."""
    return _count(cluster, host, key, time=host.node.cluster.clock.now())


def _read(cluster: ScenarioCluster, host: Host, key: bytes) -> object:
    """Return the value of an atomic key; None if the read has failed."""
    answer = cluster.change(host, key, "get", timeout=200)
    return answer[2][0] if answer[0] == Op.OK else None
