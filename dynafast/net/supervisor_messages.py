"""What passes between a node and the supervisor of ``serve --workers`` while the node runs."""

from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Supervision:
    """A node's connection to its supervisor.

    Attributes:
        report_departure: tells the supervisor that the node has left its cluster.
        warnings: about other workers, which cannot report for themselves. Another thread keeps the list up to date.
    """

    report_departure: Callable[[], None]
    warnings: list[str] = field(default_factory=list)
