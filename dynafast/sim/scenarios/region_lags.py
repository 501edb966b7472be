"""Scenarios in which a region lacks writes that no reachable coordinator knows of. `RegionWatch` checks the lag."""

from dynafast.core.health.region_lag import RegionLag
from dynafast.core.membership.leave import Leave
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import Function, applied, around
from dynafast.sim.checks.regions import RegionWatch
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, shaped
from dynafast.storage.interface import Batch, Family

EAST, WEST, SOUTH = range(3)

two_regions = shaped(nodes=7, regions=2, distance_ms=40)  # the east has a host to spare


def _begin(cluster: ScenarioCluster) -> tuple[list[Host], list[Host]]:
    """Wait until nothing lags. Return the machines of the east, the replicas of `KEY` first, and those of the west."""
    hosts = cluster.holders(KEY) + cluster.others(KEY)
    east = [host for host in hosts if host.region == EAST]
    west = [host for host in hosts if host.region == WEST]
    cluster.wait(10)
    _expect_small_lag(cluster, west[0])
    RegionWatch(cluster.sim).watch()
    return east, west


def _without_regions(report: Function, lag: RegionLag, to: object) -> dict[str, object]:
    return {name: age for name, age in report(lag, to).items() if name != "regions"}


def _expect_small_lag(cluster: ScenarioCluster, host: Host) -> None:
    def is_small() -> bool:
        lag_s = cluster.ok(host, Op.STATUS, None)["regions"][WEST]["lag_seconds"]
        return lag_s is not None and lag_s < 2

    cluster.until(is_small, "the lag ends")


@two_regions
def keeper_of_hints_dies(cluster: ScenarioCluster) -> None:
    """The link returns without the node that has the hints. The lag lasts until repair has brought its write."""
    east, west = _begin(cluster)
    cluster.cut_off(west)
    cluster.put(east[0], KEY, b"ada")
    cluster.take_down(east[0])
    cluster.unite()
    _expect_small_lag(cluster, west[0])


@shaped(nodes=7, regions=2, distance_ms=40, w=1)
def unknown_node_is_asked_to_write_alone(cluster: ScenarioCluster) -> None:
    """With W=1, a new node is cut off as soon as it is admitted. No member could count its writes in the lag."""
    _begin(cluster)
    new = cluster.sim.make_host(zone=cluster.sim.facts.regions[EAST])
    cluster.sim.begin_change(new)
    enter(cluster.sim, new, None, change=new)
    cluster.sim.wait(lambda: None if new.up else "the node is admitted", every_ns=10_000)
    cluster.cut_off([new])
    cluster.expect(not any(new.id in one.node.cluster.peers for one in cluster.besides(new)), "no member knows it")
    _put_unless_refused(cluster, new)


@two_regions
def unknown_node_is_asked_to_keep_a_hint(cluster: ScenarioCluster) -> None:
    """A node joins through a member that is cut off. The others miss only one host, which cannot hide a write."""
    (seed, *_), _ = _begin(cluster)
    cluster.cut_off([seed])
    new = cluster.sim.make_host(zone=cluster.sim.facts.regions[EAST])
    cluster.part([new], cluster.besides(seed))
    cluster.sim.begin_change(new)
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: new in cluster.hosts, "the member admits the new node")
    cluster.wait(NOTICED_S)
    _put_unless_refused(cluster, seed)


def _put_unless_refused(cluster: ScenarioCluster, host: Host) -> None:
    """Write `KEY` if a node takes writes, and wait until a lag that misses the write would show."""
    if told(cluster.ask(host, Op.PUT, b"trial", b"", None, bytes(16), None)) == "ok":
        cluster.put(host, KEY, b"ada")
        cluster.wait(60)


@two_regions
def keeper_of_hints_is_removed(cluster: ScenarioCluster) -> None:
    """The hints are lost with their node. The members that remain have sent all of their own writes."""
    east, west = _begin(cluster)
    cluster.cut_off(west)
    cluster.put(east[0], KEY, b"ada")
    cluster.bury(east[0], at=east[1], after_s=NOTICED_S, accept_loss=True)
    cluster.wait(3)
    cluster.unite()

    # Full disks keep repair from bringing the write at once.
    cluster.as_soon_as(lambda: all(len(host.node.cluster.members()) == 6 for host in west), "the west learns of it")
    cluster.fill_disks(*west)
    cluster.wait(10)
    cluster.expect(not any(cluster.stores(host, KEY) for host in west), "the write is still on its way")
    cluster.fill_disks()
    _expect_small_lag(cluster, west[0])


