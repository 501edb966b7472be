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
from dynafast.sim.faults.operators import OperatorRequest, may_be_done, told
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND
from dynafast.sim.scenarios.cluster import SLOW, Stage, shaped

NAME = item_key(b"ballots", b"item")  # an item, so that a range can read it too
KEY = ATOMIC_PREFIX + NAME
OBJECT_KEY = stored_as(KEY)
ANSWERED = "answered"
SILENT = "silent"

Read = Callable[[Stage, Host], object]


def _get(stage: Stage, host: Host) -> object:
    return stage.ok(host, Op.CHANGE, NAME, "get", None, None, {})[0]


def _get_for_update(stage: Stage, host: Host) -> object:
    return stage.ok(host, Op.GET_FOR_UPDATE, NAME, {})[0]


def _range(stage: Stage, host: Host) -> object:
    return next((row[1] for row in stage.ok(host, Op.RANGE, b"ballots", {"atomic": True})[0]), None)


def one_promise_for_each_ballot(stage: Stage) -> None:
    """Two coordinators ask for the same ballot. A node may promise it to one of them only."""
    host = stage.holders(KEY)[0]
    ballot = _ballot(stage, 1)
    stage.expect(_prepare(stage, host, ballot) == ANSWERED, "the first one gets the promise")
    stage.expect(_prepare(stage, host, ballot) == "outbid", "the second one does not")


def accepted_by_repair(stage: Stage) -> None:
    """A node that has promised more gets a state by repair. It must not say that it has accepted that state."""
    one, _, three = stage.holders(KEY)
    first, second = _ballot(stage, 1), _ballot(stage, 2)
    _prepare(stage, three, first)
    _prepare(stage, one, second)
    _accept(stage, three, first, b"first")
    _repair(three, one)
    stage.expect(_accept(stage, one, first, b"first") == "outbid", "the acceptance is refused")


def read_below_a_promise(stage: Stage, *, read: Read = _get) -> None:
    """Two nodes have the same state by repair, and have promised more. A reader must settle that before it answers."""
    one, two, three = stage.holders(KEY)
    first, second = _ballot(stage, 1), _ballot(stage, 2)
    for host in (one, two, three):
        _prepare(stage, host, first)
    for host in (one, two):
        _prepare(stage, host, second)  # they tell the second coordinator that there is nothing yet
    _accept(stage, three, first, b"first")
    _repair(three, one)
    _repair(one, three)
    stage.part([two], [one, three])
    shown = read(stage, one)
    stage.unite([two], [one, three])
    stage.settle()
    for host in (one, two):
        _accept(stage, host, second, b"second")
    stage.expect(shown == _get(stage, one) == b"first", "what was read is not replaced by an unrelated state")


def range_below_a_promise(stage: Stage) -> None:
    """Two nodes have the same state by repair, and have promised more. A range read must settle that too."""
    read_below_a_promise(stage, read=_range)


def vote_before_its_flush(stage: Stage) -> None:
    """A node's disk is slow. Until it has synced a state, the node must not say that it has accepted it."""
    host = stage.holders(KEY)[0]
    host.slow = SLOW
    stage.expect(_accept(stage, host, _ballot(stage, 1), b"value") == SILENT, "the node waits for its disk")


def read_before_a_flush(stage: Stage) -> None:
    """A node has accepted a state and not synced it yet. Until then it must not show the state to a reader."""
    host = stage.holders(KEY)[0]
    stage.wait(2)
    host.slow = SLOW
    _accept(stage, host, _ballot(stage, 1), b"value")
    stage.expect(_send(stage, host, Op.FETCH, KEY, None) == SILENT, "the node waits for its disk")


