"""The workload ``standby``: the shipped mirror copies the cluster into a second one, which must end up equal."""

from dataclasses import replace
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

from dynafast.client.calls import Call
from dynafast.copies import promotion
from dynafast.copies.mirror import Mirror
from dynafast.copies.pipeline import Meter
from dynafast.copies.states import ATOMIC_ITEMS
from dynafast.core.copies.standby import Standby
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.errors import RefusedError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.limits import SEATS_MAX_COUNT
from dynafast.protocol.standby import Phase
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks import excuses
from dynafast.sim.checks.copies import Period, state_of
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.draw import AMPLE, draw_quorums
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.run import Phases, Simulation
from dynafast.sim.workloads import outages
from dynafast.sim.workloads.programs import Begin, JobProcess, Program, call_once

TIMEOUT_S = 10
# The faults of the standby: those that the seed has drawn for the source, unless they destroy data or step clocks.
WITHOUT_REGIONS: dict[str, Any] = {"regions": 0, "primary": None}
GENTLE = {"reset", "delay", "clog", "mute", "drop_answers", "partition", "one_way", "kill", "power", "stop", "pause"}
GENTLE |= {"slow", "skew", "slow_flush", "full", "join", "leave", "weight"}
LIFE_NS = 4 * SECOND  # of a mirror's process, at most
SWAPPED = 0.7  # share of the runs in which the operator first confuses source and target
DISASTERS = 0.5  # share of the runs that end with `_outlive_disasters`
KEY = b"of the standby"  # which no client of the source writes


def second_cluster(first: Simulation, name: str, **options: Any) -> Simulation:
    """Start a cluster without clients beside *first*, with an id, machines and a network of its own."""
    usual = replace(first.options, keys=0, clients=0, feed=None, workers=1, zones=1)
    usual = replace(
        usual, visitors=0, redis_users=0, counter_users=0, pipeline_users=0, tenants=0, client_distance_ms=0
    )
    usual.lease_users = 0
    usual = replace(usual, single_faults=(), aims=(), repairs=True, added_regions=0, moves_votes=False)
    second = Simulation(replace(usual, **options), first.world, name)
    if first.traffic is not None:
        second.watch_margin()
    second.set_up()
    return second


def drawn_cluster(first: Simulation, name: str) -> Simulation:
    """Start a second cluster of a shape that the seed draws."""
    rng = first.world.random(f"shape/{name}")
    weights = {name: weight for name, weight in first.options.weights.items() if name in GENTLE}
    shape = {"nodes": rng.choice([3, 4]), "partitions": rng.choice([4, 16]), "replicas": 3, "r": 2, "w": 2}
    shape |= draw_quorums(rng, 3)
    if shape["replicas"] * first.options.regions > SEATS_MAX_COUNT:
        shape |= WITHOUT_REGIONS
    return second_cluster(first, name, weights=weights, **shape)


class MirrorProcess(JobProcess):
    """One process of ``dynafast mirror``. With *once*, it checks at its end that the standby has the earlier writes.

    Attributes:
        said: what it has told the operator.
    """

    def __init__(
        self, source: Simulation, target: Simulation, *, once: bool = False, region: int | None = None
    ) -> None:
        period = Period(source, sloppy=True)
        self.said: list[str] = []
        self.mirror = Mirror(notify=self._say, timeout_s=TIMEOUT_S, once=once)

        def ended() -> None:
            if self.error is None and all(host.process is not None for host in target.hosts):
                period.end().check(target, "failover-loses-nothing")

        super().__init__(self.mirror.run(), source, target, ended, region)

    def _say(self, text: str) -> None:
        self.said.append(text)
        self._world.trace(f"mirror {text}")


def mirror_once(source: Simulation, target: Simulation) -> MirrorProcess:
    """Run ``dynafast mirror --once`` to its end, as in a planned failover."""
    return MirrorProcess(source, target, once=True).wait("standby-catches-up")


