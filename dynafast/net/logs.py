"""Sets up the log of ``dynafast serve``: one line per event on stderr, behind `dynafast.system.log_queue`."""

import logging
import sys
from typing import TextIO, cast

import structlog

from dynafast.errors import without_tokens
from dynafast.system.log_queue import queue_stderr
from dynafast.system.terminal import unescaped


class _CurrentStderr:
    """Writes to whatever `sys.stderr` is now.

    Loggers outlive the command that has set them up. A program that runs a command under `contextlib.redirect_stderr`
    may close that stream afterwards.
    """

    def write(self, text: str) -> None:
        unescaped(sys.stderr).write(text)

    def flush(self) -> None:
        sys.stderr.flush()


def configure_logging() -> None:
    """Set up structlog: coloured text on a terminal, else ``key=value`` pairs. Both escape what they quote."""
    queue_stderr()
    renderer = (
        structlog.dev.ConsoleRenderer(repr_native_str=True)
        if sys.stderr.isatty()
        else structlog.processors.LogfmtRenderer(
            key_order=["timestamp", "level", "worker", "event"], drop_missing=True, bool_as_flag=False
        )
    )
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,  # adds the name of the worker, if there are several
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
            lambda _logger, _level, line: without_tokens(str(line)),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=structlog.WriteLoggerFactory(file=cast(TextIO, _CurrentStderr())),
        cache_logger_on_first_use=True,
    )
