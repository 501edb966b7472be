"""Scenarios for the client library, and for what a write tells its client."""

from dynafast._ext.codec import FrameReader
from dynafast._ext.data.record import REPLACED_MAX_COUNT
from dynafast._ext.sim.wires import End
from dynafast.client.calls import CallSteps
from dynafast.errors import DynafastError, WriteUncertainError
from dynafast.protocol import Op
from dynafast.sim.checks.history import NOTHING, ViolationError
from dynafast.sim.options import Habits
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster
from dynafast.sim.workloads.clients import Client
from dynafast.sim.workloads.programs import Script, Task, waits

_PLAIN = Habits(think_ms=0, timeout_ms=10_000, stale=0, chained=0, updating=0, odd_quorum=0, particular=0)


class _ScriptedClient(Client):
    """A client of seeded runs, with its checks, that does only what a scenario tells it."""

    def __init__(self, cluster: ScenarioCluster, keys: list[bytes]) -> None:
        super().__init__(cluster.sim, "scripted", [cluster.history(key) for key in keys], _PLAIN)
        self._stage = cluster

    def _try[T](self, verb: str, steps: CallSteps[T]) -> Script[T | None]:
        try:
            return (yield from waits(steps))
        except WriteUncertainError:  # the history has noted it
            return None
        except DynafastError as error:
            raise ViolationError("story", f"the client's {verb} has failed: {error}") from error

    def finish(self, task: Task) -> None:
        """Wait for the end of a script."""
        self._stage.until(lambda: task.done, "the client's call ends")


def library_retries_where_nothing_is_known(cluster: ScenarioCluster) -> None:
    """The response to a put is lost, and the value is replaced often. The library retries at a stale replica."""
    network, holders = cluster.sim.network, cluster.holders(KEY)
    client = _ScriptedClient(cluster, [KEY])
    client.finish(client.spawn(client._get(cluster.history(KEY))))
    client.core.hedging.budget = -100  # a hedge would come before the value is replaced
    puts: list[End] = []

    def watch(end: End, data: bytes) -> None:
        if before is not None:
            before(end, data)
        if end.far.owner.place == "clients" and any(message[0] == Op.PUT for message in FrameReader().feed(data)):
            puts.append(end)
            if len(puts) == 1:
                network.clog(end)
            for host in holders:  # the other replicas miss all writes up to the retry
                host.disk.full = len(puts) == 1 and host.name != end.owner.place

    before, network.watch = network.watch, watch
    put = client.spawn(client._put(cluster.history(KEY), b"first", NOTHING))
    cluster.until(lambda: puts, "the put arrives")
    host = next(host for host in holders if host.name == puts[0].owner.place)
    seen = cluster.get(host, KEY, r=3)
    for number in range(REPLACED_MAX_COUNT + 1):
        seen = cluster.put(host, KEY, b"%d" % number, seen)
    network.reset(puts[0])
    client.finish(put)
    network.watch = before
    cluster.expect(len(puts) > 1, "the library retries")


def scans_in_segments(cluster: ScenarioCluster) -> None:
    """The library lists all keys, with one cursor or in segments that several nodes serve. Each key must come once."""
    client = _ScriptedClient(cluster, cluster.fill(40))
    for _ in range(10):  # the client draws the way
        client.finish(client.spawn(client._list()))


def export_imported_after_a_delete(cluster: ScenarioCluster) -> None:
    """A key is exported, deleted and collected. An import into the same cluster must not bring it back."""
    holders = cluster.holders(KEY)
    seen = cluster.put(holders[0], KEY, b"value", w=3)
    client = _ScriptedClient(cluster, [KEY])
    client.finish(client.spawn(client._import()))  # the first call only exports
    cluster.put(holders[0], KEY, None, seen, w=3)
    cluster.until(lambda: not any(cluster.stores(host, KEY) for host in holders), "the tombstone is gone")
    client.finish(client.spawn(client._import()))


def retry_at_the_only_copy(cluster: ScenarioCluster) -> None:
    """A put is retried at the only node that has synced it. That must not pass for a write quorum."""
    host = cluster.holders(KEY)[0]
    for other in cluster.besides(host):
        other.slow = SLOW
    cluster.put(host, KEY, b"value", w=1)
    outcome = cluster.retry(host, KEY, w=2, timeout=300)
    cluster.expect(outcome in ("uncertain", "timeout"), f"the retry finds no quorum: {outcome}")


def writer_continues_beside_a_sibling(cluster: ScenarioCluster) -> None:
    """A client writes with the context that its own put has returned. A sibling that it never saw must survive."""
    one, two, _ = cluster.holders(KEY)
    cluster.put(one, KEY, b"sibling", w=3)
    seen = cluster.put(two, KEY, b"first", w=3)
    cluster.put(two, KEY, b"second", seen, w=3)


def siblings_from_one_coordinator(cluster: ScenarioCluster) -> None:
    """One node coordinates two blind writes. Its replicas must keep both, though the second dot covers the first."""
    one, two, _ = cluster.holders(KEY)
    for value in (b"first", b"second"):
        cluster.put(one, KEY, value, w=3)
    cluster.get(two, KEY)


def replica_away_while_coordinators_change(cluster: ScenarioCluster) -> None:
    """A replica keeps an old value while many actors replace it. The context must still cover it when it is back."""
    one, _, away = cluster.holders(KEY)
    cluster.put(one, KEY, b"old", w=3)
    away.kill()
    for number in range(5):
        one.restart()  # each start draws a new actor
        cluster.until(lambda: one.node.serves, "the coordinator is back")
        cluster.update(one, b"%d" % number, KEY)
    cluster.kill(*cluster.besides(one))
    away.start()
    cluster.until(lambda: away.node.serves and one.node.cluster.peers[away.id].usable, "the replica is back")
    cluster.get(one, KEY, sloppy=False)
