"""Scenarios in which members stay down, up to a whole zone, while the others must continue without them."""

from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from itertools import count, islice
from unittest.mock import patch

from dynafast.client.calls import Call
from dynafast.copies.mirror import BACKLOG_COUNT
from dynafast.copies.pipeline import ATTEMPTS_COUNT, Progress
from dynafast.core.feed.polls import FeedPolls
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.requests.home_handover import Tenure
from dynafast.core.transfer.blockers import DOWN_NS
from dynafast.core.transfer.needs import Needs
from dynafast.protocol import FEED_KEYS_MAX, Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.history import Shown
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.workloads.backup import TIMEOUT_S
from dynafast.sim.workloads.programs import JobProcess, Program, Script, Sleep
from dynafast.sim.workloads.standby import MirrorProcess


def _zone_of(cluster: ScenarioCluster, host: Host) -> list[Host]:
    return [other for other in cluster.hosts if other.zone == host.zone]


def _replace(cluster: ScenarioCluster, dead: Host) -> Host:
    """Let a new node take the place of a dead one, and return it as soon as it runs."""
    cluster.bury(dead)
    heir = cluster.sim.make_heir(dead)
    cluster.sim.begin_change(heir)
    enter(cluster.sim, heir, dead.name, change=heir)
    cluster.as_soon_as(lambda: heir.up, "the replacement is admitted")
    return heir


def _replace_in_turn(cluster: ScenarioCluster, first: Host, second: Host) -> None:
    keys = cluster.fill(30)
    cluster.take_down(first, second)
    heir = _replace(cluster, first)
    cluster.until(lambda: heir.node.serves, "the first replacement is ready", 10 * SECOND)
    streaming = cluster.ok(heir, Op.STATUS, None)["streaming"]
    cluster.expect(streaming and streaming["waits_for"] == [second.name], f"its status names the owner: {streaming}")
    cluster.update(heir, b"new", *keys)
    _replace(cluster, second)


@shaped(nodes=6, zones=3, partitions=16)
def zone_replaced_host_by_host(cluster: ScenarioCluster) -> None:
    """Both hosts of a zone are lost. The first replacement becomes ready while the other host is still a member."""
    _replace_in_turn(cluster, *_zone_of(cluster, cluster.hosts[-1]))


@shaped(nodes=6, workers=2, partitions=16)
def host_replaced_worker_by_worker(cluster: ScenarioCluster) -> None:
    """A host with two workers is lost. The first replacement becomes ready while the other worker is still a member."""
    _replace_in_turn(cluster, *cluster.hosts[-2:])


@shaped(nodes=6, zones=3, partitions=16)
def replacement_beside_an_owner_that_returns(cluster: ScenarioCluster) -> None:
    """A new node waits for an owner that is down, and alone has some writes. Each seat must come with those writes."""
    dead, away = _zone_of(cluster, cluster.hosts[-1])
    keys = [key for key in map(cluster.key_in, range(16)) if away in cluster.holders(key)]
    cluster.cut_off([away])
    for key in keys:
        cluster.put(away, key, b"value", w=1)
    cluster.take_down(dead, away)
    cluster.unite()
    heir = _replace(cluster, dead)
    cluster.until(lambda: heir.node.serves, "the replacement is ready", 10 * SECOND)
    cluster.wait(20)  # longer than any wait after which a seat counts as lost
    for key in keys:
        response = cluster.ask(heir, Op.GET, key, {"r": 3, "sloppy": False})
        cluster.expect(response[0] == Op.ERROR or response[2], "no read of all seats misses the write")


@shaped(nodes=6, zones=3, partitions=16)
def replacement_that_cannot_copy_yet(cluster: ScenarioCluster) -> None:
    """A new node has some seats, but no space for the rest. A dead member beside it must not make it ready."""
    first, second = _zone_of(cluster, cluster.hosts[-1])
    for partition in range(0, 16, 2):
        cluster.put(first, cluster.key_in(partition), b"value", w=3)
    cluster.take_down(first, second)
    heir = _replace(cluster, first)
    heir.disk.capacity = 0
    cluster.wait(2 * DOWN_NS / SECOND)
    cluster.expect(heir.node.cluster.own_seats(), "the replacement serves the empty partitions")
    cluster.expect(not heir.node.serves, "a node that has more to copy is not ready")
    heir.disk.capacity = None
    cluster.until(lambda: heir.node.serves, "the replacement is ready")


