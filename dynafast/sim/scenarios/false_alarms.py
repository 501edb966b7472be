"""Scenarios in which nodes do something rare that the guarantees allow. The simulator's checks must accept it."""

from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader, frame
from dynafast._ext.data.record import REPLACED_MAX_COUNT
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.checks import judge
from dynafast.sim.checks.availability import AvailabilityWatch
from dynafast.sim.checks.history import NOTHING, Kind, Shown
from dynafast.sim.checks.writes import Write
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.after_faults import put_with_late_receipt
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, Stage, expect_outcome, shaped


@shaped(nodes=3)
def stranded_retry_after_an_expiry(stage: Stage) -> None:
    """A stranded retry returns. The write that had replaced it expired, and was itself replaced without being shown."""
    host, first = _strand_a_retry(stage)
    stage.put(host, KEY, b"brief", first, ttl=500)
    stage.wait(1)
    _update_often(stage, host)
    expect_outcome(stage, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_after_deletes(stage: Stage) -> None:
    """A stranded retry returns, because deletes that no get has shown count among the writes that a key remembers."""
    host, _ = _strand_a_retry(stage)
    for value in (b"second", None, b"third", None, b"last"):
        stage.update(host, value, KEY)
    expect_outcome(stage, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_after_lost_responses(stage: Stage) -> None:
    """A stranded retry returns, because writes that were never acknowledged have made the key forget it."""
    host, first = _strand_a_retry(stage)
    stage.put(host, KEY, b"second", first)
    for _ in range(REPLACED_MAX_COUNT):
        seen = stage.get(host, KEY)
        write = _begin(stage, b"last", seen)
        stage.ask(host, Op.PUT, KEY, write.value, seen.context, write.id, None)
        stage.history(KEY).end_write(write, "timeout", unsure=True)
    expect_outcome(stage, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_in_a_slow_get(stage: Stage) -> None:
    """A get shows a stranded retry. Before its response arrives, another client replaces that retry again."""
    host, first = _strand_a_retry(stage)
    stage.put(host, KEY, b"second", first)
    _update_often(stage, host)
    expect_outcome(stage, b"first", b"last")
    reading = stage.history(KEY).begin_read()
    _, _, versions, context, *_ = stage.ask(host, Op.GET, KEY, None)
    stage.put(host, KEY, b"again", first)
    judge.check_read(stage.history(KEY), reading, versions, context, strict=True, client="story")


def _strand_a_retry(stage: Stage) -> tuple[Host, Shown]:
    """Cut a replica off that alone has the retry of a put. Return one with the original, and what a get shows there."""
    host, other, stranded = stage.holders(KEY)
    stage.fill_disks(host, other)  # they answer the inquiry of the retry, but miss its write
    stage.put(stranded, KEY, b"first", w=1, repeat=True, time=stage.sim.time)
    stage.wait(0.01)
    stage.fill_disks()
    stage.part([stranded])
    stage.expect(stage.retry(host, KEY, w=2, repeat=False) == "ok", "the original is executed")
    stage.wait(NOTICED_S)
    return host, stage.get(host, KEY)


def _update_often(stage: Stage, host: Host) -> None:
    """Replace the key's value so often that the key forgets what that value had replaced."""
    for _ in range(REPLACED_MAX_COUNT):
        stage.update(host, b"last", KEY)


@shaped(nodes=3)
def expired_value_outlasts_its_replacement(stage: Stage) -> None:
    """A replica misses a write that then expires. A sibling keeps the older value stored, though that expired too."""
    one, two, away = stage.holders(KEY)
    seen = stage.put(one, KEY, b"old", ttl=(NOTICED_S + 1) * 1000, w=3)
    stage.cut_off([away])
    stage.put(away, KEY, b"sibling", w=1)
    stage.put(one, KEY, b"new", seen, ttl=1000)
    stage.until(lambda: not (stage.stores(one, KEY) or stage.stores(two, KEY)), "the replacement is swept")
    expect_outcome(stage, b"sibling")


@shaped(nodes=3)
def overwrite_that_is_overtaken(stage: Stage) -> None:
    """A healthy node refuses a slow overwrite as late, since a later one has arrived first. Its client resends it."""
    host, slow = stage.holders(KEY)[0], _begin(stage, b"slow", overwrite=True)
    stage.wait(0.5)
    stage.put(host, KEY, b"quick", overwrite=True)
    refusal = stage.ask(host, Op.PUT, *_fields(slow))
    stage.expect(told(refusal) == "late", "the slow overwrite is refused")
    slow.sent, slow.sent_to = refusal[4]["time"], [host.address, host.address]
    _acknowledge(stage, slow, stage.ask(host, Op.PUT, *_fields(slow)))
    stage.sim.check_no_errors()
    expect_outcome(stage, b"slow")


@shaped(nodes=3)
def retried_overwrite_with_an_earlier_stamp(stage: Stage) -> None:
    """A retried overwrite keeps its timestamp, and so loses to an earlier write from a clock that is ahead."""
    host, now = stage.holders(KEY)[0], stage.sim.time
    stage.history(KEY).kind = Kind.NEWEST
    stage.sim.clocks.allow(20 * SECOND)
    stage.put(host, KEY, b"ahead", overwrite=True, time=now + from_ms(20_000))
    stage.wait(0.01)
    retry = _begin(stage, b"retried", overwrite=True)
    retry.sent, retry.resent = now, True
    _acknowledge(stage, retry, stage.ask(host, Op.PUT, *_fields(retry)))
    expect_outcome(stage, b"ahead")


@shaped(nodes=3)
def delete_replaced_within_its_commit(stage: Stage) -> None:
    """A delete, a put and an overwrite share a group commit. No disk shows the delete, but the put's context does."""
    host = stage.holders(KEY)[0]
    seen = stage.put(host, KEY, b"deleted", overwrite=True, w=3)
    stage.wait(0.1)
    delete, put, last = _begin(stage, None, seen), _begin(stage, b"put"), _begin(stage, b"last", overwrite=True)
    last.sent += from_ms(50)
    responses = _Pipeline(stage, host, [_fields(delete, seen), _fields(put), _fields(last)]).responses
    stage.as_soon_as(lambda: {1, 2, 3} <= responses.keys(), "all writes get a response")
    stage.expect(not delete.stored_ns, "no disk has had the delete")
    _acknowledge(stage, put, responses[2])  # its client is the first to read its response
    judge.check_context(stage.history(KEY), [(put.dots[0], put)], responses[2][4])
    _acknowledge(stage, delete, responses[1])
    _acknowledge(stage, last, responses[3])
    expect_outcome(stage, b"last")


def _begin(stage: Stage, value: bytes | None, basis: Shown = NOTHING, *, overwrite: bool = False) -> Write:
    """Tell the history of a write that the scenario sends by itself."""
    history = stage.history(KEY)
    write = history.begin_write(b"%16d" % len(history.writes), value, basis, overwrite=overwrite, client="story")
    write.sent = write.first_stamp = stage.sim.time
    return write


def _fields(write: Write, basis: Shown = NOTHING) -> list[Any]:
    options = {"overwrite": write.overwrite, "time": write.sent, "repeat": write.resent}
    return [KEY, write.value, basis.context, write.id, options]


def _acknowledge(stage: Stage, write: Write, response: list[Any]) -> None:
    stage.expect(told(response) == "ok", f"the write succeeds: {response}")
    actor, counter, time = response[2]
    judge.acknowledge(stage.history(KEY), write, (actor, counter), time, strict=True)


@shaped(nodes=3, partitions=32, replicas=1, r=1, w=1)
def relayed_probe_at_a_slow_disk(stage: Stage) -> None:
    """A put is relayed to a replica whose fsync outlasts the timeout. Its outcome is then unknown."""
    _, slow, down = stage.hosts
    stage.take_down(down)
    slow.slow = 3000
    AvailabilityWatch(stage.sim).probe()


@shaped(nodes=3, w=3)
def late_receipt_beside_a_corrupt_file(stage: Stage) -> None:
    """A receipt arrives after a replica that it counts has given up the key's partition because of a corrupt file."""
    host, corrupt, _ = stage.holders(KEY)
    check = put_with_late_receipt(stage, host)
    corrupt.disk.corrupt_file({})
    stage.as_soon_as(lambda: not corrupt.disk.copies(stage.stored(KEY)), "the partition is given up")
    check()


class _Pipeline(Owner):
    """Sends the fields of several PUTs in one packet, with ids from 1, and keeps the `responses` by id."""

    def __init__(self, stage: Stage, host: Host, puts: list[list[Any]]) -> None:
        self.place = "clients"
        self.responses: dict[int, list[Any]] = {}
        self._network, self._reader = stage.sim.network, FrameReader()
        self._packet = frame([int(Op.HELLO), 0, {"version": 1, "role": "client"}])
        for id, fields in enumerate(puts, 1):
            self._packet += frame([int(Op.PUT), id, *fields])
        self._network.connect(self, host.name, host.listening, self._connected)

    def _connected(self, end: End | None) -> None:
        if end is not None:
            self._network.send(end, self._packet)

    def received(self, end: End, data: bytes) -> None:  # noqa: ARG002 - the protocol has it
        """See `Owner`."""
        for message in self._reader.feed(data):
            self.responses[message[1]] = message

    def ended(self, end: End) -> None:
        """See `Owner`."""
