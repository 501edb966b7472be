"""Scenarios of standbys and of APPLY, one for each safeguard."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record
from dynafast._ext.states import StatePage
from dynafast.client.calls import Call
from dynafast.client.calls.apply import State
from dynafast.client.results import Version
from dynafast.core.copies import apply
from dynafast.core.copies.apply import Applier
from dynafast.core.copies.standby import Standby
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.errors import DynafastError, IncompleteError
from dynafast.protocol import Op, cursor_parts
from dynafast.protocol.standby import ClusterRole
from dynafast.sim.checks import invariants
from dynafast.sim.checks.copies import state_of
from dynafast.sim.draw import AMPLE
from dynafast.sim.faults.operators import ask, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND, US
from dynafast.sim.run import Simulation
from dynafast.sim.scenarios.cluster import KEY, shaped
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.workloads.programs import Begin, Program
from dynafast.sim.workloads.standby import (
    MirrorProcess,
    check_equal,
    demoting_for,
    mirror_once,
    promote,
    second_cluster,
)


class Pair(FeedCluster):
    """Two clusters of three nodes. The steps of a `FeedCluster` concern the one that `at` has chosen."""

    workload = "standby"

    def begin(self) -> None:
        """See `ScenarioCluster`."""
        super().begin()
        self.source = self.sim
        self.target = second_cluster(self.sim, "standby", partitions=4, replicas=3, r=2, w=2, feed=AMPLE)

    def finish(self) -> None:
        """Check nothing more: the scenarios compare the clusters themselves."""

    def at(self, site: Simulation) -> Pair:
        """Choose a cluster."""
        self.sim = site
        return self

    def call(self, site: Simulation, begin: Begin) -> Any:
        """Run one call of a new client."""
        caller = Program(site, f"caller.{self.world.events}")
        try:
            return caller.call(begin)
        finally:
            caller.stop()

    def fails(self, site: Simulation, begin: Begin, what: str) -> None:
        """Expect a call to fail."""
        try:
            self.call(site, begin)
        except DynafastError:
            return
        self.expect(False, f"{what} fails")

    def write(self, site: Simulation, value: bytes, key: bytes = KEY, **options: Any) -> None:
        """Overwrite an ordinary key."""
        self.call(site, lambda call: call.put(key, value, overwrite=True, **options))

    def atomic(self, site: Simulation, value: bytes | None, key: bytes = KEY, **options: int) -> list[Any]:
        """Set an atomic key, or read it if *value* is None. Return the response."""
        id = None if value is None else self.world.events.to_bytes(16, "big")
        return ask(site, site.hosts[0], Op.CHANGE, key, "set" if id else "get", value, id, options) or []

    def has(self, site: Simulation, values: list[bytes], key: bytes = KEY) -> None:
        """Expect exactly these values under an ordinary key, on all replicas together."""
        found = [value for value, _ in state_of(site, key, site.hosts[0].node.coordinator.time)[0]]
        self.expect(found == values, f"{key!r} has {values}, not {found}")

    def mirror(self) -> MirrorProcess:
        """Let a mirror catch up, and compare the clusters."""
        process = mirror_once(self.source, self.target)
        self.expect(process.error is None, f"the mirror succeeds: {process.error}")
        self.compare()
        return process

    def compare(self) -> None:
        """Check that the standby equals the source."""
        check_equal(self.source, self.target, self.source.time)

    def promote(self) -> None:
        """Promote the standby."""
        promote(self.target)

    def plant(self, host: Host, key: bytes, time: int = 1) -> None:
        """Give one replica a write that no other has."""
        host.node.cluster.replica.merge(self.stored(key), Record([(7, 2, time)], [(7, 2, time, bytes(16), b"stray")]))

    def without_pages(self) -> Pair:
        """Let the nodes of the target leave the states of each page to APPLY."""
        for host in self.target.hosts:
            host.leave_pages()
        return self

    def write_beside_a_stale_replica(self) -> None:
        """Set an atomic key at two of the source's three nodes, which from then on respond late to polls."""
        *others, stale = self.source.hosts
        stale.disk.full = True
        self.expect(told(self.atomic(self.source, b"paid")) == "ok", "a majority acknowledges the write")
        for host in others:
            answers = host.node.runner._handlers
            answers[Op.FEED] = partial(self.world.after, 4 * SECOND, answers[Op.FEED])

    def open_gap(self) -> None:
        """Trim all logs of the source."""
        self.trim(*self.source.hosts)

    def send_again(self, requests: list[Any]) -> None:
        """Let the standby receive the requests that `recorded` has seen once more, as if copies had been delayed."""
        self.expect(requests, "the mirror has sent a request")
        for (_, writer, states, _), _ in requests:
            is_page = isinstance(states, StatePage)
            fields = (Op.APPLY_PAGE, states.data) if is_page else (Op.APPLY, [list(row) for row in states])
            ask(self.target, self.target.hosts[0], fields[0], list(writer), fields[1])
        self.wait(1)


