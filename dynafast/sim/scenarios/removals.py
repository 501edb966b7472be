"""Scenarios in which a removed node is told of its removal, and later starts while no member responds."""

from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, Stage, shaped


@shaped(nodes=4)
def removed_node_starts_alone(stage: Stage) -> None:
    """The node exits when it is told. After its next start, it must acknowledge no write."""
    removed = _start_after_removal(stage)
    stage.until(lambda: not removed.up, "the removed node exits")
    _start_alone(stage, removed)


@shaped(nodes=4)
def power_cut_after_hearing_of_a_removal(stage: Stage) -> None:
    """The node loses power while it is stopping."""
    removed = _start_after_removal(stage)
    stage.as_soon_as(lambda: removed.node.ended, "the removed node is told")
    stage.wait(0.005)
    removed.kill()
    removed.disk.lose_power(None)
    _start_alone(stage, removed)


@shaped(nodes=4)
def removal_heard_with_a_full_disk(stage: Stage) -> None:
    """The disk refuses writes when the node is told, but takes the last writes before the node exits."""
    removed = _start_after_removal(stage)
    removed.disk.full = True
    stage.as_soon_as(lambda: removed.node.ended, "the removed node is told")
    removed.disk.full = False
    stage.until(lambda: not removed.up, "the removed node exits")
    _start_alone(stage, removed)


def _start_after_removal(stage: Stage) -> Host:
    removed, member, _ = stage.holders(KEY)
    stage.bury(removed, at=member, after_s=5)
    stage.rest()
    stage.start(removed)
    return removed


def _start_alone(stage: Stage, removed: Host) -> None:
    stage.kill(*stage.hosts)
    if removed.start():
        stage.wait(5)
        stage.put(removed, KEY, b"login", w=1)