def check_equal(
    source: Simulation, target: Simulation, now: int, invariant: str = "standby-equals-source", *, tables: bool = True
) -> None:
    """Check that both clusters have the same values that outlast *now*, and the target no lower versions.

    Without *tables*, the keys of gateways are left out: a restore rebuilds those under new names.
    """
    keys = {key[8:] for host in (*source.hosts, *target.hosts) for key in host.disk.object_keys()}
    horizon = excuses.expiry_horizon(source, target)
    for key in sorted(key for key in keys if tables or not _is_of_gateways(source, key)):
        (want, marks), (have, copied) = state_of(source, key, now), state_of(target, key, now)
        is_lower = any(ours < theirs for theirs, ours in zip(marks, copied, strict=False))
        if want == have and marks[2:] == copied[2:] and not is_lower:
            continue
        expiries = [one[1] for one in want + have if want.count(one) != have.count(one)]
        excuse = excuses.for_differing_copy(expiries or [one[1] for one in want], horizon)
        if not excuses.granted(excuse or excuses.for_restored_key(source, key)):
            message = f"the source has {want} {marks} under {key!r}, and the copy has {have} {copied}"
            raise ViolationError(invariant, message)


def _is_of_gateways(source: Simulation, key: bytes) -> bool:
    return key.startswith(ATOMIC_ITEMS) and all(key != ATOMIC_PREFIX + one.key for one in source.atomics)


def check_lasting(source: Simulation, target: Simulation, invariant: str, *, tables: bool = True) -> None:
    """Do as `check_equal` for the values that have not expired, and count that among the outcomes."""
    check_equal(source, target, min(source.time, target.time), invariant, tables=tables)
    source.outcomes[f"{target.name} compared"] = 1


def promote(standby: Simulation) -> None:
    """Promote a standby."""
    admin = Program(standby, f"promote.{standby.world.events}")
    role, _ = admin.call(partial(Call.begin_promotion, accept_loss=False))
    admin.call(partial(Call.end_promotion, role=role))
    admin.stop()


def demoting_for(source: Simulation) -> Begin:
    """Return the call of ``dynafast demote --standby-of``."""
    return partial(Call.demote, owner=source.facts.cluster)


def _catch_up(source: Simulation, target: Simulation) -> None:
    if (error := mirror_once(source, target).error) is not None:
        raise ViolationError("standby-catches-up", f"the mirror has failed without a fault: {error}")


def _confirm_loss(source: Simulation, target: Simulation) -> None:
    """Let the mirror continue, as its error advises, if it has stopped for a loss that an operator has accepted."""
    if source.has_accepted_loss and getattr(mirror_once(source, target).error, "code", None) == "would-lose":
        call_once(target, Call.demote)


def _await_primary(site: Simulation) -> None:
    """Wait until all nodes know of a promotion. The command ends once a majority does."""

    def unrest() -> str | None:
        late = [host.name for host in site.running if host.node.runner.component(Standby).role.phase != Phase.PRIMARY]
        return f"the promotion has not reached {late}" if late else None

    site.wait(unrest, invariant="promotion-works", every_ns=10 * MS)


def _mirror_the_wrong_way(source: Simulation, target: Simulation) -> None:
    """Try to mirror the source, which is still empty, over data. Then empty the target, so that it can be a standby."""
    call_once(target, lambda call: call.put(KEY, b"precious"))
    target.converge()
    call_once(target, demoting_for(source))
    error = mirror_once(source, target).error
    if "swapped" not in str(error) or not state_of(target, KEY, target.time)[0]:
        raise ViolationError("mirror-keeps-direction", f"a mirror of an empty cluster over data has ended with {error}")
    promote(target)
    _await_primary(target)
    call_once(target, lambda call: call.delete_many([KEY], {}))
    target.converge()
    call_once(target, Call.demote)


def _check_read_only(standby: Simulation, when: str) -> None:
    """Let a client write to a standby without faults, which must refuse that."""
    outcome = "ok"
    try:
        call_once(standby, lambda call: call.put(KEY, b"stray"))
    except RefusedError as error:
        outcome = error.code
    if outcome != "standby" or state_of(standby, KEY, standby.time)[0]:
        raise ViolationError("standby-is-read-only", f"a put {when} was stored or not refused: {outcome}")


