"""Scenarios of nodes that cannot know by themselves whether they still belong: after a restart, and on a snapshot."""

from dynafast.core.cluster.entries import FIRST_VERSION
from dynafast.core.cluster.versions import MILESTONE
from dynafast.protocol import Op
from dynafast.sim.checks.availability import AvailabilityWatch
from dynafast.sim.checks.belonging import watch_apart
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.faults.operators import enter, told
from dynafast.sim.faults.snapshots import SnapshotWatch
from dynafast.sim.machines.disk import Disk
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, shaped

STARTED_S = 4  # a node that reaches few peers takes requests by then


def replaced_nodes_return_together(cluster: ScenarioCluster) -> None:
    """Two nodes die, and are removed. They return where they reach only each other, and must serve no quorum."""
    gone = [cluster.holders(KEY)[0], cluster.others(KEY)[0]]
    cluster.put(gone[0], KEY, b"token", w=3)
    cluster.kill(*gone)
    for host in gone:
        cluster.bury(host, at=cluster.sim.running[0], after_s=NOTICED_S, accept_loss=True)
    cluster.part(gone, cluster.hosts)
    cluster.sim.faulty = True
    watch_apart(cluster.sim, gone)
    cluster.start(*gone)
    cluster.wait(STARTED_S)
    cluster.sim.faulty = False
    cluster.kill(*gone)


def minority_restarts_and_meets_a_member(cluster: ScenarioCluster) -> None:
    """A restarted minority serves only quorums of one. One node that has kept running can vouch for it."""
    one, two, witness = cluster.holders(KEY)
    cluster.put(one, KEY, b"token", w=3)
    cluster.kill(*cluster.besides(witness))
    cluster.part([witness])
    cluster.start(one, two)
    cluster.wait(STARTED_S)
    cluster.expect(told(cluster.ask(one, Op.GET, KEY, None)) == "unavailable", "the minority refuses a get")
    cluster.expect(cluster.get(one, KEY, r=1).values, "it serves a quorum of one")
    two.kill()
    cluster.unite()
    cluster.wait(STARTED_S)
    cluster.expect(cluster.get(one, KEY).values, "two hosts serve")


@shaped(nodes=10, regions=2, distance_ms=40)
def region_vouches_for_a_latecomer(cluster: ScenarioCluster) -> None:
    """A region of five restarts while it is cut off. A host that comes late meets only one that has met most."""
    witness, late, *others = [host for host in cluster.hosts if host.region == 0]
    cluster.kill(*cluster.hosts)
    cluster.start(witness, *others)
    cluster.wait(STARTED_S)
    cluster.kill(*others)
    cluster.start(late)
    cluster.sim.faulty = True
    AvailabilityWatch(cluster.sim).watch()
    cluster.wait(2 * STARTED_S)
    cluster.sim.faulty = False
    cluster.put(late, KEY, b"value")


@shaped(nodes=4)
def only_a_lost_member_knows_a_new_node(cluster: ScenarioCluster) -> None:
    """A node joins through a member that is cut off, and is then removed. GC continues, and the new node returns."""
    keys = [cluster.key_in(partition) for partition in range(cluster.sim.options.partitions)]
    seed, *others = cluster.hosts
    for key in keys:
        cluster.put(seed, key, b"private", w=3)
    cluster.cut_off([seed])
    new = cluster.sim.make_host()
    cluster.part([new], others)
    cluster.sim.begin_change(new)
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: new in cluster.hosts, "the member admits the new node")
    cluster.wait(STARTED_S)
    stored = next(key for key in keys if cluster.stores(seed, key))
    cluster.history(stored).begin_write(bytes(16), b"blind", NOTHING, overwrite=False, client="blind")
    cluster.ask(seed, Op.PUT, stored, b"blind", None, bytes(16), None)
    cluster.bury(seed, at=others[0], after_s=NOTICED_S)
    cluster.wait(2 * NOTICED_S)
    for key in keys:
        cluster.delete(others[0], key)
    cluster.until(lambda: not any(cluster.stores(one, key) for one in others for key in keys), "GC has run")
    cluster.expect(b"private" not in cluster.outcome(*keys), "the old value stays deleted")