def range_before_a_flush(stage: Stage) -> None:
    """Two nodes have accepted a state, and one has not synced it. Its slice does not count, whoever coordinates."""
    one, two, three = stage.holders(KEY)
    stage.wait(2)
    one.slow = SLOW
    ballot = _ballot(stage, 1)
    for host in (one, two):
        _accept(stage, host, ballot, b"value")
    stage.part([three], [one, two])
    for host in (one, two):
        answer = stage.ask(host, Op.RANGE, b"ballots", {"atomic": True, "timeout": 200})
        stage.expect(answer[0] == Op.ERROR, f"the range waits for the disk: {answer}")


def range_of_a_half_done_change(stage: Stage, *, read: Read = _range) -> None:
    """One node has accepted a state. A range read may show it only once a majority has."""
    one, two, three = stage.holders(KEY)
    stage.part([three], [one, two])
    _accept(stage, one, _ballot(stage, 1), b"value")
    shown = read(stage, one)
    stage.part([one], [two])
    stage.unite([three], [two])
    stage.until(lambda: two.node.cluster.peers[three.id].usable, "the other two are linked")
    stage.expect(_get(stage, two) == shown == b"value", "the other two show what was read")


def ballot_from_an_earlier_round(stage: Stage) -> None:
    """A ballot arrives after a round, which may have deleted the record that the ballot is about."""
    host = stage.holders(KEY)[0]
    before = host.node.cluster.replica.round
    host.node.cluster.replica.raise_round(_ballot(stage, 0))
    stage.expect(_prepare(stage, host, _ballot(stage, 1), number=before) == "stale-round", "the ballot is refused")


def healed_voter(stage: Stage) -> None:
    """A node's record is damaged, and with it what the node has promised. Others must not count its earlier votes."""
    one, two, _ = stage.holders(KEY)
    stage.change(one, NAME, "set", b"before")
    stage.rest()
    before = two.node.cluster.replica.round
    one.disk.damage(OBJECT_KEY)
    stage.restart(one)
    _get(stage, one)
    stage.rest()
    stage.expect(_prepare(stage, two, _ballot(stage, 1), number=before) == "stale-round", "an agreement begins anew")


def value_that_ended_for_one(stage: Stage, *, read: Read = _get) -> None:
    """For a node whose clock is ahead, a value has ended. Once that node has said so, no other may show the value."""
    other, ahead, _ = stage.holders(KEY)  # the first one looks for values that have ended
    stage.change(other, NAME, "set", b"value", ttl=40_000)
    ahead.node.cluster.clock.observe(_ballot(stage, 50))  # as from a client, and before its peers hear of it
    shown = read(stage, ahead)
    stage.expect(shown is None or _get(stage, other) == shown, "all see the value")
    stage.expect(_get(stage, other) == shown, "what has ended for one has ended for all")


def item_that_expired_for_one(stage: Stage) -> None:
    """For a node whose clock is ahead, an item has expired. Once its range lacks the item, no node may show it."""
    value_that_ended_for_one(stage, read=_range)


def change_that_arrives_twice(stage: Stage) -> None:
    """A client has no answer, and adds again. The sum must have grown once."""
    host = stage.holders(KEY)[0]
    for options in ({}, {"repeat": True}):
        answer = _add(stage, host, 1, options)
        stage.expect(answer[0] == Op.OK and answer[2][0] == 1, f"the sum is told as {answer}")
    stage.expect(_get(stage, host) == b"1", "the number was added once")


def change_retried_just_in_time(stage: Stage) -> None:
    """Two changes of a busy counter are retried just before the default timeout. Only one had arrived before."""
    host = stage.holders(KEY)[0]
    sent = {"time": _ballot(stage, 0)}
    until = stage.world.now + 4700 * MS
    _add(stage, host, 1, sent)
    total = 1
    while stage.world.now < until:
        stage.wait(0.1)
        _count(stage, host, NAME)
        total += 1
    for number, expected in ((1, 1), (2, total + 1)):
        answer = _add(stage, host, number, {**sent, "repeat": True})
        stage.expect(told(answer) == "ok" and answer[2][0] == expected, f"the retry gets its sum: {answer}")


