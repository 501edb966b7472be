"""An operator who revokes tokens and changes other settings of the cluster, at any node and beside any fault.

Also checks ``settings-converge``, ``revocation-holds`` and ``later-setting-wins``.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dynafast.core.node import Node
from dynafast.core.settings.revocations import Revocations
from dynafast.core.settings.sections import row_key
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.protocol import Op
from dynafast.protocol.access import REVOKED
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.operators import OperatorRequest, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import Disk
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Task
from dynafast.storage.interface import Family

ONE_IN = 3  # of the seeds have this operator
PAUSE_NS = 800 * MS  # between two changes, at most
CHANGES_MAX = 60
CONVERGE_NS = 2 * SECOND
COLORS = "colors"  # a section that only the simulator has
NAMES = (b"sky", b"sea", b"sun")


@dataclass(slots=True)
class SettingChange:
    """One request of the operator.

    Attributes:
        has_ended: whether a response has come, or the operator has given up.
        confirmed_ns: when it learned that all members have the change; None: it has not.
        witnesses: the machines that have confirmed the change, each with the disk that it had.
    """

    section: str
    name: bytes
    value: bytes | None
    began_ns: int
    has_ended: bool = False
    confirmed_ns: int | None = None
    witnesses: list[tuple[Host, Disk]] = field(default_factory=list)


class SettingsOperator:
    """Makes changes, and remembers which members have confirmed each."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._rng = sim.world.random(f"settings{sim.name}")
        self._changes: list[SettingChange] = []
        self.tasks: list[Task] = []  # nobody waits for this operator

    def start_if_drawn(self) -> SettingsOperator:
        """Make changes for as long as the clients work, if the seed draws that."""
        if not self._rng.randrange(ONE_IN):
            self._continue()
        return self

    def _continue(self) -> None:
        sim, rng = self._sim, self._rng
        if not sim.may_continue() or len(self._changes) == CHANGES_MAX:
            return
        if sim.running and not sim.is_lull:
            at = rng.choice(sim.running)
            if rng.random() < 0.5:
                self.revoke(at)
            else:
                self.set_color(at, rng.choice(NAMES), rng.choice([None, b"%d" % len(self._changes)]))
        sim.world.after(rng.randrange(PAUSE_NS) + 1, self._continue)

    def revoke(self, at: Host) -> SettingChange:
        """Begin to revoke a new id at a running node."""
        return self._begin(at, REVOKED, b"%x" % len(self._changes), b"")

    def set_color(self, at: Host, name: bytes, value: bytes | None) -> SettingChange:
        """Begin to set or clear a name at a running node."""
        _settings(at).define(COLORS, check=nothing, changed=nothing)
        return self._begin(at, COLORS, name, value)

    def _begin(self, at: Host, section: str, name: bytes, value: bytes | None) -> SettingChange:
        change = SettingChange(section, name, value, self._sim.world.now)
        self._changes.append(change)
        known = [(host, host.disk) for host in self._sim.hosts if at.node.cluster.membership.is_member(host.id)]
        done = partial(self._note_response, change, at, at.node, known)
        OperatorRequest(self._sim, at, Op.SETTINGS, [section, [[name, value]]], done)
        return change

    def _note_response(
        self, change: SettingChange, at: Host, node: Node, known: list[tuple[Host, Disk]], response: list[Any] | None
    ) -> None:
        change.has_ended = True
        # Another process on that machine may know other members.
        if response is None or told(response) != "ok" or not at.up or at.node is not node:
            return
        lacking = response[2]["lacking"]
        if not lacking:
            change.confirmed_ns = self._sim.world.now
        for host, disk in known:
            if host.disk is disk and host.name not in lacking and node.cluster.membership.is_member(host.id):
                change.witnesses.append((host, disk))
                if change.section == REVOKED and disk.last_synced(Family.META, row_key(REVOKED, change.name)) is None:
                    detail = f"{host.name} has confirmed the revocation of {change.name!r}, but has not synced it"
                    raise ViolationError("revocation-holds", detail)

    def check(self) -> None:
        """Check the settings of the converged cluster."""
        if not self._changes:
            return
        self._sim.wait(self._unfinished)
        self._sim.wait(self._difference, CONVERGE_NS, "settings-converge")
        host = self._sim.hosts[0]
        for change in self._changes:
            is_lost = change.section == REVOKED and change.name.decode() not in host.node.runner.component(Revocations)
            if is_lost and self._survives(change):
                raise ViolationError("revocation-holds", f"the confirmed revocation of {change.name!r} is lost")
        for name in NAMES:
            self._check_color(name, _settings(host).values(COLORS).get(name))

    def _unfinished(self) -> str | None:
        return None if all(change.has_ended for change in self._changes) else "a change of the settings is in flight"

    def _difference(self) -> str | None:
        first, *others = self._sim.hosts
        for other in others:
            for section in (REVOKED, COLORS):
                if _settings(other).values(section) != _settings(first).values(section):
                    return f"{first.name} and {other.name} differ in the section {section}"
        return None

    def _survives(self, change: SettingChange) -> bool:
        """Whether a member still has a disk on which it has confirmed a change."""
        return any(host.disk is disk and host in self._sim.hosts for host, disk in change.witnesses)

    def _check_color(self, name: bytes, value: bytes | None) -> None:
        """A change that all members have confirmed replaces those that all had confirmed before it began."""
        changes = [change for change in self._changes if change.section == COLORS and change.name == name]
        began = [change.began_ns for change in changes if change.confirmed_ns is not None and self._survives(change)]
        possible = {one.value for one in changes if one.confirmed_ns is None or one.confirmed_ns >= max(began or [0])}
        if not began:
            possible.add(None)
        if value not in possible:
            raise ViolationError("later-setting-wins", f"{name!r} is {value!r}, which a later change has replaced")


def _settings(host: Host) -> ClusterSettings:
    return host.node.runner.component(ClusterSettings)