@contextmanager
def recorded() -> Iterator[list[Any]]:
    """Record the call for every APPLY that a node begins."""
    with patch.object(apply, "_Request", wraps=apply._Request) as request:
        yield request.call_args_list


@contextmanager
def stalled(owner: object, name: str) -> Iterator[list[partial[object]]]:
    """Put off every call of a method, as a pause of its node would. Yield the calls, to be made later."""
    calls: list[partial[object]] = []
    method = getattr(owner, name)
    with patch.object(owner, name, lambda *given: calls.append(partial(method, *given))):
        yield calls


def _kill_at_its_request(pair: Pair) -> None:
    """Start a mirror, and kill it when its first request has arrived. That request is never executed."""
    with stalled(apply._Request, "begin") as calls:
        process = MirrorProcess(pair.source, pair.target)
        pair.until(lambda: calls, "the request arrives")
        process.kill()


def restoring(*keys: bytes, **options: Any) -> Begin:
    """Return a call that gives each key the value ``restored``."""
    states = [State(key, [Version(0, 0, 0, b"", b"restored")]) for key in keys]
    return partial(Call.apply_states, states=states, **options)


def failback(pair: Pair) -> None:
    """A former primary has values that were never copied, some at one replica only. None of them remains."""
    keys = [b"key-%d" % number for number in range(12)]
    for key in keys:
        pair.write(pair.source, b"new", key)
        pair.write(pair.target, b"old", key)
    pair.write(pair.target, b"old", b"lost")
    pair.expect(mirror_once(pair.source, pair.target).error, "a cluster with data is refused")
    pair.call(pair.target, demoting_for(pair.source))
    for key, host in zip(keys, pair.target.hosts * 4, strict=True):
        pair.plant(host, key, host.node.coordinator.time)
    pair.mirror()


def state_has_expired(pair: Pair) -> None:
    """A value is replaced by one that expires before the mirror reads it. The old value goes."""
    pair.write(pair.source, b"lasting")
    pair.mirror()
    pair.write(pair.source, b"brief", ttl=0.1)
    pair.wait(0.5)
    pair.mirror()


def _follow(pair: Pair, write: Callable[[], object]) -> list[Any]:
    """Write at the source while a mirror runs. Return the mirror's requests."""
    with recorded() as requests:
        write()
        pair.wait(0.5)
    return requests


def request_arrives_again(pair: Pair) -> None:
    """Copies of a running mirror's requests arrive after later ones. They change nothing."""

    def write(value: bytes) -> None:
        pair.write(pair.source, value)
        pair.atomic(pair.source, value)

    MirrorProcess(pair.source, pair.target)
    requests = _follow(pair, partial(write, b"one"))
    _follow(pair, partial(write, b"two"))
    pair.send_again(requests)
    pair.compare()


def request_arrives_after_gc(pair: Pair) -> None:
    """A copy of a request arrives after its key was deleted and collected. The key stays deleted."""
    MirrorProcess(pair.source, pair.target)
    requests = _follow(pair, partial(pair.write, pair.source, b"value"))
    pair.call(pair.source, lambda call: call.delete_many([KEY], {}))
    pair.until(lambda: invariants.merged_record(pair.target, KEY) is None, "the tombstone is collected", 50 * SECOND)
    pair.send_again(requests)
    pair.compare()