def refused_copy_that_arrives_late(stage: Stage) -> None:
    """A repeated change is refused, or finds nothing to delete. Then its first copy comes, when it could be done."""
    host = stage.holders(KEY)[0]
    later = [("set", b"late", b"the first write.", {"version": 0}), ("delete", None, b"the deletion....", {})]
    for (action, argument, name, options), before in zip(later, (b"value", None), strict=True):
        stage.change(host, NAME, "set" if before else "delete", before)
        first = {**options, "time": _ballot(stage, 0)}
        second = stage.ask(host, Op.CHANGE, NAME, action, argument, name, {**first, "repeat": True})
        stage.ask(host, Op.CHANGE, NAME, "delete" if before else "set", None if before else b"new", name[::-1], {})
        answer = stage.ask(host, Op.CHANGE, NAME, action, argument, name, first)
        stage.expect(answer[2:4] == second[2:4] or answer[2][0] == second[2][0], f"both copies are told {answer}")
        stage.expect(_get(stage, host) == (None if before else b"new"), "the late copy does nothing")


def change_that_arrives_late(stage: Stage) -> None:
    """The first copy of a change comes when the key has changed so often that nobody remembers the second copy."""
    host = stage.holders(KEY)[0]
    sent = {"time": _ballot(stage, 0)}
    _add(stage, host, 0, sent)
    for number in range(1, 12):
        _add(stage, host, number, {})
        stage.wait(1)
    answer = _add(stage, host, 0, sent)
    stage.expect(answer[2] == "late", f"the late copy is answered {answer}")


def gone_from_every_disk(stage: Stage) -> None:
    """A value that was deleted, and one that has ended though nobody looks, leave no record anywhere."""
    host = stage.holders(KEY)[0]
    stage.change(host, NAME, "set", b"value")
    stage.change(host, NAME, "delete", None)
    stage.change(host, b"brief", "set", b"value", ttl=1000)
    _expect_empty_disks(stage)


def _expect_empty_disks(stage: Stage) -> None:
    stage.until(lambda: not any(host.disk.object_keys() for host in stage.hosts), "nothing is left", 200 * SECOND)


def read_for_update_of_a_half_done_change(stage: Stage) -> None:
    """One node has accepted a state. A read for update may show it only once a majority has."""
    range_of_a_half_done_change(stage, read=_get_for_update)


def read_for_update_below_a_promise(stage: Stage) -> None:
    """Two nodes have a state by repair, and the third a newer one. Their promise does not yet make the first final."""
    one, two, three = stage.holders(KEY)
    first, second = _ballot(stage, 1), _ballot(stage, 2)
    for host in (one, three):
        _prepare(stage, host, first)
    for host in (one, two):
        _prepare(stage, host, second)
    stage.part([two], [one, three])
    _accept(stage, three, first, b"first")
    _accept(stage, two, second, b"second")
    _repair(three, one)
    _repair(one, three)
    shown = _get_for_update(stage, one)
    stage.part([one], [three])
    stage.unite([two], [three])
    stage.expect(_get(stage, three) == shown == b"first", "the other two show what was read")


def read_for_update_after_a_prepare(stage: Stage) -> None:
    """The responses to a PREPARE are delayed, and a change ends meanwhile. They do not do for a read that follows."""
    one, two, three = stage.holders(KEY)
    stage.part([one], [two, three], one_way=True)
    stage.send(one, Op.GET_FOR_UPDATE, NAME, {})
    stage.wait(0.02)
    _add(stage, two, 1, {})
    shown = stage.send(one, Op.GET_FOR_UPDATE, NAME, {})
    stage.wait(0.02)
    stage.unite()
    stage.until(lambda: shown, "the read gets a response")
    stage.expect(shown[0][0] == Op.OK and shown[0][2][0] == b"1", f"the read shows the change: {shown[0]}")


