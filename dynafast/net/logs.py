"""Sets up the log of ``dynafast serve``: one line per event on stderr. A node goes on if its log cannot be written."""

import logging
import os
import sys
from typing import TextIO, cast

import structlog

from dynafast.errors import without_tokens


class LogFile:
    """A text file over the file descriptor *fd* that drops lines it cannot write.

    The next line that can be written is preceded by one that says how many were lost.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._lost = 0
        self._is_torn = False  # the output ends with a part of a line

    def write(self, text: str) -> None:
        """Write *text*, one or more whole lines. Drop it if that fails because a disk is full or a pipe is closed."""
        if self._lost:
            text = f"event=log.lost lines={self._lost}\n{text}"
        rest = ("\n" * self._is_torn + without_tokens(text)).encode(errors="backslashreplace")
        try:
            while rest:
                written = os.write(self._fd, rest)
                self._is_torn = written < len(rest)
                rest = rest[written:]
        except OSError:
            self._lost += 1
        else:
            self._lost = 0

    def flush(self) -> None:
        """Do nothing: `write` keeps nothing back."""


def configure_logging() -> None:
    """Set up structlog: coloured text on a terminal, else ``key=value`` pairs."""
    renderer = (
        structlog.dev.ConsoleRenderer()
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
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=structlog.WriteLoggerFactory(file=cast(TextIO, LogFile(sys.stderr.fileno()))),
        cache_logger_on_first_use=True,
    )