def restore_arrives_again(pair: Pair) -> None:
    """A copy of a restore's request arrives after a user has written the key. Those writes stay."""
    with recorded() as requests:
        pair.call(pair.target, restoring(KEY, timeout=2))
    pair.write(pair.target, b"later")
    pair.call(pair.target, lambda call: call.put(KEY, b"sibling"))
    pair.send_again(requests)
    pair.has(pair.target, [b"later", b"sibling"])


def restore_without_majority(pair: Pair) -> None:
    """Two of three replicas are down. No state counts as applied."""
    pair.kill(*pair.target.hosts[1:])
    pair.fails(pair.target, restoring(KEY, timeout=2), "a restore to one replica")


def power_cut_after_a_restore(pair: Pair) -> None:
    """All nodes lose power as soon as a state is applied. It survives."""
    pair.target.options.sync_us = 300_000
    pair.call(pair.target, restoring(KEY, timeout=2))
    pair.at(pair.target).cut_power()
    pair.has(pair.target, [b"restored"])


def mirror_is_replaced(pair: Pair) -> None:
    """A second mirror starts, and the standby is promoted. A request of the first one deletes nothing after that."""
    first = MirrorProcess(pair.source, pair.target)
    with stalled(Applier, "_load"):
        requests = _follow(pair, partial(pair.write, pair.source, b"old"))
    second = MirrorProcess(pair.source, pair.target)
    second_requests = _follow(pair, lambda: None)
    pair.until(lambda: first.is_over, "the first mirror ends")
    second.kill()
    pair.promote()
    pair.write(pair.target, b"new", b"other")
    for (_, writer, _, _), _ in (*requests, *second_requests):
        pair.send_again([((None, writer, StatePage.of([State(b"other", [])]), None), {})])
    pair.has(pair.target, [b"new"], b"other")


def _span_promotion(pair: Pair, owner: object, name: str, write: Callable[[Simulation, bytes], object]) -> None:
    """Stall a step of a mirror's request until the standby has been promoted and written."""
    process = MirrorProcess(pair.source, pair.target)
    pair.wait(2)
    with stalled(owner, name) as calls:
        write(pair.source, b"old")
        pair.until(lambda: calls, "the request arrives")
        process.kill()
    pair.promote()
    write(pair.target, b"new")
    for call in calls:
        call()
    pair.wait(1)


def request_spans_promotion(pair: Pair) -> None:
    """A node has checked a killed mirror's request, and pauses. A write after the promotion stays."""
    _span_promotion(pair, apply._Request, "begin", pair.write)
    pair.has(pair.target, [b"new"])


def agreement_spans_promotion(pair: Pair) -> None:
    """A node pauses just before the agreement about a mirrored atomic key. A change after the promotion stays."""
    _span_promotion(pair.without_pages(), Applier, "_agree", pair.atomic)
    pair.expect(pair.atomic(pair.target, None)[2][0] == b"new", "the later change stays")


def read_spans_promotion(pair: Pair) -> None:
    """One node is read before the promotion. Another misses it, and is read after a later write. That stays."""
    process = MirrorProcess(pair.source, pair.without_pages().target)
    pair.wait(2)
    with stalled(Applier, "_load") as reads:
        pair.write(pair.source, b"old")
        pair.until(lambda: len(reads) > 1, "the reads arrive")
        process.kill()
    reads[0]()
    with patch.object(reads[1].args[0].runner.component(Standby), "_merge"):
        pair.promote()
        pair.write(pair.target, b"new", w=3)
        reads[1]()
        pair.wait(0.2)
    pair.has(pair.target, [b"new"])


@shaped(w=3)
def failover_beside_a_stale_replica(pair: Pair) -> None:
    """With W=3, a replica misses an atomic write, and is the first to respond to the last mirror. Nothing is lost."""
    pair.mirror()
    pair.write_beside_a_stale_replica()
    pair.mirror()