def read_for_update_beside_an_earlier_release(stage: Stage) -> None:
    """A replica does not list GET_FOR_UPDATE in its HELLO. A node relays a plain read to it, which stores nothing."""
    earlier, relay = stage.holders(KEY)[0], stage.others(KEY)[0]
    relay.node.cluster.peer_ops[earlier.id] -= {Op.GET_FOR_UPDATE}
    _get_for_update(stage, relay)
    stage.expect(earlier.node.cluster.replica.read(OBJECT_KEY) is None, "an earlier release is sent only what it knows")


def promise_without_a_change(stage: Stage) -> None:
    """No change follows a relayed read for update of an absent key. Its promise is collected."""
    _get_for_update(stage, stage.others(KEY)[0])
    stage.expect(stage.holders(KEY)[0].node.cluster.replica.read(OBJECT_KEY) is not None, "the promise is stored")
    _expect_empty_disks(stage)


def one_key_from_three_regions(stage: Stage) -> None:
    """Each replica of a counter is in another region, and gets change after change. The farthest one is served too."""
    stage.sim.network.spread(50, [host.name for host in stage.holders(KEY)])
    _count_at_all_replicas(stage, seconds=5)


def one_key_through_three_nodes(stage: Stage) -> None:
    """Each replica of a counter gets change after change, on a fast network. No outcome stays unknown."""
    for _ in range(8):  # leaders duel only until the first replica has taken over
        _count_at_all_replicas(stage, seconds=0.2)
        stage.change(stage.hosts[0], NAME, "delete")
        stage.wait(5)


def one_client_goes_from_node_to_node(stage: Stage) -> None:
    """The replicas of a counter lead in turn. That is no contention, so they do not depend on the first one."""
    first, *others = stage.holders(KEY)
    outcomes: list[str] = []

    def add(host: Host, *following: Host) -> None:
        def done(answer: list[Any] | None) -> None:
            outcomes.append(told(answer))
            if following:
                add(*following)

        OperatorRequest(stage.sim, host, Op.CHANGE, [NAME, "add", 1, b"%16d" % len(outcomes), {}], done)

    add(*[first, *others] * 3)
    stage.wait(0.1)
    stage.part([first], others)
    add(*others)
    stage.wait(0.1)
    stage.expect(outcomes == ["ok"] * 11, f"no change waits for the first replica: {outcomes}")


def proposal_that_never_left(stage: Stage) -> None:
    """A former leader proposes under its old promise, and its own node refuses. So it knows that nothing was done."""
    one, two, _ = stage.holders(KEY)
    outcome, value = _add_while_cut_off(stage, one, leaders=[one, two])
    stage.expect(not may_be_done(outcome) and value == b"2", f"nothing was done: {outcome}, {value!r}")


def proposal_that_one_node_has_stored(stage: Stage) -> None:
    """A leader stores its proposal, and reaches nobody. It must not deny the change, which takes effect later."""
    one, two, _ = stage.holders(KEY)
    outcome, value = _add_while_cut_off(stage, one, leaders=[two, one])
    stage.expect(may_be_done(outcome) and value == b"3", f"the outcome is unknown: {outcome}, {value!r}")


@shaped(nodes=4, latency_us=50_000)
def voter_stops_while_the_leader_pauses(stage: Stage) -> None:
    """A leader pauses for a rival, and one replica is down. The other stops, and its error must not count as a vote."""
    leader, stopping, down = stage.holders(KEY)
    stage.expect(_count(stage, leader, NAME) == 1, "the counter is 1")
    _prepare(stage, leader, _ballot(stage, 2))
    down.kill()
    responses = stage.send(leader, Op.CHANGE, NAME, "add", 1, b"the paused add..", {})
    stage.wait(0.175)  # the change has arrived after one and a half round trips, and pauses for two
    stopping.node.dismiss()
    stopping.running.pump()
    stage.as_soon_as(lambda: responses, "the change gets a response")
    stage.expect(not may_be_done(told(responses[0])), f"nothing was done: {responses}")
    stage.restart(stopping, down)
    stage.expect(_get(stage, leader) == b"1", "the counter is still 1")


