"""Serves the application until SIGTERM or Ctrl-C."""

import signal
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import uvicorn

from dynafast.address import Address, is_loopback
from dynafast.errors import ConfigError
from dynafast.security.authority import NODE_CERTIFICATE, NODE_KEY
from dynafast.web.app import make_app

CONNECTIONS_MAX = 256
STOP_S = 3


class _Server(uvicorn.Server):
    def __init__(self, config: uvicorn.Config, ready: Callable[[], None]) -> None:
        super().__init__(config)
        self._ready = ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        if not self.should_exit:
            self._ready()


def serve(
    addresses: Sequence[str],
    listen: Address,
    ready: Callable[[str], None],
    *,
    ca: Path | None,
    keys: Path | None,
    trusted: bool,
) -> None:
    """Serve the page of the cluster at *addresses*. Calls *ready* with the page's address once it can be opened.

    Args:
        addresses: nodes of the cluster, as for a client.
        listen: the address of the page.
        ready: called with the address.
        ca: the certificate of the cluster's authority; None: the cluster has no keys.
        keys: a folder of ``dynafast keys node``, read again on SIGHUP: the page is served with HTTPS; None: with HTTP.
        trusted: whether everybody who reaches the page may read and write all data of a cluster without keys.

    Raises:
        ConfigError: nothing can listen at the address *listen*, the folder has no keys, tokens would travel through a
            network in plain, or strangers could use the cluster.
    """
    try:
        family, kind, protocol, _, bound = socket.getaddrinfo(*listen, type=socket.SOCK_STREAM)[0]
        listener = socket.socket(family, kind, protocol)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(bound)
    except OSError as error:
        raise ConfigError(f"--listen {listen}: {error.strerror}") from error
    loopback = is_loopback(str(bound[0]))
    if ca is not None and keys is None and not loopback:
        raise ConfigError(
            f"--listen {listen}: tokens would be sent unencrypted. Pass --certs DIR, from dynafast certs node web --web"
        )
    if ca is None and not loopback and not trusted:
        raise ConfigError(
            f"anyone who reaches {bound[0]} could read and write all data.\n"
            "Enable TLS (docs/operations/security.md), or pass --trusted-network"
        )
    address = Address(listen.host, listener.getsockname()[1])
    config = uvicorn.Config(
        make_app(addresses, ca, loopback=loopback),
        ssl_certfile=None if keys is None else keys / NODE_CERTIFICATE,
        ssl_keyfile=None if keys is None else keys / NODE_KEY,
        log_level="warning",
        server_header=False,
        limit_concurrency=CONNECTIONS_MAX,
        timeout_graceful_shutdown=STOP_S,
    )
    try:
        config.load()
    except OSError as error:
        raise ConfigError(f"--certs {keys}: {error.strerror or error}") from error
    if keys is not None:
        signal.signal(signal.SIGHUP, lambda *_: _read_again(config))
    for number in (signal.SIGINT, signal.SIGTERM):  # uvicorn stops in good order, and then sends the signal once more
        signal.signal(number, lambda *_: None)
    scheme = "http" if keys is None else "https"
    with listener:
        _Server(config, lambda: ready(f"{scheme}://{address}")).run([listener])


def _read_again(config: uvicorn.Config) -> None:
    """Use new certificates for new connections."""
    try:
        if config.ssl is not None and config.ssl_certfile is not None:
            config.ssl.load_cert_chain(config.ssl_certfile, config.ssl_keyfile)
    except OSError as error:
        print(f"the new keys cannot be used: {error.strerror or error}", file=sys.stderr, flush=True)  # noqa: T201