@shaped(nodes=5)
def failover_before_a_handoff(pair: Pair) -> None:
    """Only fallbacks have a write when the source is copied. A mirror with ``--once`` waits for the handoff."""
    holders, fallback = pair.holders(KEY), pair.others(KEY)[0]
    pair.take_down(*holders)
    pair.put(fallback, KEY, b"value")
    with ExitStack() as handoff:
        handoff.enter_context(stalled(HintedHandoff, "_continue"))
        pair.restart(*holders)
        pair.world.after(3 * SECOND, handoff.close)
        pair.mirror()


def standby_restarts_and_grows(pair: Pair) -> None:
    """A cluster loses power as soon as it is a standby, and then a node joins. No node takes a write."""
    pair.at(pair.target).target.options.sync_us = 300_000
    pair.call(pair.target, Call.demote)
    pair.cut_power()
    pair.wait(1)
    pair.join()
    pair.settle()
    for number, host in enumerate(pair.hosts * 4):
        answer = pair.ask(host, Op.PUT, b"key-%d" % number, b"value", None, number.to_bytes(16, "big"), None)
        pair.expect(told(answer) == "standby", f"{host.name} refuses a put: {answer}")
    pair.expect(told(pair.atomic(pair.target, b"value")) == "standby", "a change is refused")


def promotion_without_majority(pair: Pair) -> None:
    """One node of three is cut off. It cannot be promoted, since the mirror could go on writing to the others."""
    pair.mirror()
    one, *others = pair.at(pair.target).hosts
    pair.part([one], others)
    role = one.node.runner.component(Standby).role._replace(phase=2)
    pair.expect(told(pair.ask(one, Op.STANDBY, "majority", role._asdict())) != "ok", "a minority does not accept")


def promotion_in_steps(pair: Pair) -> None:
    """While tables are repaired, only the promotion writes. A mirror that has started meanwhile does not undo it."""
    pair.mirror()
    before: ClusterRole = pair.call(pair.target, Call.exchange_role)[0]
    admin = Program(pair.target, "promote")
    role, _ = admin.call(partial(Call.begin_promotion, accept_loss=False))
    pair.fails(pair.target, lambda call: call.put(KEY, b"janitor"), "a put during the promotion")
    admin.call(partial(Call.admit, role=role))
    admin.call(lambda call: call.put(KEY, b"repaired"))
    admin.call(partial(Call.end_promotion, role=role))
    restarted = before._replace(generation=before.generation + 5)
    pair.fails(pair.target, lambda call: call.exchange_role(restarted), "the start of a mirror")
    pair.write(pair.target, b"user")


def failover_from_a_fast_clock(pair: Pair) -> None:
    """The source's clocks step a day ahead, and the mirror dies. Versions and fencing tokens keep rising."""
    process = MirrorProcess(pair.source, pair.target)
    pair.wait(2)
    for host in pair.source.hosts:
        host.set_clock(86_400_000)
    pair.target.clocks.allow(86_401 * SECOND)
    pair.wait(5)
    process.mirror._saved_at += 60  # no periodic checkpoint happens to save the horizon
    pair.atomic(pair.source, b"guarded", fence=7)
    token = pair.atomic(pair.source, b"holder", b"lock")[2][1]
    while pair.atomic(pair.target, None, b"lock")[2][0] is None:
        pair.world.run(pair.world.now + 100 * US)
    process.kill()
    pair.promote()
    pair.expect(pair.atomic(pair.target, None, b"lock")[2][1] == token, "the version is the source's")
    pair.expect(told(pair.atomic(pair.target, b"stale", fence=6)) == "fenced", "an older token is refused")
    later = pair.atomic(pair.target, b"holder", b"other lock")[2][1]
    pair.expect(token < later < token + from_ms(60_000), f"a new token is just above {token}: {later}")


def mirror_dies_before_applying(pair: Pair) -> None:
    """A mirror is killed between reading a change and applying it. The next one applies it."""
    pair.mirror()
    pair.write(pair.source, b"value")
    _kill_at_its_request(pair)
    with stalled(apply._Request, "begin"):  # now the other logs too have been read
        process = MirrorProcess(pair.source, pair.target)
        pair.wait(1)
        process.kill()
    pair.mirror()