@two_regions
def write_waits_at_a_fallback(cluster: ScenarioCluster) -> None:
    """Only a dead coordinator and a fallback have a write, so the replicas of both regions are equal without it."""
    (one, two, three, spare), west = _begin(cluster)
    cluster.cut_off([one, spare])
    cluster.put(one, KEY, b"ada")
    cluster.kill(one)
    cluster.unite([spare], west)
    cluster.wait(30)
    cluster.unite([spare], [two, three])
    _expect_small_lag(cluster, west[0])


@two_regions
def all_copies_are_out_of_reach(cluster: ScenarioCluster) -> None:
    """Both replicas that have a write die. Repair with the third proves nothing."""
    (one, two, _, _), west = _begin(cluster)
    cluster.cut_off([one, two])
    cluster.put(one, KEY, b"ada")
    cluster.kill(one, two)
    cluster.unite()
    cluster.wait(30)
    cluster.start(one)
    _expect_small_lag(cluster, west[0])


@two_regions
def stale_region_restarts(cluster: ScenarioCluster) -> None:
    """All nodes restart during a cut. The lag still counts from before the cut."""
    east, _ = _begin(cluster)
    cluster.cut_off(east)
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(5)
    cluster.kill(*cluster.hosts)
    cluster.start(*cluster.hosts)
    cluster.wait(5)


@two_regions
def node_restarts_before_its_first_save(cluster: ScenarioCluster) -> None:
    """A node has no saved lag when it restarts during a cut. Its peers take it for one that they have told already."""
    east, west = _begin(cluster)
    cluster.cut_off(west)
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(5)
    batch = Batch()
    batch.delete(Family.META, b"regions.lags")
    east[1].disk.write(batch)
    east[1].restart()

    # Its heartbeat can reach a peer after that has connected again, and before that has heard of the restart.
    with applied(around(RegionLag, "report", _without_regions)):
        cluster.wait(2)
    cluster.wait(3)


@shaped(nodes=4, regions=2, replicas=1, r=1, w=1, distance_ms=40)
def only_stale_replica_is_out_of_reach(cluster: ScenarioCluster) -> None:
    """The west's only replica of a key is cut off. Its other node is up to date, and must not speak for it."""
    east, west = _begin(cluster)
    cluster.cut_off(west[:1])
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(10)


@two_regions
def node_joins_beside_a_stale_region(cluster: ScenarioCluster) -> None:
    """A node joins the east during a cut. It shows the west's lag from before its own start."""
    east, west = _begin(cluster)
    cluster.cut_off(west)
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(5)
    new = cluster.sim.make_host(zone="east")
    cluster.part([new], west)
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: new in cluster.hosts, "the new node is let in")
    cluster.wait(5)
    cluster.expect(cluster.ok(new, Op.STATUS, None)["regions"][WEST]["lag_seconds"], "the new node shows a lag")


@shaped(nodes=4, regions=2, replicas=2, distance_ms=40)
def only_replica_is_cut_off_beside_a_leaving_host(cluster: ScenarioCluster) -> None:
    """The west has N hosts, but one has given its seat of a key to the other. It must not speak for that key."""
    east, (leaving, heir) = _begin(cluster)
    own, partition = leaving.node.cluster, cluster.partition(KEY)

    # It remains a member for as long as it waits for its Redis clients to go.
    departure = leaving.node.runner.component(Leave)
    drain_redis = departure.drain_redis
    departure.drain_redis = lambda: False
    cluster.leave(leaving, at=leaving)
    cluster.as_soon_as(lambda: heir.node.cluster.view.own[partition].bit_count() == 2, "the heir has both seats")
    cluster.wait(3)
    cluster.cut_off([heir])
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(10)
    cluster.expect(leaving.up and not own.view.own[partition], "the leaving host is a member without that seat")
    departure.drain_redis = drain_redis


