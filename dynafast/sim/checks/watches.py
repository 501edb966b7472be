"""Lists the checks that see each write of a disk and each message of a node."""

from dynafast.sim.checks.ballots import BallotWatch
from dynafast.sim.checks.epochs import EpochWatch
from dynafast.sim.checks.horizon import HorizonWatch
from dynafast.sim.checks.margin import MarginWatch
from dynafast.sim.checks.openings import OpeningWatch
from dynafast.sim.checks.ownership import Ownership
from dynafast.sim.checks.promises import PromiseWatch
from dynafast.sim.checks.proposals import ProposalWatch
from dynafast.sim.checks.protocol import ProtocolWatch
from dynafast.sim.checks.pushes import PushWatch
from dynafast.sim.checks.statements import StatementWatch
from dynafast.sim.checks.witnesses import WitnessWatch
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import TrafficListener
from dynafast.storage.interface import Family


class Watches:
    """The checks of the margin of one cluster. The *listeners* are those that see messages."""

    def __init__(self, sim: SimulatedCluster) -> None:
        ownership = Ownership(sim)
        self._margin = MarginWatch(sim, ownership)
        self._statements = StatementWatch(sim)
        self._horizon = HorizonWatch(ownership)
        self.pushes = PushWatch(sim, ownership) if sim.options.primary else None
        self.listeners: list[TrafficListener] = [
            self._margin,
            PromiseWatch(),
            ProposalWatch(sim),
            EpochWatch(),
            ProtocolWatch(sim),
            self._statements,
            WitnessWatch(sim),
            BallotWatch(),
            self._horizon,
            OpeningWatch(sim),
        ]
        if self.pushes is not None:
            self.listeners.append(self.pushes)

    def changed(self, host: Host, family: Family, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Take an entry that the store of a machine has just written or deleted. Raises ViolationError."""
        self._margin.changed(host, family, key, before, after)
        if self.pushes is not None:
            self.pushes.changed(host, family, key, before, after)
        if family is not Family.OBJECTS:
            return
        if after is None:
            self._statements.deleted(host, key)
        else:
            self._horizon.stored(host, key, before, after)