def mirror_dies_before_its_first_cursor(pair: Pair) -> None:
    """A mirror copies a key, and is killed before it has saved a cursor. The source deletes the key meanwhile."""
    pair.write(pair.source, b"value")
    process = MirrorProcess(pair.source, pair.target)
    while not any(pair.stores(host, KEY) for host in pair.target.hosts):
        pair.world.run(pair.world.now + 100 * US)
    process.kill()
    pair.expect(not pair.call(pair.target, Call.exchange_role)[0].cursor, "no cursor is saved")
    pair.call(pair.source, lambda call: call.delete_many([KEY], {}))
    pair.mirror()


def generations_tie(pair: Pair) -> None:
    """A killed mirror has left the present generation at one node, and another node dies. The mirror goes on."""
    pair.mirror()
    process = MirrorProcess(pair.source, pair.target)
    pair.wait(1)
    odd, lost, _ = pair.target.hosts
    standby = odd.node.runner.component(Standby)
    standby.role = standby.role._replace(nonce=b"other")
    lost.kill()
    pair.wait(3)
    pair.write(pair.source, b"value")
    pair.wait(3)
    pair.expect(not process.is_over, f"the mirror goes on: {process.said}")
    pair.has(pair.target, [b"value"])


def gap(pair: Pair) -> None:
    """Keys are deleted and changed within a gap. The mirror finds out, and until then the standby is not promoted."""
    keys = [b"key-%d" % number for number in range(300)]
    pair.call(pair.source, lambda call: call.put_many([(key, b"value") for key in keys], {}))
    pair.mirror()
    pair.call(pair.source, lambda call: call.delete_many(keys[20:], {}))
    pair.write(pair.source, b"changed", keys[0])
    pair.wait(1)
    pair.open_gap()
    _kill_at_its_request(pair)
    pair.fails(pair.target, partial(Call.begin_promotion, accept_loss=False), "the promotion of half a copy")
    pair.mirror()


def gap_while_a_replica_is_away(pair: Pair) -> None:
    """Only a replica that is down has a key that the source deletes in a gap. It goes when the replica is back."""
    pair.mirror()
    away = pair.at(pair.target).hosts[2]
    pair.plant(away, KEY)
    away.kill()
    pair.write(pair.source, b"value", b"other")
    pair.wait(1)
    pair.open_gap()
    process = mirror_once(pair.source, pair.target)
    pair.expect("gap" in " ".join(process.said), "the mirror meets a gap")
    pair.expect(isinstance(process.error, IncompleteError), "the mirror fails, since deleted keys may remain")
    away.start()
    pair.target.converge()
    pair.mirror()


def cycles(pair: Pair) -> None:
    """No cluster is mirrored into itself, or back into its source."""
    mirror_once(pair.source, pair.source)
    pair.expect(not pair.call(pair.source, Call.exchange_role)[0].term, "a mirror into its source changes nothing")
    pair.mirror()
    pair.call(pair.source, Call.demote)
    pair.expect(mirror_once(pair.target, pair.source).error, "a mirror in the opposite direction is refused")


def wrong_way(pair: Pair) -> None:
    """Source and target are swapped: at a move into an empty cluster, and at a failback. No data is replaced."""
    pair.write(pair.source, b"old")
    pair.call(pair.source, demoting_for(pair.target))
    pair.expect(mirror_once(pair.target, pair.source).error, "an empty source is refused")
    pair.mirror()
    pair.promote()
    pair.write(pair.target, b"new")
    pair.call(pair.target, demoting_for(pair.source))
    pair.expect(mirror_once(pair.source, pair.target).error, "a demoted source is refused")
    pair.promote()
    pair.expect(mirror_once(pair.target, pair.source).error is None, "the failback succeeds")
    pair.has(pair.source, [b"new"])