def _fail_over(source: Simulation, target: Simulation) -> None:
    """Promote the standby, while a client tries to write. The first ``dynafast promote`` dies after its first step."""
    warnings: list[str] = []
    target.clocks.inherit(source.clocks)
    _check_read_only(target, "before the promotion")
    call_once(target, partial(Call.begin_promotion, accept_loss=False))
    _check_read_only(target, "during the promotion")
    job = promotion.promote(Meter(), warnings.append, accept_loss=False)
    if error := JobProcess(job, target, target).wait("promotion-works").error:
        raise ViolationError("promotion-works", f"the promotion has failed without a fault: {error} {warnings}")
    _await_primary(target)
    call_once(target, lambda call: call.put(KEY, b"promoted"))
    if "dynamodb" in source.options.workloads:
        from dynafast.sim.dynamodb.streams import check_promoted  # here: it needs an extra

        check_promoted(source, target, warnings)


def _restart_forgotten_mirror(source: Simulation, target: Simulation, rng: Random) -> None:
    """Demote the promoted cluster, perhaps for a third one. The old mirror starts again, and must keep its writes."""
    for _ in range(rng.choice([1, 2])):
        call_once(target, partial(Call.demote, owner=rng.choice([b"", b"a third cluster."])))
    process = MirrorProcess(source, target, once=rng.random() < 0.5)
    source.world.run(source.world.now + 3 * SECOND)
    process.kill()
    _check_values(target, [KEY], b"promoted", "mirror-keeps-promoted")
    if not call_once(target, Call.exchange_role)[0].complete:
        raise ViolationError("mirror-keeps-promoted", f"an old mirror has begun a full copy: {process.said}")


def _check_values(standby: Simulation, keys: list[bytes], value: bytes, invariant: str) -> None:
    for key in keys:
        if (found := [one for one, _ in state_of(standby, key, standby.time)[0]]) != [value]:
            raise ViolationError(invariant, f"the standby has {found} under {key!r}, and not {value!r}")


def _copy_beside_stranded_hints(source: Simulation, target: Simulation, rng: Random) -> None:
    """Make a first copy while hosts with hints are down. With fewer than W, it succeeds. If it does, it has all."""
    with outages.stranded_hints(source, rng, b"hinted") as outage:
        error = mirror_once(source, target).error
    if error is None:
        _check_values(target, outage.keys, b"hinted", "failover-loses-nothing")
    elif outage.is_mild:
        raise ViolationError("standby-catches-up", f"fewer than W hosts are down, but the mirror has failed: {error}")


def outlive_harmless_gap(source: Simulation, target: Simulation, rng: Random) -> None:
    """Remove one node, with a needless ``--accept-loss``, and trim the logs. The mirror needs no operator for that."""
    _catch_up(source, target)
    (dead := rng.choice(source.hosts)).kill()
    source.world.run(source.world.now + outages.NOTICED_NS)
    outages.remove(source, [dead])
    source.converge()
    outages.write_keys(source, b"in a gap")
    outages.trim_logs(source)
    _catch_up(source, target)
    _check_values(target, outages.KEYS, b"in a gap", "standby-equals-source")


def outlive_loss(source: Simulation, target: Simulation, rng: Random, *, keeps_running: bool) -> None:
    """The source loses all nodes but one that was down during the last writes. The standby keeps those writes.

    Once the operator has confirmed the loss, the standby follows the source again.
    """
    _catch_up(source, target)
    outages.write_keys(source, b"old")
    source.converge()
    (survivor := rng.choice(source.hosts)).kill()
    source.world.run(source.world.now + outages.NOTICED_NS)
    keys = outages.write_keys(source, b"last copy")
    _catch_up(source, target)
    process = MirrorProcess(source, target)
    source.world.run(source.world.now + 2 * SECOND)
    if not keeps_running:
        process.kill()
    lost = [host for host in source.hosts if host is not survivor]
    for host in lost:
        host.kill()
    source.restart(survivor)
    source.world.run(source.world.now + outages.NOTICED_NS)
    outages.remove(source, lost)
    source.converge()
    if not keeps_running:
        process = MirrorProcess(source, target)
    source.world.run(source.world.now + 10 * SECOND)
    _check_values(target, keys, b"last copy", "mirror-keeps-last-copy")
    if getattr(process.error, "code", None) != "would-lose" or not call_once(target, Call.exchange_role)[0].complete:
        raise ViolationError("mirror-keeps-last-copy", f"the mirror has not just stopped: {process.said}")
    call_once(source, lambda call: call.put(b"after the loss", b"value"))
    call_once(target, Call.demote)
    _catch_up(source, target)
    _catch_up(source, target)
    check_equal(source, target, source.time)


