"""Serves an ASGI application on uvicorn, until SIGTERM or Ctrl-C."""

import signal
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

import uvicorn

from dynafast.address import Address, is_loopback
from dynafast.errors import ConfigError
from dynafast.security.authority import NODE_CERTIFICATE, NODE_KEY

STOP_S = 3


class _Server(uvicorn.Server):
    def __init__(self, config: uvicorn.Config, ready: Callable[[], None]) -> None:
        super().__init__(config)
        self._ready = ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        if not self.should_exit:
            self._ready()


class Listener:
    """A bound socket on which it is safe to offer a cluster's data. A ``with`` statement closes it.

    Args:
        listen: the address to listen on.
        ca: the certificate of the cluster's CA; None: the cluster has no TLS, and so no tokens.
        certs: a directory of ``dynafast certs node --web``, reloaded on SIGHUP, for HTTPS; None: serve HTTP.
        trusted: whether anyone who reaches the socket may read and write all data of a cluster without TLS.

    Attributes:
        loopback: whether only this machine reaches the socket.

    Raises:
        ConfigError: nothing can listen at *listen*, tokens would cross a network unencrypted, or strangers could use
            the cluster.
    """

    def __init__(self, listen: Address, *, ca: Path | None, certs: Path | None, trusted: bool) -> None:
        try:
            family, kind, protocol, _, bound = socket.getaddrinfo(*listen, type=socket.SOCK_STREAM)[0]
            self.loopback = is_loopback(str(bound[0]))
            if ca is not None and certs is None and not self.loopback:
                raise ConfigError(
                    f"--listen {listen}: tokens would be sent unencrypted. "
                    "Pass --certs DIR, from dynafast certs node web --web"
                )
            if ca is None and not self.loopback and not trusted:
                raise ConfigError(
                    f"anyone who reaches {bound[0]} could read and write all data.\n"
                    "Enable TLS (docs/operations/security.md), or pass --trusted-network"
                )
            self._socket = socket.socket(family, kind, protocol)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._socket.bind(bound)
        except OSError as error:
            raise ConfigError(f"--listen {listen}: {error.strerror}") from error
        self._certs = certs
        self._server: _Server | None = None
        self._url = f"{'http' if certs is None else 'https'}://{Address(listen.host, self._socket.getsockname()[1])}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def is_stopping(self) -> bool:
        """Whether the server is shutting down, and waits for the responses in progress."""
        return self._server is not None and self._server.should_exit

    def serve(self, app: Callable[..., Any], ready: Callable[[str], None], **options: Any) -> None:
        """Serve *app*, and call *ready* with its URL once it accepts requests. *options* are those of uvicorn.

        Raises:
            ConfigError: the certificate cannot be read.
        """
        certs = self._certs
        config = uvicorn.Config(
            app,
            ssl_certfile=None if certs is None else certs / NODE_CERTIFICATE,
            ssl_keyfile=None if certs is None else certs / NODE_KEY,
            log_level="warning",
            server_header=False,
            timeout_graceful_shutdown=STOP_S,
            **options,
        )
        try:
            config.load()
        except OSError as error:
            raise ConfigError(f"--certs {certs}: {error.strerror or error}") from error
        if certs is not None:
            signal.signal(signal.SIGHUP, lambda *_: _read_again(config))
        for number in (signal.SIGINT, signal.SIGTERM):  # uvicorn shuts down, and then sends the signal once more
            signal.signal(number, lambda *_: None)
        self._server = _Server(config, lambda: ready(self._url))
        self._server.run([self._socket])


def _read_again(config: uvicorn.Config) -> None:
    """Use new certificates for new connections."""
    try:
        if config.ssl is not None and config.ssl_certfile is not None:
            config.ssl.load_cert_chain(config.ssl_certfile, config.ssl_keyfile)
    except OSError as error:
        print(f"the new certificates cannot be used: {error.strerror or error}", file=sys.stderr, flush=True)  # noqa: T201
