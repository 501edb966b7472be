"""Scenarios for the settings of the cluster."""

from dynafast.sim.scenarios.cluster import SLOW, ScenarioCluster, shaped
from dynafast.sim.workloads.settings import NAMES, SettingChange, SettingsOperator


@shaped(nodes=3)
def revocation_while_a_node_is_down(cluster: ScenarioCluster) -> None:
    """A node misses a revocation, and later all machines lose power. All must have it in the end."""
    operator = SettingsOperator(cluster.sim)
    first, second, absent = cluster.hosts
    cluster.kill(absent)
    _finish(cluster, operator.revoke(first))
    for host in (first, second):
        host.kill()
        host.disk.lose_power(None)
    cluster.heal()
    operator.check()


@shaped(nodes=3)
def revocation_beside_a_slow_disk(cluster: ScenarioCluster) -> None:
    """One node cannot sync a revocation. It must be named as lacking it."""
    operator = SettingsOperator(cluster.sim)
    first, _, slow = cluster.hosts
    slow.slow = SLOW
    change = _finish(cluster, operator.revoke(first))
    cluster.expect(len(change.witnesses) == 2, "the other two confirm the revocation")
    cluster.restart(slow)
    cluster.heal()
    operator.check()


@shaped(nodes=3)
def setting_changed_at_each_node(cluster: ScenarioCluster) -> None:
    """One name is set and cleared through one node after the other. The last change must stay."""
    operator = SettingsOperator(cluster.sim)
    for host, value in zip(cluster.hosts, (b"red", None, b"blue"), strict=True):
        _finish(cluster, operator.set_color(host, NAMES[0], value))
    operator.check()


def _finish(cluster: ScenarioCluster, change: SettingChange) -> SettingChange:
    cluster.until(lambda: change.has_ended, "the change of the settings ends")
    return change