def forgotten_mirror(pair: Pair) -> None:
    """A promoted cluster is demoted. Its old mirror replaces nothing, until a demotion names that mirror's source."""
    pair.write(pair.source, b"old")
    pair.mirror()
    pair.call(pair.target, Call.demote)
    pair.mirror()
    for _ in range(2):
        pair.promote()
        pair.write(pair.target, b"new")
        pair.call(pair.target, Call.demote)
        pair.expect("--standby-of" in str(mirror_once(pair.source, pair.target).error), "the old mirror is refused")
        pair.has(pair.target, [b"new"])
        pair.call(pair.target, demoting_for(pair.source))
        pair.mirror()


def write_while_a_mirror_starts(pair: Pair) -> None:
    """A client writes to a cluster that a mirror has just found empty. That write stays."""
    pair.write(pair.source, b"old")
    merge = Standby._merge

    def after_a_write(standby: Standby, role: ClusterRole) -> None:
        if role.term and not any(pair.stores(host, KEY) for host in pair.target.hosts):
            pair.plant(pair.target.hosts[0], KEY, pair.target.time)
        merge(standby, role)

    with patch.object(Standby, "_merge", after_a_write):
        pair.expect("has data" in str(mirror_once(pair.source, pair.target).error), "the mirror is refused")
    pair.has(pair.target, [b"stray"])


def source_is_half_a_copy(pair: Pair) -> None:
    """A standby is demoted in the middle of a full copy. It is no source, not even for an empty cluster."""
    pair.write(pair.source, b"value")
    _kill_at_its_request(pair)
    pair.call(pair.target, Call.demote)
    error = mirror_once(pair.target, pair.source).error
    pair.expect("unfinished" in str(error), f"the source is refused: {error}")


def slow_link(pair: Pair) -> None:
    """A round trip to the source takes a second and a half. The mirror keeps up, and its lag is never understated."""
    pair.source.network.distance_ns = lambda *places: 750 * MS * ("clients" in places)
    pair.mirror()
    MirrorProcess(pair.source, pair.target)
    standby = pair.target.hosts[0].node.runner.component(Standby)
    for number in range(3):
        pair.write(pair.source, b"%d" % number)
        written = pair.source.time
        pair.until(lambda written=written: standby.role.synced > written, "the lag passes the write", 60 * SECOND)
        pair.has(pair.target, [b"%d" % number])


def slow_value(pair: Pair) -> None:
    """In the middle of a full copy, one value takes longer to arrive than the timeout. The mirror learns to wait."""
    keys = [b"key-%d" % number for number in range(300)]
    pair.call(pair.source, lambda call: call.put_many([(key, b"value") for key in keys], {}))
    large = sorted(map(pair.stored, keys))[200]
    position = int.from_bytes(large[:8], "big")

    def slowly(respond: Callable[..., None], connection: Any, id: int, fields: list[Any]) -> None:
        _, cursor, end, *_ = fields
        has_large = cursor is not None and cursor_parts(cursor)[1] < large and position < (end or 2**64)
        pair.world.after(15 * SECOND * has_large, respond, connection, id, fields)

    for host in pair.source.hosts:
        runner = host.node.runner
        runner._handlers[Op.PAGE] = partial(slowly, runner._handlers[Op.PAGE])
    process = MirrorProcess(pair.source, pair.target)
    pair.until(lambda: "the full copy is complete" in process.said, "the copy ends", 90 * SECOND)
    pair.compare()


@shaped(latency_us=20_000)
def log_that_is_shorter_than_a_full_copy(pair: Pair) -> None:
    """The logs are trimmed during every full copy. A mirror that runs once gives up, and names the remedy."""
    pair.fill(40)
    pair.mirror()  # the first copy ends without reading the logs
    process = MirrorProcess(pair.source, pair.target, once=True)
    for _ in range(300):
        if process.error is None:
            pair.put(pair.hosts[0], KEY, b"busy", overwrite=True, w=3)
            pair.open_gap()
    pair.expect("--feed-size" in str(process.error), f"the mirror gives up: {process.error}, {process.said}")
    pair.fails(pair.target, partial(Call.begin_promotion, accept_loss=False), "the promotion of an unfinished copy")
    pair.mirror()
