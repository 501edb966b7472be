"""Turns the events of the core into log lines.

The core reports every step of GC, which the simulator's traces need. Their number grows with the deletes, so the log
gets only a summary.
"""

from dataclasses import dataclass
from typing import Any

import structlog

SUMMARY_NS = 10_000_000_000  # the least time between two summaries
SUMMED = frozenset({"round.begun", "round.agreed", "round.objections", "round.failed", "round.reaped"})

# Events of the core that somebody should look into.
_WARNINGS = frozenset(
    {
        "file.corrupt",
        "flush.unfinished",
        "store.unwritable",
        "store.full",
        "store.at-risk",
        "transfer.paused",
        "store.refused",
        "actor.amnesia",
        "rank.lowered",
        "clock.wrong",
        "node.stepped-down",
        "cluster.foreign-caller",
        "node.unreached",
        "peer.incompatible",
        "keys.expire",
        "keys.rejected",
        "options.differ",
        "connection.closed",
        "connections.closed",
        "connections.refused",
    }
)

log = structlog.get_logger("dynafast")


@dataclass(slots=True)
class _GcSummary:
    """What GC has done since the last summary. *reason* is that of the last objection or failure."""

    keys: int = 0
    objections: int = 0
    failures: int = 0
    reason: str = ""


class EventLog:
    """Logs the events of one node."""

    def __init__(self) -> None:
        self._gc = _GcSummary()
        self._due_ns = 0

    def trace(self, event: str, /, **fields: Any) -> None:
        """Log an event, with bytes in hex, or add it to the next summary."""
        if event not in SUMMED:
            tell = log.warning if event in _WARNINGS else log.info
            tell(event, **{name: value.hex() if isinstance(value, bytes) else value for name, value in fields.items()})
        elif event == "round.reaped":
            self._gc.keys += fields["keys"]
        elif event == "round.objections":
            self._gc.objections += fields["count"]
            self._gc.reason = fields["reason"]
        elif event == "round.failed":
            self._gc.failures += 1
            self._gc.reason = fields["reason"]

    def tick(self, now_ns: int) -> None:
        """Log the summary of GC, if there is anything to report and the last one is old enough."""
        gc = self._gc
        if now_ns >= self._due_ns and (gc.keys or gc.objections or gc.failures):
            reason = {"reason": gc.reason} if gc.reason else {}
            log.info("round.reaped", keys=gc.keys, objections=gc.objections, failures=gc.failures, **reason)
            self._gc, self._due_ns = _GcSummary(), now_ns + SUMMARY_NS
