"""Serves an ASGI application on uvicorn, until SIGTERM or Ctrl-C."""

import signal
import socket
from collections.abc import Callable
from typing import Any

import uvicorn

from dynafast.http.listener import STOP_S, Listener
from dynafast.system.log_queue import queue_stderr


class _Server(uvicorn.Server):
    def __init__(self, config: uvicorn.Config, ready: Callable[[], None]) -> None:
        super().__init__(config)
        self._ready = ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        if not self.should_exit:
            self._ready()


class AsgiListener(Listener):
    """A `Listener` that uvicorn serves."""

    _server: _Server | None = None

    def is_stopping(self) -> bool:
        """Whether the server is shutting down, and waits for the responses in progress."""
        return self._server is not None and self._server.should_exit

    def serve(self, app: Callable[..., Any], ready: Callable[[str], None], **options: Any) -> None:
        """Serve *app*, and call *ready* with its URL once it accepts requests. *options* are those of uvicorn.

        Raises:
            ConfigError: the certificate cannot be read.
        """
        queue_stderr()  # before uvicorn sets up its logging
        config = uvicorn.Config(
            app, log_level="warning", server_header=False, timeout_graceful_shutdown=STOP_S, **options
        )
        config.load()
        config.ssl = self.tls()
        for number in (signal.SIGINT, signal.SIGTERM):  # uvicorn shuts down, and then sends the signal once more
            signal.signal(number, lambda *_: None)
        self._server = _Server(config, lambda: ready(self.url))
        self._server.run([self.socket])
