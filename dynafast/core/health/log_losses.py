"""Shows in ``status`` how many lines of the log were lost, since the log itself may be unable to say so."""

from dynafast.core.background.runner import Component


class LogLosses(Component):
    """What the shell tells about its log.

    Attributes:
        lines: how many were lost since the process started.
    """

    lines = 0

    def metrics(self) -> dict[str, object]:
        """Return the count for ``status``."""
        return {"log_lines_lost": self.lines}