@shaped(nodes=6, zones=3)
def backups_while_a_zone_is_down(vault: Vault) -> None:
    """A zone acknowledges a write by itself, and goes down. Backups continue, and have that write once it is back."""
    keys = vault.fill(20)
    vault.backup()
    replica = vault.holders(KEY)[0]
    zone = _zone_of(vault, replica)
    vault.cut_off(zone)
    vault.put(replica, KEY, b"hinted")
    vault.kill(*zone)
    vault.unite()
    for value in b"changed", None:
        vault.update(vault.source.running[0], value, keys.pop())
        saved = vault.backup()
        vault.expect(saved.summary.pending_hints, "the backup admits that it may lack hinted writes")
        vault.expect(all(host.name in saved.failure for host in zone), f"the error names the hosts: {saved.failure}")
        vault.restore(exact=True)
    vault.heal()
    vault.backup()
    vault.restore(exact=True)
    vault.has(vault.target, [b"hinted"])
    vault.expect(vault.backup().reason is None, "increments resume")


def increment_outlasts_the_loss_of_quorums(vault: Vault) -> None:
    """Two hosts of three are down for longer than the timeout. A full copy would not help, so the increment waits."""
    vault.backup()
    for has_begun in (False, True):
        vault.fill(3, prefix=b"%d" % has_begun)
        process = vault.operator.start_backup()
        with patch.object(FeedPolls, "_serve", nothing) if has_begun else nullcontext():
            vault.wait(0.1 * has_begun)
            vault.take_down(*vault.hosts[1:])
        vault.world.after((TIMEOUT_S + NOTICED_S) * SECOND, vault.start, *vault.hosts[1:])
        saved = process.wait("backups-work").result
        vault.expect(saved and saved.reason is None, "the backup is an increment")
        vault.settle()
    vault.restore()


def _lose_quorums(vault: Vault) -> Iterator[bytes]:
    """Take down two replicas of `KEY`. Return keys that still have a quorum."""
    vault.take_down(*vault.holders(KEY)[:2])
    keys = (b"live-%d" % number for number in count())
    return (key for key in keys if len(vault.holders(key)) >= vault.source.options.w)


def _keep_writing(vault: Vault, keys: Iterator[bytes]) -> None:
    writer = Program(vault.source, "writer")

    def script() -> Script[None]:
        for key in keys:
            yield from writer.calling(partial(Call.put, key=key, value=b"value", overwrite=True))
            yield Sleep(SECOND)

    writer.spawn(script())


def _expect_timeout(vault: Vault, process: JobProcess) -> None:
    error = process.wait("backups-work").error
    vault.expect("has not advanced" in str(error), f"the command reports the stalled feed, not {error!r}")


def _block_the_feed(vault: Vault) -> None:
    """Log an atomic key that then loses its majority, and behind it many keys that stay readable."""
    vault.atomic(vault.source, b"value")
    holder, keys = vault.holders(KEY)[-1], _lose_quorums(vault)
    for key in islice((key for key in keys if holder in vault.holders(key)), 2 * BACKLOG_COUNT):
        vault.put(holder, key, b"value")


@shaped(nodes=5)
def backup_gives_up_beside_writes(vault: Vault) -> None:
    """An increment cannot catch up, since two hosts stay down. New writes must not keep it running."""
    vault.backup()
    _keep_writing(vault, _lose_quorums(vault))
    _expect_timeout(vault, vault.operator.start_backup())


@shaped(nodes=5)
def backup_gives_up_on_an_unreadable_key(vault: Vault) -> None:
    """Each retry of an increment reads the keys beside an unreadable one again. They must not keep it running."""
    vault.backup()
    _block_the_feed(vault)
    _expect_timeout(vault, vault.operator.start_backup())


@shaped(nodes=5)
def mirror_gives_up_beside_writes(vault: Vault) -> None:
    """A mirror with `once` cannot catch up, since two hosts stay down. New writes must not keep it running."""
    vault.mirror()
    _keep_writing(vault, _lose_quorums(vault))
    _expect_timeout(vault, MirrorProcess(vault.source, vault.target, once=True))


