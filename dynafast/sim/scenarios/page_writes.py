"""Scenarios of APPLY_PAGE. The standby's scenarios use it too, so some of them are repeated here without it."""

from collections.abc import Callable
from functools import partial
from unittest.mock import patch

from dynafast._ext.data.atomic import Register, register_of
from dynafast._ext.data.record import Record
from dynafast.client.calls import Call
from dynafast.client.calls.apply import State
from dynafast.client.results import Version
from dynafast.core.copies.apply import Applier, _Request
from dynafast.core.health.monitor import RELAY_NS
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.checks.copies import state_of
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios import standby
from dynafast.sim.scenarios.cluster import KEY
from dynafast.sim.scenarios.standby import Pair, restoring, stalled
from dynafast.sim.workloads.programs import Begin, Program

LOCK = ATOMIC_PREFIX + KEY


def _fence(pair: Pair, key: bytes) -> int:
    return register_of(merged_record(pair.target, key) or Record()).fence


def _between_steps(pair: Pair, begin: Begin, meanwhile: Callable[[], object]) -> None:
    """Run a call at the target, and pause its request between the two steps."""
    program, paused, begin_step = Program(pair.target, "restore"), list[_Request](), _Request._begin

    def pause(request: _Request, step: str) -> None:
        if step == "read":
            begin_step(request, step)
        else:
            request._step = ""
            paused.append(request)

    with patch.object(_Request, "_begin", pause):
        task = program.spawn(program.calling(begin))
        pair.as_soon_as(lambda: paused, "the keys are read")
    meanwhile()
    if any(host.up and host.node.cluster is paused[0]._cluster for host in pair.target.hosts):
        begin_step(paused[0], "write")
    pair.as_soon_as(lambda: task.done, "the call ends")
    program.stop()


def page_meets_other_writes(pair: Pair) -> None:
    """Users write between the two steps of a page, also under an old promise. Their sibling and their fence stay."""
    pair.atomic(pair.target, b"first")

    def write() -> None:
        pair.call(pair.target, lambda call: call.put(KEY, b"sibling"))
        pair.expect(told(pair.atomic(pair.target, b"second", fence=9)) == "ok", "the change succeeds")

    pair.wait(0.1)
    _between_steps(pair, restoring(KEY, LOCK), write)
    pair.wait(0.5)  # a node reports a lowered rank at its next tick
    pair.has(pair.target, [b"restored", b"sibling"])
    pair.expect(_fence(pair, LOCK) == 9, "the fence stays")


def import_meets_earlier_writes(pair: Pair) -> None:
    """A delete, an overwrite and a put that were sent before an import arrive between its two steps. None is lost."""
    keys = [b"deleted", b"overwritten", b"put", b"atomic"]
    host = pair.at(pair.target).hosts[0]
    sent = host.node.coordinator.time

    def write() -> None:
        pair.put(host, keys[0], None, overwrite=True, time=sent)
        pair.put(host, keys[1], b"live", overwrite=True, time=sent)
        pair.put(host, keys[2], b"live", time=sent)
        pair.atomic(pair.target, b"live", keys[3])

    pair.wait(0.1)
    saved = [(key, [Version(0, 0, 0, b"", b"restored")]) for key in (*keys[:3], ATOMIC_PREFIX + keys[3])]
    _between_steps(pair, partial(Call.restore_many, items=saved, origin=None, replace=False), write)
    pair.wait(0.5)
    pair.has(pair.target, [], keys[0])
    pair.has(pair.target, [b"live"], keys[1])
    pair.expect((b"live", 0) in state_of(pair.target, keys[2], sent)[0], "the put stays as a sibling")
    pair.has(pair.target, [b"live"], ATOMIC_PREFIX + keys[3])