def outlive_standbys_loss(source: Simulation, target: Simulation, rng: Random, *, keeps_running: bool) -> None:
    """The standby loses all nodes but one that has missed the last writes. It gets those again, without an operator."""
    _catch_up(source, target)
    (survivor := rng.choice(target.hosts)).kill()
    source.world.run(source.world.now + outages.NOTICED_NS)
    keys = outages.write_keys(source, b"copied once")
    process = MirrorProcess(source, target)
    source.world.run(source.world.now + 5 * SECOND)
    if not keeps_running:
        process.kill()
    with patch.object(AntiEntropy, "_compare", nothing):  # it hears of the checkpoint, but has no time to get the keys
        target.restart(survivor)
        lost = [host for host in target.hosts if host is not survivor]
        target.wait(lambda: None if _has_checkpoint(survivor, lost[0]) else "the survivor lacks the checkpoint")
        for host in lost:
            host.kill()
    source.world.run(source.world.now + outages.NOTICED_NS)
    outages.remove(target, lost)
    target.converge()
    if keeps_running:
        source.world.run(source.world.now + 15 * SECOND)
        process.kill()
    elif not call_once(target, Call.exchange_role)[0].complete:
        _catch_up(source, target)
    _check_values(target, keys, b"copied once", "failover-loses-nothing")


def _has_checkpoint(host: Host, other: Host) -> bool:
    ours, theirs = (one.node.runner.component(Standby).role for one in (host, other))
    return ours.cursor == theirs.cursor


def _outlive_disasters(first: Simulation, rng: Random) -> None:
    """Let a second source suffer what the checks of the first one's clients would not allow."""
    shape = {"partitions": rng.choice([4, 8]), "replicas": 3, "r": 2, "w": 2, "weights": {}, **WITHOUT_REGIONS}
    source = second_cluster(first, "doomed", nodes=rng.choice([4, 5]), feed=AMPLE, **shape)
    target = second_cluster(first, "heir", nodes=1, **shape)
    source.converge()
    _copy_beside_stranded_hints(source, target, rng)
    outlive_harmless_gap(source, target, rng)
    outlive_loss(source, target, rng, keeps_running=rng.random() < 0.5)
    if rng.random() < 0.5:
        frail = second_cluster(first, "frail", nodes=3, **shape)
        outlive_standbys_loss(source, frail, rng, keeps_running=rng.random() < 0.5)


def run(source: Simulation) -> Phases:
    """Let mirrors follow the source while faults strike both clusters. Most are killed, but some outlive the next."""
    world, rng = source.world, source.world.random("mirror")
    processes: list[MirrorProcess] = []

    def restart() -> None:
        if not is_over:
            processes.append(process := MirrorProcess(source, target, once=rng.random() < 0.3))
            life_ns = rng.randrange(LIFE_NS)
            if rng.random() < 0.8:
                world.after(life_ns, process.kill)
            world.after(life_ns + rng.choice([0, 100 * MS, 4 * SECOND]), restart)

    yield
    target, is_over = drawn_cluster(source, "standby"), False
    if world.random("swapped").random() < SWAPPED:
        _mirror_the_wrong_way(source, target)
    _catch_up(source, target)
    restart()
    target.begin_faults()
    yield
    is_over = True
    for process in processes:
        process.kill()
    for site in (target, source):
        site.end_faults()
        site.wait(site.unrest)
    _confirm_loss(source, target)
    _catch_up(source, target)  # all nodes are up, but their replicas may still differ
    yield
    _catch_up(source, target)
    target.converge()
    check_lasting(source, target, "standby-equals-source")
    _fail_over(source, target)
    _restart_forgotten_mirror(source, target, world.random("forgotten"))
    if (rng := world.random("disasters")).random() < DISASTERS:
        _outlive_disasters(source, rng)
    source.outcomes["mirror change"] = sum(process.mirror.count for process in processes)
    source.outcomes["mirror gap"] = sum("gap" in text for process in processes for text in process.said)
