"""Scenarios in which nodes do something rare that the guarantees allow. The simulator's checks must accept it."""

from typing import Any

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader, frame
from dynafast._ext.data.record import REPLACED_MAX_COUNT
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.checks import judge
from dynafast.sim.checks.availability import TIMEOUT_MS, AvailabilityWatch
from dynafast.sim.checks.history import NOTHING, Kind, Shown
from dynafast.sim.checks.writes import Write
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import Owner
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.scenarios.after_faults import put_with_late_receipt
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, expect_outcome, shaped


@shaped(nodes=3)
def stranded_retry_after_an_expiry(cluster: ScenarioCluster) -> None:
    """A stranded retry returns. The write that had replaced it expired, and was itself replaced without being shown."""
    host, first = _strand_a_retry(cluster)
    cluster.put(host, KEY, b"brief", first, ttl=500)
    cluster.wait(1)
    _update_often(cluster, host)
    expect_outcome(cluster, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_after_deletes(cluster: ScenarioCluster) -> None:
    """A stranded retry returns, because deletes that no get has shown count among the writes that a key remembers."""
    host, _ = _strand_a_retry(cluster)
    for value in (b"second", None, b"third", None, b"last"):
        cluster.update(host, value, KEY)
    expect_outcome(cluster, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_after_lost_responses(cluster: ScenarioCluster) -> None:
    """A stranded retry returns, because writes that were never acknowledged have made the key forget it."""
    host, first = _strand_a_retry(cluster)
    cluster.put(host, KEY, b"second", first)
    for _ in range(REPLACED_MAX_COUNT):
        seen = cluster.get(host, KEY)
        write = _begin(cluster, b"last", seen)
        cluster.ask(host, Op.PUT, KEY, write.value, seen.context, write.id, None)
        cluster.history(KEY).end_write(write, "timeout", unsure=True)
    expect_outcome(cluster, b"first", b"last")


@shaped(nodes=3)
def stranded_retry_in_a_slow_get(cluster: ScenarioCluster) -> None:
    """A get shows a stranded retry. Before its response arrives, another client replaces that retry again."""
    host, first = _strand_a_retry(cluster)
    cluster.put(host, KEY, b"second", first)
    _update_often(cluster, host)
    expect_outcome(cluster, b"first", b"last")
    reading = cluster.history(KEY).begin_read()
    _, _, versions, context, *_ = cluster.ask(host, Op.GET, KEY, None)
    cluster.put(host, KEY, b"again", first)
    judge.check_read(cluster.history(KEY), reading, versions, context, strict=True, client="story")


def _strand_a_retry(cluster: ScenarioCluster) -> tuple[Host, Shown]:
    """Cut a replica off that alone has the retry of a put. Return one with the original, and what a get shows there."""
    host, other, stranded = cluster.holders(KEY)
    cluster.fill_disks(host, other)  # they answer the inquiry of the retry, but miss its write
    cluster.put(stranded, KEY, b"first", w=1, repeat=True, time=cluster.sim.time)
    cluster.wait(0.01)
    cluster.fill_disks()
    cluster.part([stranded])
    cluster.expect(cluster.retry(host, KEY, w=2, repeat=False) == "ok", "the original is executed")
    cluster.wait(NOTICED_S)
    return host, cluster.get(host, KEY)


def _update_often(cluster: ScenarioCluster, host: Host) -> None:
    """Replace the key's value so often that the key forgets what that value had replaced."""
    for _ in range(REPLACED_MAX_COUNT):
        cluster.update(host, b"last", KEY)


@shaped(nodes=3)
def overwrite_that_is_overtaken(cluster: ScenarioCluster) -> None:
    """A healthy node refuses a slow overwrite as late, since a later one has arrived first. Its client resends it."""
    host, slow = cluster.holders(KEY)[0], _begin(cluster, b"slow", overwrite=True)
    cluster.wait(0.5)
    cluster.put(host, KEY, b"quick", overwrite=True)
    refusal = cluster.ask(host, Op.PUT, *_fields(slow))
    cluster.expect(told(refusal) == "late", "the slow overwrite is refused")
    slow.sent, slow.sent_to = refusal[4]["time"], [host.address, host.address]
    _acknowledge(cluster, slow, cluster.ask(host, Op.PUT, *_fields(slow)))
    cluster.sim.check_no_errors()
    expect_outcome(cluster, b"slow")


@shaped(nodes=3)
def retried_overwrite_with_an_earlier_stamp(cluster: ScenarioCluster) -> None:
    """A retried overwrite keeps its timestamp, and so loses to an earlier write from a clock that is ahead."""
    host, now = cluster.holders(KEY)[0], cluster.sim.time
    cluster.history(KEY).kind = Kind.NEWEST
    cluster.sim.clocks.allow(20 * SECOND)
    cluster.put(host, KEY, b"ahead", overwrite=True, time=now + from_ms(20_000))
    cluster.wait(0.01)
    retry = _begin(cluster, b"retried", overwrite=True)
    retry.sent, retry.resent = now, True
    _acknowledge(cluster, retry, cluster.ask(host, Op.PUT, *_fields(retry)))
    expect_outcome(cluster, b"ahead")


@shaped(nodes=3)
def delete_replaced_within_its_commit(cluster: ScenarioCluster) -> None:
    """A delete, a put and an overwrite share a group commit. No disk shows the delete, but the put's context does."""
    host = cluster.holders(KEY)[0]
    seen = cluster.put(host, KEY, b"deleted", overwrite=True, w=3)
    cluster.wait(0.1)
    delete, put, last = _begin(cluster, None, seen), _begin(cluster, b"put"), _begin(cluster, b"last", overwrite=True)
    last.sent += from_ms(50)
    responses = _Pipeline(cluster, host, [_fields(delete, seen), _fields(put), _fields(last)]).responses
    cluster.as_soon_as(lambda: {1, 2, 3} <= responses.keys(), "all writes get a response")
    cluster.expect(not delete.stored_ns, "no disk has had the delete")
    _acknowledge(cluster, put, responses[2])  # its client is the first to read its response
    judge.check_context(cluster.history(KEY), [(put.dots[0], put)], responses[2][4])
    _acknowledge(cluster, delete, responses[1])
    _acknowledge(cluster, last, responses[3])
    expect_outcome(cluster, b"last")


def _begin(cluster: ScenarioCluster, value: bytes | None, basis: Shown = NOTHING, *, overwrite: bool = False) -> Write:
    """Tell the history of a write that the scenario sends by itself."""
    history = cluster.history(KEY)
    write = history.begin_write(b"%16d" % len(history.writes), value, basis, overwrite=overwrite, client="story")
    write.sent = write.first_stamp = cluster.sim.time
    return write


def _fields(write: Write, basis: Shown = NOTHING) -> list[Any]:
    options = {"overwrite": write.overwrite, "time": write.sent, "repeat": write.resent}
    return [KEY, write.value, basis.context, write.id, options]


def _acknowledge(cluster: ScenarioCluster, write: Write, response: list[Any]) -> None:
    cluster.expect(told(response) == "ok", f"the write succeeds: {response}")
    actor, counter, time = response[2]
    judge.acknowledge(cluster.history(KEY), write, (actor, counter), time, strict=True)


@shaped(nodes=3, partitions=32, replicas=1, r=1, w=1)
def relayed_probe_at_a_slow_disk(cluster: ScenarioCluster) -> None:
    """A put is relayed to a replica whose fsync outlasts the timeout. Its outcome is then unknown.

    A tick of the relay comes late, so that it hears of the replica's timeout before it notices its own.
    """
    relay, slow, down = cluster.hosts
    cluster.take_down(down)
    cluster.wait(1)  # nodes are probed only if they have the same entries
    slow.slow = 5000  # even its quickest sync outlasts the timeout
    cluster.world.after((TIMEOUT_MS - 150) * MS, relay.running._tick_after, 200 * MS)
    AvailabilityWatch(cluster.sim).probe()
    cluster.wait(0.2)


@shaped(nodes=3, w=3)
def late_receipt_beside_a_corrupt_file(cluster: ScenarioCluster) -> None:
    """A receipt arrives after a replica that it counts has given up the key's partition because of a corrupt file."""
    host, corrupt, _ = cluster.holders(KEY)
    check = put_with_late_receipt(cluster, host)
    corrupt.disk.corrupt_file({})
    cluster.as_soon_as(lambda: not corrupt.disk.copies(cluster.stored(KEY)), "the partition is given up")
    check()


class _Pipeline(Owner):
    """Sends the fields of several PUTs in one packet, with ids from 1, and keeps the `responses` by id."""

    def __init__(self, cluster: ScenarioCluster, host: Host, puts: list[list[Any]]) -> None:
        self.place = "clients"
        self.responses: dict[int, list[Any]] = {}
        self._network, self._reader = cluster.sim.network, FrameReader()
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
