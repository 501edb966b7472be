"""Scenarios in which members stay down, up to a whole zone, while the others must continue without them."""

from unittest.mock import patch

from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.requests.home_handover import Tenure
from dynafast.core.transfer.blockers import DOWN_NS
from dynafast.core.transfer.needs import Needs
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.history import Shown
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, Stage, expect_outcome, shaped
from dynafast.sim.workloads.backup import TIMEOUT_S


def _zone_of(stage: Stage, host: Host) -> list[Host]:
    return [other for other in stage.hosts if other.zone == host.zone]


def _replace(stage: Stage, dead: Host) -> Host:
    """Let a new node take the place of a dead one, and return it as soon as it runs."""
    stage.bury(dead)
    heir = stage.sim.make_heir(dead)
    stage.sim.begin_change(heir)
    enter(stage.sim, heir, dead.name, change=heir)
    stage.as_soon_as(lambda: heir.up, "the replacement is admitted")
    return heir


def _replace_in_turn(stage: Stage, first: Host, second: Host) -> None:
    keys = stage.fill(30)
    stage.take_down(first, second)
    heir = _replace(stage, first)
    stage.until(lambda: heir.node.serves, "the first replacement is ready", 10 * SECOND)
    streaming = stage.ok(heir, Op.STATUS, None)["streaming"]
    stage.expect(streaming and streaming["waits_for"] == [second.name], f"its status names the owner: {streaming}")
    stage.update(heir, b"new", *keys)
    _replace(stage, second)


@shaped(nodes=6, zones=3, partitions=16)
def zone_replaced_host_by_host(stage: Stage) -> None:
    """Both hosts of a zone are lost. The first replacement becomes ready while the other host is still a member."""
    _replace_in_turn(stage, *_zone_of(stage, stage.hosts[-1]))


@shaped(nodes=6, workers=2, partitions=16)
def host_replaced_worker_by_worker(stage: Stage) -> None:
    """A host with two workers is lost. The first replacement becomes ready while the other worker is still a member."""
    _replace_in_turn(stage, *stage.hosts[-2:])


@shaped(nodes=6, zones=3, partitions=16)
def replacement_beside_an_owner_that_returns(stage: Stage) -> None:
    """A new node waits for an owner that is down, and alone has some writes. Each seat must come with those writes."""
    dead, away = _zone_of(stage, stage.hosts[-1])
    keys = [key for key in map(stage.key_in, range(16)) if away in stage.holders(key)]
    stage.cut_off([away])
    for key in keys:
        stage.put(away, key, b"value", w=1)
    stage.take_down(dead, away)
    stage.unite()
    heir = _replace(stage, dead)
    stage.until(lambda: heir.node.serves, "the replacement is ready", 10 * SECOND)
    stage.wait(20)  # longer than any wait after which a seat counts as lost
    for key in keys:
        response = stage.ask(heir, Op.GET, key, {"r": 3, "sloppy": False})
        stage.expect(response[0] == Op.ERROR or response[2], "no read of all seats misses the write")


@shaped(nodes=6, zones=3, partitions=16)
def replacement_that_cannot_copy_yet(stage: Stage) -> None:
    """A new node has some seats, but no space for the rest. A dead member beside it must not make it ready."""
    first, second = _zone_of(stage, stage.hosts[-1])
    for partition in range(0, 16, 2):
        stage.put(first, stage.key_in(partition), b"value", w=3)
    stage.take_down(first, second)
    heir = _replace(stage, first)
    heir.disk.capacity = 0
    stage.wait(2 * DOWN_NS / SECOND)
    stage.expect(heir.node.cluster.own_seats(), "the replacement serves the empty partitions")
    stage.expect(not heir.node.serves, "a node that has more to copy is not ready")
    heir.disk.capacity = None
    stage.until(lambda: heir.node.serves, "the replacement is ready")


