"""Checks that nodes understand every message, since only shipped clients and other nodes send any."""

from contextlib import AbstractContextManager
from typing import Any

from dynafast.errors import PeerProtocolError
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import Function, applied, around
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.traffic import Served

MISUNDERSTOOD = frozenset({"bad-request", "unknown-op"})
TRIED_TYPE = "malformed item:"  # begins the error with which `fits` finds out that an item has another type


def nothing_malformed() -> AbstractContextManager[object]:
    """Fail as soon as a node or a client finds a message malformed. It would ask again, or take a slower way."""

    def create(initialize: Function, error: PeerProtocolError, message: str) -> None:
        if not message.startswith(TRIED_TYPE):
            raise ViolationError("messages-are-valid", message)
        initialize(error, message)

    return applied(around(PeerProtocolError, "__init__", create))


class ProtocolWatch:
    """Fails at an error that blames the sender of a request. The sender would often retry, and so hide the bug."""

    ops = frozenset(Op)

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if response[0] == Op.ERROR and response[2] in MISUNDERSTOOD and not self._sim.expects_invalid:
            detail = f"{request.host.name} refuses a {request.op.name} of {request.end.far.owner.place}: {response[3]}"
            raise ViolationError("requests-are-valid", detail)