@shaped(nodes=4, regions=2, replicas=2, distance_ms=40)
def both_copies_move_to_one_host(cluster: ScenarioCluster) -> None:
    """One of the east's two hosts gives its seats to the other, which dies. Repair with the first proves nothing."""
    (leaving, heir), west = _begin(cluster)

    # It remains a member for as long as it waits for its Redis clients to go.
    departure = leaving.node.runner.component(Leave)
    drain_redis = departure.drain_redis
    departure.drain_redis = lambda: False
    cluster.leave(leaving, at=leaving)
    cluster.part([heir], west)
    cluster.fill_disks(*west)
    cluster.put(heir, KEY, b"ada")
    cluster.until(lambda: not any(leaving.node.cluster.view.own), "the heir has all seats")
    cluster.take_down(heir)
    cluster.wait(10)
    cluster.expect(not any(cluster.stores(host, KEY) for host in west), "the write is still on its way")
    departure.drain_redis = drain_redis


@shaped(nodes=4, regions=2, replicas=1, r=1, w=1, distance_ms=40)
def stale_replica_gives_its_seat_away(cluster: ScenarioCluster) -> None:
    """The west's only replica of a key misses a write and leaves. Its heir is up to date, apart from that key."""
    east, (stale, heir) = _begin(cluster)
    cluster.cut_off([stale], east[:1])
    cluster.put(east[0], KEY, b"ada")
    cluster.wait(10)
    cluster.leave(stale, at=east[1])
    cluster.as_soon_as(lambda: bool(heir.node.cluster.view.own[cluster.partition(KEY)]), "the heir has the seat")
    cluster.fill_disks(heir)
    cluster.wait(10)
    cluster.expect(not cluster.stores(heir, KEY), "the write is still on its way")
    cluster.heal()
    _expect_small_lag(cluster, heir)


@shaped(nodes=2, regions=3, replicas=1, r=1, w=1, distance_ms=40)
def region_opens_beside_a_stale_region(cluster: ScenarioCluster) -> None:
    """The south is opened during a cut. It copies from the east, so it lacks what the east lacks."""
    [east], [west] = _begin(cluster)
    cluster.cut_off([west])
    cluster.put(west, KEY, b"ada")
    cluster.wait(10)
    new = cluster.sim.make_host(zone="south")
    cluster.part([new], [west])
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: cluster.ok(east, Op.STATUS, None)["regions"][SOUTH]["ready"], "the south serves")
    cluster.wait(3)


@shaped(nodes=1, regions=2, replicas=2, r=1, w=1, distance_ms=40)
def node_misses_the_opening_of_a_region(cluster: ScenarioCluster) -> None:
    """A node is cut off while the west is opened. It takes the west for empty, and then hears of it late."""
    [informed], ignorant = cluster.hosts, cluster.sim.make_host(zone="east")
    enter(cluster.sim, ignorant, None, change=ignorant)
    cluster.wait(10)
    RegionWatch(cluster.sim).watch()
    cluster.cut_off([ignorant])
    new = cluster.sim.make_host(zone="west")
    cluster.part([new], [ignorant])
    enter(cluster.sim, new, None, change=new)
    cluster.wait(10)
    cluster.cut_off([new])
    cluster.put(new, KEY, b"ada")
    cluster.wait(5)
    cluster.unite([ignorant], [informed])
    cluster.until(lambda: len(ignorant.node.cluster.members()) == 3, "it hears of the west")
    cluster.cut_off([ignorant])  # the other node of the east no longer covers for it
    cluster.wait(3)
    cluster.heal()
    _expect_small_lag(cluster, ignorant)


@shaped(nodes=3, regions=2, replicas=1, r=1, w=1, distance_ms=40)
def hint_waits_while_repair_succeeds(cluster: ScenarioCluster) -> None:
    """A fallback has the only copy of a write, and the west's disk refuses it. Repair finds all replicas equal."""
    (replica, fallback), [west] = _begin(cluster)
    cluster.cut_off([replica], [fallback])
    cluster.fill_disks(west)
    cluster.put(fallback, KEY, b"ada")
    cluster.wait(60)
    cluster.expect(not cluster.stores(west, KEY), "the write is still on its way")
    cluster.heal()
    _expect_small_lag(cluster, west)
