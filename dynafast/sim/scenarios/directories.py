"""Scenarios about data directories that were copied, put back, or started at another address."""

from dynafast.sim.machines.disk import Disk
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, Stage


def restored_after_one_start(stage: Stage) -> None:
    """A node's directory is copied, the node starts once more, and the copy is put back.

    The copy lacks what was written since, and has what was deleted. Each start from it must end as ``stale``.
    """
    keys = stage.fill(20)
    host = stage.hosts[1]
    stage.rest()
    host.kill()
    old = host.disk.copy()
    stage.restart(host)
    stage.update(stage.hosts[0], None, *keys)
    stage.fill(20, prefix=b"later")
    stage.wait(60)  # deleted keys are gone from every disk
    stage.bury(host)
    for start in range(20):  # more starts than an entry remembers: each must notice that the directory is old
        host.disk, host.ended = old, None
        host.start()
        stage.until(lambda: not host.up, f"start {start} finds it out")
        stage.expect(host.ended == "stale", f"it ends as an old copy, not as {host.ended}")
    stage.expect(not any(stage.get(stage.hosts[0], key, r=2).values for key in keys), "what was deleted stays so")
    stage.rejoin(host)


def put_back_after_a_start_unheard_of(stage: Stage) -> None:
    """A node starts while it is cut off, takes a write, and is put back to the state before that start.

    A client still has the context of that write. The node must not use the dot of the write again.
    """
    host, *others = stage.holders(KEY)
    stage.put(host, KEY, b"before")
    stage.rest()
    host.running.stop()
    stage.until(lambda: not host.up, "it has stopped")
    old = host.disk.copy()
    stage.part([host])
    host.start()
    stage.wait(4)  # after that it serves alone
    seen = stage.put(host, KEY, b"lost", stage.get(host, KEY, r=1), w=1)
    host.kill()
    host.disk = old
    stage.unite()
    stage.restart(host)
    stage.put(host, KEY, b"after", stage.get(host, KEY, r=3), w=3)
    stage.put(others[0], KEY, b"by who knows the lost one", seen, w=3)
    stage.expect(len(stage.get(host, KEY, r=3).values) == 2, "neither of the two has seen the other")


def put_back_and_started_twice(stage: Stage) -> None:
    """A node's directory is put back to before a start that one member alone has heard of.

    Then the node starts twice while it reaches only the others, and they tell that member. It must still know better.
    """
    stage.fill(20)
    stage.rest()
    host, witness, *others = stage.hosts
    host.kill()
    old = host.disk.copy()
    stage.part([host, witness], others)
    host.start()
    stage.wait(5)
    host.kill()
    host.disk, host.counts = old, False
    stage.sim.forget(host)
    stage.unite([host, witness], others)
    stage.part([witness], [host, *others])
    for _ in range(2):
        host.restart()
        stage.wait(5)
    stage.unite([witness], others)
    stage.wait(10)
    stage.unite([witness], [host])
    stage.until(lambda: not host.up, "it finds out that the directory is old")
    stage.expect(host.ended == "stale", f"it ends as an old copy, not as {host.ended}")
    stage.rejoin(host)


def _start_copy(stage: Stage, disk: Disk, away_from: list[Host]) -> Host:
    """Start a new machine with the copy of a disk. It cannot reach the machines *away_from*."""
    copy = stage.sim.make_host()
    copy.disk, copy.counts = disk, False
    stage.part([copy], away_from)
    copy.start()
    return copy


def copy_started_aside(stage: Stage) -> None:
    """A copy of a running node's directory is started on another machine: the copy must end, and the node go on."""
    stage.fill(20)
    live = stage.hosts[1]
    copy = _start_copy(stage, live.disk.copy(), [])
    stage.fill(20, prefix=b"later")
    stage.until(lambda: copy.ended, "the copy ends")
    stage.expect(live.up and copy.ended == "copy", f"the node runs, and the copy knows that: {copy.ended}")


def copy_that_cannot_ask_its_node(stage: Stage) -> None:
    """A copy of a running node's directory reaches only the other nodes. These ask the node whether it still runs."""
    live = stage.hosts[1]
    copy = _start_copy(stage, live.disk.copy(), [live])
    stage.until(lambda: copy.ended, "the copy ends")
    stage.expect(live.up and copy.ended == "copy", f"the node runs, and the copy is told so: {copy.ended}")


def copy_heard_first_by_a_third(stage: Stage) -> None:
    """A member that is cut off from a node mistakes a copy for it, and tells all others: the node must go on."""
    stage.fill(20)
    live, third, *others = stage.hosts
    stage.cut_off([live], [third])
    copy = _start_copy(stage, live.disk.copy(), [live, *others])
    stage.until(lambda: copy.ended, "the copy ends")
    stage.expect(live.up, "the node runs")
    stage.unite([live], [third])
    stage.rest()
    live.restart()


def copy_started_while_its_node_restarts(stage: Stage) -> None:
    """A copy of a directory starts just before its node restarts. The copy must end without announcing itself."""
    stage.fill(20)
    live = stage.hosts[1]
    live.kill()
    copy = _start_copy(stage, live.disk.copy(), [])
    stage.wait(3)
    live.start()
    stage.until(lambda: copy.ended, "the copy ends")
    stage.rest()
    stage.expect(live.up, "the node runs")


def copy_started_while_its_node_is_stopped(stage: Stage) -> None:
    """While a node is stopped, an older copy of its directory is started: the copy must end."""
    stage.fill(20)
    stage.rest()
    live = stage.hosts[1]
    old = live.disk.copy()
    stage.fill(20, prefix=b"later")
    live.running.stop()
    stage.until(lambda: not live.up, "the node has stopped")
    copy = _start_copy(stage, old, [])
    stage.until(lambda: copy.ended, "the copy ends")


def every_node_at_a_new_address(stage: Stage) -> None:
    """All nodes come back at new addresses. Each but the first is told the address of the first."""
    keys = stage.fill(20)
    stage.kill(*stage.hosts)
    for host in stage.hosts:
        host.move()
        host.seeds = [] if host is stage.hosts[0] else [stage.hosts[0].address]
    for host in stage.hosts:
        host.start()
        stage.wait(1)
    stage.expect(len(stage.outcome(*keys)) == len(keys), "what was written is there")


def one_node_at_a_new_address(stage: Stage) -> None:
    """One node comes back at a new address, and is told nothing: it must find the others, and they must hear of it."""
    stage.fill(20)
    stage.hosts[1].kill()
    stage.hosts[1].move()
