"""Scenarios about data directories that were copied, put back, or started at another address."""

from dynafast.sim.machines.disk import Disk
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


def restored_after_one_start(cluster: ScenarioCluster) -> None:
    """A node's directory is copied, the node starts once more, and the copy is put back.

    The copy lacks what was written since, and has what was deleted. Each start from it must end as ``stale``.
    """
    keys = cluster.fill(20)
    host = cluster.hosts[1]
    cluster.rest()
    host.kill()
    old = host.disk.copy()
    cluster.restart(host)
    cluster.update(cluster.hosts[0], None, *keys)
    cluster.fill(20, prefix=b"later")
    cluster.wait(60)  # deleted keys are gone from every disk
    cluster.bury(host)
    for start in range(20):  # more starts than an entry remembers: each must notice that the directory is old
        host.disk, host.ended = old, None
        host.start()
        cluster.until(lambda: not host.up, f"start {start} finds it out")
        cluster.expect(host.ended == "stale", f"it ends as an old copy, not as {host.ended}")
    cluster.expect(not any(cluster.get(cluster.hosts[0], key, r=2).values for key in keys), "what was deleted stays so")
    cluster.rejoin(host)


def put_back_after_a_start_unheard_of(cluster: ScenarioCluster) -> None:
    """A node starts while it is cut off, takes a write, and is put back to the state before that start.

    A client still has the context of that write. The node must not use the dot of the write again.
    """
    host, *others = cluster.holders(KEY)
    cluster.put(host, KEY, b"before")
    cluster.rest()
    host.running.stop()
    cluster.until(lambda: not host.up, "it has stopped")
    old = host.disk.copy()
    cluster.part([host])
    host.start()
    cluster.wait(4)  # after that it serves alone
    seen = cluster.put(host, KEY, b"lost", cluster.get(host, KEY, r=1), w=1)
    host.kill()
    host.disk = old
    cluster.unite()
    cluster.restart(host)
    cluster.put(host, KEY, b"after", cluster.get(host, KEY, r=3), w=3)
    cluster.put(others[0], KEY, b"by who knows the lost one", seen, w=3)
    cluster.expect(len(cluster.get(host, KEY, r=3).values) == 2, "neither of the two has seen the other")


def put_back_and_started_twice(cluster: ScenarioCluster) -> None:
    """A node's directory is put back to before a start that one member alone has heard of.

    Then the node starts twice while it reaches only the others, and they tell that member. It must still know better.
    """
    cluster.fill(20)
    cluster.rest()
    host, witness, *others = cluster.hosts
    host.kill()
    old = host.disk.copy()
    cluster.part([host, witness], others)
    host.start()
    cluster.wait(5)
    host.kill()
    host.disk, host.counts = old, False
    cluster.sim.forget(host)
    cluster.unite([host, witness], others)
    cluster.part([witness], [host, *others])
    for _ in range(2):
        host.restart()
        cluster.wait(5)
    cluster.unite([witness], others)
    cluster.wait(10)
    cluster.unite([witness], [host])
    cluster.until(lambda: not host.up, "it finds out that the directory is old")
    cluster.expect(host.ended == "stale", f"it ends as an old copy, not as {host.ended}")
    cluster.rejoin(host)


def _start_copy(cluster: ScenarioCluster, disk: Disk, away_from: list[Host]) -> Host:
    """Start a new machine with the copy of a disk. It cannot reach the machines *away_from*."""
    copy = cluster.sim.make_host()
    copy.disk, copy.counts = disk, False
    cluster.part([copy], away_from)
    copy.start()
    return copy


def copy_started_aside(cluster: ScenarioCluster) -> None:
    """A copy of a running node's directory is started on another machine: the copy must end, and the node go on."""
    cluster.fill(20)
    live = cluster.hosts[1]
    copy = _start_copy(cluster, live.disk.copy(), [])
    cluster.fill(20, prefix=b"later")
    cluster.until(lambda: copy.ended, "the copy ends")
    cluster.expect(live.up and copy.ended == "copy", f"the node runs, and the copy knows that: {copy.ended}")


def copy_that_cannot_ask_its_node(cluster: ScenarioCluster) -> None:
    """A copy of a running node's directory reaches only the other nodes. These ask the node whether it still runs."""
    live = cluster.hosts[1]
    # After the node's last milestone, nothing shows that the copy is old.
    cluster.wait(6)
    copy = _start_copy(cluster, live.disk.copy(), [live])
    cluster.until(lambda: copy.ended, "the copy ends")
    cluster.expect(live.up and copy.ended == "copy", f"the node runs, and the copy is told so: {copy.ended}")


def copy_heard_first_by_a_third(cluster: ScenarioCluster) -> None:
    """A member that is cut off from a node mistakes a copy for it, and tells all others: the node must go on."""
    cluster.fill(20)
    live, third, *others = cluster.hosts
    cluster.cut_off([live], [third])
    copy = _start_copy(cluster, live.disk.copy(), [live, *others])
    cluster.until(lambda: copy.ended, "the copy ends")
    cluster.expect(live.up, "the node runs")
    cluster.unite([live], [third])
    cluster.rest()
    live.restart()


def copy_started_while_its_node_restarts(cluster: ScenarioCluster) -> None:
    """A copy of a directory starts just before its node restarts. The copy must end without announcing itself."""
    cluster.fill(20)
    live = cluster.hosts[1]
    live.kill()
    copy = _start_copy(cluster, live.disk.copy(), [])
    cluster.wait(3)
    live.start()
    cluster.until(lambda: copy.ended, "the copy ends")
    cluster.rest()
    cluster.expect(live.up, "the node runs")


def copy_started_while_its_node_is_stopped(cluster: ScenarioCluster) -> None:
    """While a node is stopped, an older copy of its directory is started: the copy must end."""
    cluster.fill(20)
    cluster.rest()
    live = cluster.hosts[1]
    old = live.disk.copy()
    cluster.fill(20, prefix=b"later")
    live.running.stop()
    cluster.until(lambda: not live.up, "the node has stopped")
    copy = _start_copy(cluster, old, [])
    cluster.until(lambda: copy.ended, "the copy ends")


def every_node_at_a_new_address(cluster: ScenarioCluster) -> None:
    """All nodes come back at new addresses. Each but the first is told the address of the first."""
    keys = cluster.fill(20)
    cluster.kill(*cluster.hosts)
    for host in cluster.hosts:
        host.move()
        host.seeds = [] if host is cluster.hosts[0] else [cluster.hosts[0].address]
    for host in cluster.hosts:
        host.start()
        cluster.wait(1)
    cluster.expect(len(cluster.outcome(*keys)) == len(keys), "what was written is there")


def one_node_at_a_new_address(cluster: ScenarioCluster) -> None:
    """One node comes back at a new address, and is told nothing: it must find the others, and they must hear of it."""
    cluster.fill(20)
    cluster.hosts[1].kill()
    cluster.hosts[1].move()
