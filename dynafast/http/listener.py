"""The socket of an HTTP server, and its certificate."""

import signal
import socket
import ssl
import sys
import time
from pathlib import Path
from typing import Self

from dynafast.errors import ConfigError
from dynafast.protocol.address import Address, is_loopback
from dynafast.system.keepalive import keep_alive

EXPIRY_METRIC = "dynafast_https_certificate_expiry_seconds"
EXPIRY_HELP = "Time until this server's own certificate expires."
STOP_S = 3  # a server that stops waits so long for the responses in progress


class Listener:
    """A bound socket on which it is safe to offer a cluster's data. A ``with`` statement closes it.

    Args:
        listen: the address to listen on.
        ca: the certificate of the cluster's CA; None: the cluster has no TLS, and so no tokens.
        certs: a directory of ``dynafast certs node --web``, reloaded on SIGHUP, for HTTPS; None: serve HTTP.
        trusted: whether anyone who reaches the socket may read and write all data of a cluster without TLS.
        shared: whether other workers listen on the same port. The kernel spreads connections over them.

    Attributes:
        loopback: whether only this machine reaches the socket.
        address: *listen*, with the port that was bound.

    Raises:
        ConfigError: nothing can listen at *listen*, tokens would cross a network unencrypted, or strangers could use
            the cluster.
    """

    def __init__(
        self, listen: Address, *, ca: Path | None, certs: Path | None, trusted: bool, shared: bool = False
    ) -> None:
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
            self.socket = socket.socket(family, kind, protocol)
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if shared:
                self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            keep_alive(self.socket)
            self.socket.bind(bound)
        except OSError as error:
            raise ConfigError(f"--listen {listen}: {error.strerror}") from error
        self._certs = certs
        self._expiry: float | None = None  # of the certificate in use, in Unix seconds
        self.address = Address(listen.host, self.socket.getsockname()[1])
        self.url = f"{'http' if certs is None else 'https'}://{self.address}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def expires_in_s(self) -> int | None:
        """Return in how many seconds the certificate in use expires; None without one."""
        return None if self._expiry is None else int(self._expiry - time.time())

    def tls(self) -> ssl.SSLContext | None:
        """Return the context for HTTPS, if any. SIGHUP reads the certificate again, for new connections.

        Raises:
            ConfigError: the certificate cannot be read.
        """
        if self._certs is None:
            return None
        certs = self._certs
        try:
            listening, self._expiry = _load(certs)
        except OSError as error:
            raise ConfigError(f"--certs {certs}: {error.strerror or error}") from error
        current = listening

        def reload(*_: object) -> None:
            nonlocal current
            try:
                current, self._expiry = _load(certs)
            except OSError as error:
                message = f"the new certificates cannot be used: {error.strerror or error}. The old ones stay in use"
                print(message, file=sys.stderr, flush=True)  # noqa: T201

        def use_current(connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
            connection.context = current

        listening.sni_callback = use_current  # called in every handshake, even if the client names no server
        signal.signal(signal.SIGHUP, reload)
        return listening


def _load(certs: Path) -> tuple[ssl.SSLContext, float | None]:
    """Return a new context, and when its certificate expires.

    A failed load into a context that is in use could leave it with a certificate but no key.
    """
    # These load cryptography, which a server without TLS does not need.
    from dynafast.security.authority import NODE_CERTIFICATE, NODE_KEY
    from dynafast.security.bundle import read_bundle

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certs / NODE_CERTIFICATE, certs / NODE_KEY)
    try:
        return context, read_bundle(certs / NODE_CERTIFICATE)[0].not_valid_after_utc.timestamp()
    except ValueError:  # OpenSSL reads more formats
        return context, None