def _add_while_cut_off(stage: Stage, host: Host, *, leaders: list[Host]) -> tuple[str, object]:
    """Add 1 at each of *leaders*, and then at *host* while it is cut off. Return that outcome and the final value."""
    for leader in leaders:
        _count(stage, leader, NAME)
        stage.wait(0.1)
    stage.part([host], stage.besides(host))
    outcome = told(stage.change(host, NAME, "add", 1))
    stage.heal()
    stage.rest()
    return outcome, _get(stage, host)


def _count_at_all_replicas(stage: Stage, *, seconds: float) -> None:
    """Let three clients at each replica add to one counter. Each change must succeed within a second."""
    holders = stage.holders(KEY)
    ids, until = count(stage.world.now), stage.world.now + seconds * SECOND
    served: list[Host] = []

    def add(host: Host) -> None:
        began = stage.world.now

        def done(answer: list[Any] | None) -> None:
            stage.expect(told(answer) == "ok" and stage.world.now < began + SECOND, f"{host.name} is served: {answer}")
            served.append(host)
            if stage.world.now < until:
                add(host)

        OperatorRequest(stage.sim, host, Op.CHANGE, [NAME, "add", 1, next(ids).to_bytes(16, "big"), {}], done)

    for host in holders * 3:
        add(host)
    stage.wait(seconds + 2)
    stage.expect(_get(stage, holders[0]) == b"%d" % len(served), "the counter has every change once")