@shaped(nodes=1)
def only_host_restarts_after_a_failed_join(cluster: ScenarioCluster) -> None:
    """A new node dies before it has a seat. The only host must not wait for it after a restart."""
    [host] = cluster.hosts
    cluster.put(host, KEY, b"milk")
    new = cluster.join()
    cluster.as_soon_as(lambda: len(host.node.cluster.members()) > 1, "the host hears of the new node")
    cluster.bury(new)
    cluster.wait(1)
    host.restart()
    cluster.wait(STARTED_S)
    cluster.expect(told(cluster.ask(host, Op.GET, KEY, None)) == "ok", "the only host serves")
    cluster.operate(host, Op.REMOVE, new.name, False)


@shaped(nodes=5)
def two_members_serve_beside_an_unknown_node(cluster: ScenarioCluster) -> None:
    """A node joins through two members that are cut off. It refuses to be a fallback, and they serve without it."""
    pair, others = cluster.hosts[:2], cluster.hosts[2:]
    cluster.cut_off(pair)
    new = cluster.sim.make_host()
    cluster.part([new], others)
    cluster.sim.begin_change(new)
    enter(cluster.sim, new, None, change=new)
    cluster.until(lambda: new in cluster.hosts, "a member admits the new node")
    cluster.wait(STARTED_S)
    cluster.expect(told(cluster.ask(new, Op.GET, KEY, {"r": 1})) == "starting", "the new node serves nothing")
    watch = AvailabilityWatch(cluster.sim)
    watch.probe()
    cluster.expect(watch.served >= cluster.sim.options.partitions, "the two members take a put of any key")


def snapshot_before_a_collection(cluster: ScenarioCluster) -> None:
    """A running node's disk is copied, and a key is deleted and collected. At once the copy returns, and is refused."""
    _snapshot_before_a_collection(cluster)


@shaped(nodes=3)
def snapshot_before_a_collection_on_full_disks(cluster: ScenarioCluster) -> None:
    """The same, while the disks take only writes that free space."""
    _snapshot_before_a_collection(cluster, is_full=True)


def _snapshot_before_a_collection(cluster: ScenarioCluster, *, is_full: bool = False) -> None:
    host = cluster.holders(KEY)[1]
    seen = cluster.put(host, KEY, b"private", w=3)
    first_milestone = FIRST_VERSION + MILESTONE
    cluster.as_soon_as(lambda: host.node.cluster.published.version >= first_milestone, "the node has told of the write")
    copy = host.disk.copy()
    cluster.put(host, KEY, None, seen, w=3)
    for one in cluster.hosts:
        one.disk.full, one.disk.reserve = is_full, 1 << 20
    cluster.until(lambda: not any(cluster.stores(one, KEY) for one in cluster.hosts), "the tombstone is collected")
    cluster.fill_disks()
    _expect_refusal(cluster, host, copy)


def snapshot_before_a_write(cluster: ScenarioCluster) -> None:
    """A running node's disk is copied, and then it stores a write. A few seconds later, the copy is refused."""
    host = cluster.holders(KEY)[0]
    copy = host.disk.copy()
    host.copy = host.id, copy
    cluster.sim.faulty = True
    SnapshotWatch(cluster.sim, host.running, copy).watch()
    cluster.put(host, KEY, b"order")
    cluster.wait(8)
    cluster.sim.faulty = False
    _expect_refusal(cluster, host, copy)


def _expect_refusal(cluster: ScenarioCluster, host: Host, copy: Disk) -> None:
    cluster.bury(host)
    host.disk = copy
    host.start()
    cluster.wait(STARTED_S)
    cluster.expect(host.ended == "stale", "the copy is refused")
    cluster.rejoin(host)
