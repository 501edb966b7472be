"""Scenarios in which a node stops responding for a moment, so that clients and nodes turn to another."""

from dynafast._ext.client.messages import Request
from dynafast.client import atomic_calls
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped
from dynafast.sim.workloads.pipelines import check_order
from dynafast.sim.workloads.programs import Program
from dynafast.sim.workloads.redis import RedisConnection

LOCK = b"lock"
AWAY_MS = 40  # one way


class _Hedger(Program):
    """A program that tells when it has sent a hedge."""

    has_hedged = False

    def sending(self, request: Request, address: str) -> None:
        """Hold the hedge up on its way."""
        if request.repeat and not self.has_hedged:
            self.has_hedged = True
            self._sim.network.block(self.place, self._sim.network.place_of(address))


@shaped(nodes=3, distance_ms=0)
def hedge_that_arrives_after_the_first_response(cluster: ScenarioCluster) -> None:
    """An atomic delete finds nothing, but its response is late. Its hedge arrives after another client's put."""
    first, *_ = cluster.holders(ATOMIC_PREFIX + LOCK)
    releaser, other = _Hedger(cluster.sim, "releaser"), Program(cluster.sim, "other")
    other.place = first.name
    for _ in range(2):  # the second read knows the ring
        releaser.call(lambda call: atomic_calls.read(call, LOCK))
    cluster.sim.network.block(first.name, releaser.place)
    release = releaser.spawn(releaser.calling(lambda call: atomic_calls.delete(call, LOCK)))
    cluster.as_soon_as(lambda: releaser.has_hedged, "the delete is hedged")
    cluster.sim.network.unblock(first.name, releaser.place)
    cluster.wait(1)
    had_ended = release.done
    other.call(lambda call: atomic_calls.put(call, LOCK, b"other"))
    cluster.unite()
    cluster.wait(1)
    is_held = other.call(lambda call: atomic_calls.read(call, LOCK)).value == b"other"
    cluster.expect(is_held or not had_ended, "a delete that has ended removes no later value")
    cluster.expect(release.done and release.result is not is_held, f"the delete reports what it did: {release}")


def _program(cluster: ScenarioCluster, name: str) -> Program:
    """Return a program in a place of its own, which knows the ring and has a connection to each node."""
    program = Program(cluster.sim, name)
    program.place = name
    for number in range(20):
        program.call(lambda call, key=f"other{number}": call.get(key))  # type: ignore[misc]
    return program


@shaped(nodes=3, distance_ms=0, gc_wait_ms=TIMEOUT_MAX_MS)
def first_attempt_that_arrives_after_gc(cluster: ScenarioCluster) -> None:
    """The hedge of an atomic delete finds an old tombstone. GC collects that, and then the first attempt arrives."""
    first, second, _ = cluster.holders(ATOMIC_PREFIX + LOCK)
    releaser, other = _program(cluster, "releaser"), _program(cluster, "other")
    cluster.change(second, LOCK, "set", b"earlier")
    cluster.change(second, LOCK, "delete")
    cluster.wait(TIMEOUT_MAX_MS / 1000 - 5)
    cluster.sim.network.block(releaser.place, first.name)
    cluster.expect(not releaser.call(lambda call: atomic_calls.delete(call, LOCK)), "the hedge finds no value")
    releaser.stop()
    cluster.until(
        lambda: not any(cluster.stores(host, ATOMIC_PREFIX + LOCK) for host in cluster.hosts),
        "the key is collected",
        3 * TIMEOUT_MAX_MS * MS,
    )
    other.call(lambda call: atomic_calls.put(call, LOCK, b"other"))
    cluster.unite()
    cluster.wait(1)
    is_held = other.call(lambda call: atomic_calls.read(call, LOCK)).value == b"other"
    cluster.expect(is_held, "a delete that has ended removes no later value")


@shaped(nodes=3, distance_ms=0)
def pipeline_beside_a_frozen_replica(cluster: ScenarioCluster) -> None:
    """A GET asks only one peer, which is frozen. It asks the other one later, which must not have the next SET yet."""
    program = _program(cluster, "program")
    for number in range(4):
        key = b"pipeline%d" % number
        home, *others = cluster.holders(key)
        commands = [(b"GET", key), (b"SET", key, b"later")]
        frozen = others[number % 2].running
        frozen.pause()
        pipeline = program.spawn(RedisConnection(home).pipeline(commands))
        cluster.wait(0.05)
        frozen.resume()
        cluster.wait(0.5)
        check_order(commands, pipeline.result, quorums_meet=True)


@shaped(nodes=3, distance_ms=0)
def hedged_overwrite_from_afar(cluster: ScenarioCluster) -> None:
    """A distant client, whose time lags, overwrites a key just after a near one. The home is frozen, so it hedges."""
    cluster.sim.network.lag_ns["far"] = AWAY_MS * MS
    near, far = _program(cluster, "near"), _program(cluster, "far")
    home = cluster.holders(KEY)[0].running
    near.call(lambda call: call.put(KEY, b"earlier", overwrite=True))
    home.pause()
    far.call(lambda call: call.put(KEY, b"later", overwrite=True))
    home.resume()
    cluster.wait(1)
    cluster.expect(near.call(lambda call: call.get(KEY)).value == b"later", "the later overwrite wins")


@shaped(nodes=3, distance_ms=0)
def first_attempt_that_arrives_after_the_next_put(cluster: ScenarioCluster) -> None:
    """A put is hedged, and another one follows. Only then does the home, which knows of neither, store the first."""
    program = _program(cluster, "program")
    home = cluster.holders(KEY)[0].running
    home.pause()
    program.call(lambda call: call.put(KEY, b"earlier"))
    cluster.wait(0.5)  # until the other nodes take writes in the place of the home
    program.call(lambda call: call.put(KEY, b"later"))
    home.resume()
    cluster.wait(1)
    cluster.expect(program.call(lambda call: call.get(KEY, r=3)).value == b"later", "lww shows the last write")