def _ballot(stage: Stage, number: int) -> int:
    """Return a ballot some milliseconds from now."""
    return from_ms(EPOCH_MS + stage.world.now // MS + number * 1000)


def _send(stage: Stage, host: Host, op: Op, *fields: Any) -> str:
    """Send a request of a coordinator to *host*. Return its error code, or ANSWERED, or SILENT."""
    sender = stage.others(KEY)[0].node
    answers: list[str] = []

    def done(_result: object, error: Exception | None) -> None:
        # The code "refused" only says that this is no response to a task.
        answers.append(error.code if isinstance(error, RequestError) and error.code != "refused" else ANSWERED)

    sender.coordinator.call(sender.cluster.peers[host.id], op, list(fields), timeout_ms=60_000, done=done)
    until = stage.world.now + SECOND
    while not answers and stage.world.now < until:
        stage.wait(0.01)
    return answers[0] if answers else SILENT


def _prepare(stage: Stage, host: Host, ballot: int, *, number: int | None = None) -> str:
    return _send(stage, host, Op.PREPARE, KEY, host.node.cluster.replica.round if number is None else number, ballot)


def _accept(stage: Stage, host: Host, ballot: int, value: bytes) -> str:
    record = accepted_record(Register(value, version=ballot), ballot + 1)
    return _send(stage, host, Op.ACCEPT, KEY, host.node.cluster.replica.round, loads(record.encode()))


def _repair(source: Host, host: Host) -> None:
    record = source.node.cluster.replica.read(OBJECT_KEY)
    assert record is not None
    host.node.cluster.replica.merge(OBJECT_KEY, record)


def _add(stage: Stage, host: Host, number: int, options: Mapping[str, object]) -> list[Any]:
    """Add 1 to the key, with the write id *number*."""
    return stage.ask(host, Op.CHANGE, NAME, "add", 1, number.to_bytes(16, "big"), dict(options))


@shaped(nodes=1)
def single_voter_loses_power(stage: Stage) -> None:
    """A cluster of one node loses power after each change. No acknowledged change is lost."""
    host = stage.hosts[0]
    for number in range(1, 4):
        stage.expect(_count(stage, host, b"counter") == number, f"the counter reaches {number}")
        host.lose_power()
        stage.restart(host)


@shaped(nodes=1)
def single_voter_awaits_its_sync(stage: Stage) -> None:
    """A cluster of one node has written a change and not synced it. No read may show it: a power cut would undo it."""
    host = stage.hosts[0]
    stage.expect(_count(stage, host, b"counter") == 1 and _read(stage, host, b"counter") == b"1", "the counter is 1")
    host.slow = SLOW
    stage.expect(_count(stage, host, b"counter") is None, "the change waits for the disk")
    stage.expect(_read(stage, host, b"counter") != b"2", "the read waits for the disk")


@shaped(nodes=1)
def single_voter_with_a_full_disk(stage: Stage) -> None:
    """A cluster of one node cannot write a change. It says that nothing was done, and keeps the state before."""
    host = stage.hosts[0]
    stage.expect(_count(stage, host, b"counter") == 1, "the counter is 1")
    host.disk.full = True
    outcome = told(stage.change(host, b"counter", "add", 1))
    stage.expect(not may_be_done(outcome), f"the change is refused: {outcome}")
    host.disk.full = False
    stage.expect(_count(stage, host, b"counter") == 2, "the refused change has left no trace")


@shaped(nodes=1)
def workers_share_the_seats(stage: Stage) -> None:
    """A worker has one seat, and believes that its host has all three. It must not skip the first phase.

    While it is cut off, other hosts take the other seats and choose a value. A state that it accepted without their
    promises would have a higher ballot, and replace that value.
    """
    first, worker, second, third = stage.hosts[0], *(stage.sim.make_host() for _ in range(3))
    worker.label = first.label
    _join(stage, worker, first)
    seats = first.node.cluster.seats
    stage.as_soon_as(lambda: bool(worker.node.cluster.own_seats()), "the worker takes a seat")
    partition = worker.node.cluster.own_seats()[0].partition
    key = next(name for n in count() if stage.partition(ATOMIC_PREFIX + (name := b"key-%d" % n)) == partition)
    stage.as_soon_as(lambda: seats.serves(worker.id, partition), "the first node hears of that")
    stage.part([worker], [first, second, third])
    stage.expect(len(seats.seats_of(worker.id, partition)) == 1, "the worker has one seat")
    for host in (second, third):
        _join(stage, host, first)
    stage.until(lambda: len(seats.holders(partition)) == 3, "three nodes have the seats")
    stage.wait(15)
    stage.expect([_count(stage, first, key) for _ in range(2)] == [1, 2], "the other hosts are a majority")
    stage.expect(_count(stage, worker, key) is None, "the worker is no majority")
    stage.heal()
    stage.expect(_count(stage, worker, key) == 3, "the counter has all acknowledged changes, and no other")


@shaped(nodes=1)
def epoch_rises_at_one_of_two(stage: Stage) -> None:
    """Two nodes run both phases. The coordinator alone raises its GC epoch between them, and the change succeeds."""
    first = stage.hosts[0]
    _join(stage, stage.sim.make_host(), first)
    stage.rest()
    replica = first.node.cluster.replica
    for turn in range(40):
        stage.world.after(turn * MS // 10, lambda: replica.raise_round(replica.round + 1))
        stage.expect(_count(stage, first, b"new-%d" % turn) == 1, "the change is done")
        stage.wait(0.01)


def _join(stage: Stage, host: Host, seed: Host) -> None:
    codes: list[str | None] = []
    Joiner(host, [seed.address], codes.append)
    stage.as_soon_as(lambda: bool(codes), "the seed responds")
    stage.expect(codes == [None], f"{host.name} is admitted: {codes}")
    stage.sim.welcome(host)


def _count(stage: Stage, host: Host, key: bytes) -> object:
    """Add 1 to a counter and return the sum; None if that has failed."""
    answer = stage.change(host, key, "add", 1)
    return answer[2][0] if answer[0] == Op.OK else None


def _read(stage: Stage, host: Host, key: bytes) -> object:
    """Return the value of an atomic key; None if the read has failed."""
    answer = stage.change(host, key, "get", timeout=200)
    return answer[2][0] if answer[0] == Op.OK else None
