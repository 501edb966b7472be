"""Checks that nodes understand every request, since only shipped clients and other nodes send any."""

from typing import Any

from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.traffic import Served

MISUNDERSTOOD = frozenset({"bad-request", "unknown-op"})


class ProtocolWatch:
    """Fails at an error that blames the sender of a request. The sender would often retry, and so hide the bug."""

    ops = frozenset(Op)

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if response[0] == Op.ERROR and response[2] in MISUNDERSTOOD:
            detail = f"{request.host.name} refuses a {request.op.name} of {request.end.far.owner.place}: {response[3]}"
            raise ViolationError("requests-are-valid", detail)