def page_meets_a_higher_promise(pair: Pair) -> None:
    """A leader with a fast clock has a promise, and its proposal is delayed. It does not replace an applied state."""
    ballot = (pair.at(pair.target).hosts[0].node.coordinator.time >> 8) + 2**20 << 8
    for host in pair.hosts:
        host.node.cluster.replica.merge(pair.stored(LOCK), Record([(1, ballot, ballot)]))
    pair.call(pair.target, restoring(LOCK))
    pair.propose(LOCK, Register(b"late"), ballot + 1)
    pair.wait(0.1)
    pair.expect(pair.atomic(pair.target, None)[2][0] == b"restored", "the applied state stays")


def power_cut_within_a_page(pair: Pair) -> None:
    """All nodes lose power as soon as they have promised the ballot of a page. A majority keeps the promise."""
    pair.at(pair.target).target.options.sync_us = 300_000

    def cut() -> None:
        with stalled(_Request, "begin"):  # a retry would make new promises
            pair.cut_power()
        pair.expect(sum(pair.stores(host, LOCK) for host in pair.hosts) >= 2, "the promises are durable")

    _between_steps(pair, restoring(LOCK), cut)


def page_at_a_replica_without_a_write(pair: Pair) -> None:
    """Each replica in turn has missed a write when a page arrives. The applied state replaces that write too."""
    # The client chooses its coordinator at random, and the replica that responds first must be the one that lags.
    for host in 8 * pair.at(pair.target).hosts:
        host.disk.full = True
        pair.write(pair.target, b"missed")
        host.disk.full = False
        pair.call(pair.target, restoring(KEY))
        pair.has(pair.target, [b"restored"])
        pair.wait(RELAY_NS / SECOND + 1)  # until the node coordinates writes again


def page_among_other_keys(pair: Pair) -> None:
    """A page has few of a partition's keys, so that one scan does not reach them all. They keep their fences."""
    names = [b"%d" % number for number in range(200) if pair.at(pair.target).partition(LOCK + b"%d" % number) == 0]
    for name in names:
        pair.atomic(pair.target, b"old", KEY + name, fence=9)
    pair.call(pair.target, restoring(*(LOCK + name for name in names[::4])))
    pair.expect({_fence(pair, LOCK + name) for name in names} == {9}, "the fences stay")


def _collect(pair: Pair, key: bytes) -> None:
    pair.call(pair.target, partial(Call.apply_states, states=[State(key, [])]))
    pair.until(lambda: merged_record(pair.target, key) is None, "the tombstone is collected", 50 * SECOND)


def page_arrives_after_gc(pair: Pair) -> None:
    """The second step of a page reaches the seats again after its key was deleted and collected. It stays deleted."""
    with patch.object(Applier, "ask", autospec=True, side_effect=Applier.ask) as ask:
        pair.call(pair.target, restoring(KEY))
    _collect(pair, KEY)
    for task, peer, fields, _ in (call.args for call in ask.call_args_list):
        task.ask(peer, fields, lambda *_: None)
    pair.wait(1)
    pair.has(pair.target, [])


def page_with_a_collected_version(pair: Pair) -> None:
    """A page has a version that its key had before it was deleted and collected. The key gets a new one."""
    version = pair.target.hosts[0].node.coordinator.time
    restore = partial(Call.apply_states, states=[State(LOCK, [Version(0, 0, 0, b"", b"restored")], version)])
    pair.call(pair.target, restore)
    _collect(pair, LOCK)
    pair.call(pair.target, restore)
    pair.expect(register_of(merged_record(pair.target, LOCK) or Record()).version > version, "the version is new")


def failback_without_pages(pair: Pair) -> None:
    """The scenario ``failback``, with states that go by APPLY."""
    standby.failback(pair.without_pages())


def request_arrives_again_without_pages(pair: Pair) -> None:
    """The scenario ``request-arrives-again``, with states that go by APPLY."""
    standby.request_arrives_again(pair.without_pages())


def restore_arrives_again_without_pages(pair: Pair) -> None:
    """The scenario ``restore-arrives-again``, with states that go by APPLY."""
    standby.restore_arrives_again(pair.without_pages())


def import_meets_earlier_writes_without_pages(pair: Pair) -> None:
    """The scenario ``import-meets-earlier-writes``, with states that go by APPLY."""
    import_meets_earlier_writes(pair.without_pages())