@shaped(nodes=6, zones=3)
def backups_while_a_zone_is_down(vault: Vault) -> None:
    """A zone acknowledges a write by itself, and goes down. Backups continue, and have that write once it is back."""
    keys, warnings = vault.fill(20), list[str]()
    vault.backup()
    replica = vault.holders(KEY)[0]
    zone = _zone_of(vault, replica)
    vault.cut_off(zone)
    vault.put(replica, KEY, b"hinted")
    vault.kill(*zone)
    vault.unite()
    for value in b"changed", None:
        vault.update(vault.source.running[0], value, keys.pop())
        summary = vault.backup(warn=warnings.append).summary
        vault.expect(summary.pending_hints, "the backup admits that it may lack hinted writes")
        vault.expect(all(host.name in warnings[-1] for host in zone), f"a warning names the hosts: {warnings}")
        vault.restore(exact=True)
    vault.heal()
    vault.backup()
    vault.restore(exact=True)
    vault.has(vault.target, [b"hinted"])
    vault.expect(vault.backup().reason is None, "increments resume")


def increment_outlasts_the_loss_of_quorums(vault: Vault) -> None:
    """Two hosts of three are down for longer than the timeout. A full copy would not help, so the increment waits."""
    vault.backup()
    vault.fill(3)
    vault.take_down(*vault.hosts[1:])
    vault.world.after((TIMEOUT_S + NOTICED_S) * SECOND, vault.start, *vault.hosts[1:])
    vault.expect(vault.backup().reason is None, "the backup is an increment")
    vault.restore()


def _is_settled(stage: Stage, home: Host) -> bool:
    return home.node.coordinator.homes.tenures[stage.partition(KEY)] == Tenure.SETTLED


def _update_before_repair(stage: Stage, home: Host, outdated: Shown) -> None:
    """Start a home, hold up hints and repair, and update a replaced value. A success would give the key siblings."""
    with patch.object(HintedHandoff, "_advance", nothing), patch.object(AntiEntropy, "_compare", nothing):
        stage.start(home)
        stage.wait(NOTICED_S)
        response = stage.ask(home, Op.PUT, KEY, b"second", outdated.context, bytes(16), {"only": True})
    stage.expect(told(response) == "conflict", f"the second update of one value is refused, not {told(response)}")


def home_returns_beside_a_dead_member(stage: Stage) -> None:
    """A home has missed an update. It settles although another member is dead, but only once it has its hints."""
    home, successor, _ = stage.holders(KEY)
    seen = stage.put(home, KEY, b"old", w=3)
    stage.take_down(home, stage.others(KEY)[0])
    stage.put(successor, KEY, b"first", seen, only=True)
    stage.fill(20)  # this leaves hints for the dead member too
    _update_before_repair(stage, home, seen)
    stage.until(lambda: _is_settled(stage, home), "the home settles", 5 * SECOND)
    expect_outcome(stage, b"first")


def home_settles_without_a_dead_fallback(stage: Stage) -> None:
    """Only dead fallbacks have an update. The home settles and takes another one, and both survive as siblings."""
    replicas, fallbacks = stage.holders(KEY), stage.others(KEY)
    seen = stage.put(replicas[0], KEY, b"old", w=3)
    stage.take_down(*replicas)
    stage.put(fallbacks[0], KEY, b"first", seen, only=True)
    stage.kill(*fallbacks)
    stage.start(*replicas)
    stage.until(lambda: _is_settled(stage, replicas[0]), "the home settles", NOTICED_S * SECOND)
    stage.put(replicas[0], KEY, b"second", seen, only=True)
    expect_outcome(stage, b"first", b"second")


@shaped(nodes=3)
def home_returns_while_a_replica_is_down(stage: Stage) -> None:
    """A home has missed an update, whose coordinator is dead now. No hint tells of it, so the home must ask."""
    home, successor, _ = stage.holders(KEY)
    seen = stage.put(home, KEY, b"old", w=3)
    stage.take_down(home)
    stage.put(successor, KEY, b"first", seen, only=True)
    stage.kill(successor)
    _update_before_repair(stage, home, seen)
    expect_outcome(stage, b"first")


def removal_missed_by_one_member(stage: Stage) -> None:
    """A member is down while another is removed. A removal changes no digest, and yet gossip must tell of it."""
    at, *_, away, dead = stage.hosts
    stage.take_down(away, dead)
    stage.bury(dead, at=at)
    with patch.object(Needs, "lost_seat", nothing):  # a claim would spread the removal too
        stage.start(away)
        membership = away.node.cluster.membership
        stage.until(lambda: not membership.is_member(dead.id), "gossip tells of the removal", 5 * SECOND)