@shaped(nodes=5)
def mirror_gives_up_on_an_unreadable_key(vault: Vault) -> None:
    """A mirror with `once` reads the keys beside an unreadable one repeatedly. They must not keep it running."""
    vault.mirror()
    _block_the_feed(vault)
    _expect_timeout(vault, MirrorProcess(vault.source, vault.target, once=True))


@shaped(nodes=3)
def backup_outlasts_several_outages(vault: Vault) -> None:
    """An increment times out several times, but gets further in between. It must not give up."""
    vault.backup()
    vault.fill(10 * FEED_KEYS_MAX)
    reports: list[Progress] = []
    process = vault.operator.start_backup(progress=reports.append, rate=FEED_KEYS_MAX)
    for _ in range(ATTEMPTS_COUNT):
        reports.clear()
        vault.as_soon_as(lambda: any(report.keys for report in reports), "the backup saves a page")
        vault.take_down(*vault.hosts[1:])
        vault.wait(TIMEOUT_S)
        vault.start(*vault.hosts[1:])
    vault.expect(process.wait("backups-work").error is None, f"the backup succeeds: {process.error}")
    vault.restore()


def _is_settled(cluster: ScenarioCluster, home: Host) -> bool:
    return home.node.coordinator.homes.tenures[cluster.partition(KEY)] == Tenure.SETTLED


def _update_before_repair(cluster: ScenarioCluster, home: Host, outdated: Shown) -> None:
    """Start a home, hold up hints and repair, and update a replaced value. A success would give the key siblings."""
    with patch.object(HintedHandoff, "_advance", nothing), patch.object(AntiEntropy, "_compare", nothing):
        cluster.start(home)
        cluster.wait(NOTICED_S)
        response = cluster.ask(home, Op.PUT, KEY, b"second", outdated.context, bytes(16), {"only": True})
    cluster.expect(told(response) == "conflict", f"the second update of one value is refused, not {told(response)}")


def home_returns_beside_a_dead_member(cluster: ScenarioCluster) -> None:
    """A home has missed an update. It settles although another member is dead, but only once it has its hints."""
    home, successor, _ = cluster.holders(KEY)
    seen = cluster.put(home, KEY, b"old", w=3)
    cluster.take_down(home, cluster.others(KEY)[0])
    cluster.put(successor, KEY, b"first", seen, only=True)
    cluster.fill(20)  # this leaves hints for the dead member too
    _update_before_repair(cluster, home, seen)
    cluster.until(lambda: _is_settled(cluster, home), "the home settles", 5 * SECOND)
    expect_outcome(cluster, b"first")


def home_settles_without_a_dead_fallback(cluster: ScenarioCluster) -> None:
    """Only dead fallbacks have an update. The home settles and takes another one, and both survive as siblings."""
    replicas, fallbacks = cluster.holders(KEY), cluster.others(KEY)
    seen = cluster.put(replicas[0], KEY, b"old", w=3)
    cluster.take_down(*replicas)
    cluster.put(fallbacks[0], KEY, b"first", seen, only=True)
    cluster.kill(*fallbacks)
    cluster.start(*replicas)
    cluster.until(lambda: _is_settled(cluster, replicas[0]), "the home settles", NOTICED_S * SECOND)
    cluster.put(replicas[0], KEY, b"second", seen, only=True)
    expect_outcome(cluster, b"first", b"second")


@shaped(nodes=3)
def home_returns_while_a_replica_is_down(cluster: ScenarioCluster) -> None:
    """A home has missed an update, whose coordinator is dead now. No hint tells of it, so the home must ask."""
    home, successor, _ = cluster.holders(KEY)
    seen = cluster.put(home, KEY, b"old", w=3)
    cluster.take_down(home)
    cluster.put(successor, KEY, b"first", seen, only=True)
    cluster.kill(successor)
    _update_before_repair(cluster, home, seen)
    expect_outcome(cluster, b"first")


def removal_missed_by_one_member(cluster: ScenarioCluster) -> None:
    """A member is down while another is removed. A removal changes no digest, and yet gossip must tell of it."""
    at, *_, away, dead = cluster.hosts
    cluster.take_down(away, dead)
    cluster.bury(dead, at=at)
    with patch.object(Needs, "lost_seat", nothing):  # a claim would spread the removal too
        cluster.start(away)
        membership = away.node.cluster.membership
        cluster.until(lambda: not membership.is_member(dead.id), "gossip tells of the removal", 5 * SECOND)
