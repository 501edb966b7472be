"""Loads a node's certificates. A node without TLS never imports their libraries, which take about 10 MB."""

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from dynafast._ext.wire.connection import Connection
from dynafast.core.connections.access import Credentials
from dynafast.protocol.access import Pass, Validity
from dynafast.security.tls import Tls
from dynafast.shell.handshakes import Handshake


class ReloadableCredentials(Credentials, Protocol):
    """What a node's process needs of `dynafast.security.credentials.NodeCredentials`."""

    validity: Validity
    revoked: frozenset[str]
    ca_count: int

    def reload(self) -> None:
        """Read the files again."""

    def accept(self, connection: Connection, submit: Callable[[Handshake], None]) -> None:
        """Have an incoming connection speak TLS. *submit* gets its handshake once the caller has begun it."""

    def dial(self) -> Tls:
        """Return the TLS for a connection to another node."""

    def caller(self, tls: Tls) -> Pass:
        """Return what the certificate at the other end stands for."""


def load_credentials(directory: Path | None, *, trusted: bool) -> ReloadableCredentials | None:
    """Return the certificates in *directory*, or None without one. Raises as `NodeCredentials` does."""
    if directory is None:
        return None
    from dynafast.security.credentials import NodeCredentials

    return NodeCredentials(directory, trusted=trusted)
