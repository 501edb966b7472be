"""Access control: which rights each connection has, by the token of a client or the certificate of a node.

The node that a client is connected to checks its rights, also for requests that it passes on: other nodes trust it. May
not: check a signature; the shell does that (`Credentials`).
"""

from collections.abc import Container
from typing import Protocol

from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.resp import RespConnection
from dynafast.errors import AccessDeniedError
from dynafast.protocol.access import Level, Pass

CHECK_MS = 1000  # between two checks for tokens that have expired or were revoked


class Credentials(Protocol):
    """What the shell knows about the certificates and tokens of the cluster.

    Attributes:
        trusted: whether callers without encryption, certificate and token have all rights.
    """

    trusted: bool

    def read(self, token: str) -> Pass:
        """Return what a token stands for. Raises AccessDeniedError if it is not one of this cluster."""

    def is_revoked(self, id: str) -> bool:
        """Whether this node's own revocation list has the token or certificate with that id."""

    def is_retired(self, issuer: bytes) -> bool:
        """Whether the node has stopped trusting the CA that `Pass.issuer` names."""


class Access:
    """Gives every caller its rights, until its credentials expire or are revoked.

    If *keys* is None, everybody has all rights. *revoked* has the ids that the cluster knows as revoked.
    """

    def __init__(self, keys: Credentials | None, revoked: Container[str]) -> None:
        self._keys = keys
        self._revoked = revoked
        self._given: dict[Connection, Pass] = {}
        self._next_ms = 0

    def welcome(self, connection: Connection) -> None:
        """Give a connection the rights that it has before its caller says who it is."""
        if self._keys is not None and not self._keys.trusted:
            connection.level = Level.NONE

    def admit_peer(self, connection: Connection, now_ms: int) -> None:
        """Check that a node is at the other end. Raises AccessDeniedError."""
        if self._keys is None:
            return
        if connection.caller is not None and connection.caller.level is Level.ADMIN:
            self._give(connection, connection.caller, now_ms)
        elif not self._keys.trusted:
            raise AccessDeniedError("a node needs a certificate of this cluster: dynafast serve --certs DIR")

    def admit_client(self, connection: Connection, token: object, now_ms: int) -> None:
        """Give a client the rights of its token, or those of its certificate. Raises AccessDeniedError."""
        if self._keys is None:
            return
        if token is not None:
            if connection.caller is None:
                raise AccessDeniedError("a token must not be sent unencrypted: connect to tls://HOST:PORT")
            if not isinstance(token, str):
                raise AccessDeniedError("the token must be text")
            self._give(connection, self._keys.read(token), now_ms)
        elif connection.caller is not None and connection.caller.level is Level.ADMIN:
            self._give(connection, connection.caller, now_ms)
        elif not self._keys.trusted:
            encrypt = "" if connection.caller is not None else " and encryption: connect to tls://HOST:PORT"
            raise AccessDeniedError(f"this node requires a token{encrypt}")

    def _give(self, connection: Connection, given: Pass, now_ms: int) -> None:
        if self.has_ended(given, now_ms):
            raise AccessDeniedError(f"the credentials of {given.name} have expired or were revoked")
        connection.level, connection.prefix = given.level, given.prefix
        connection.origin.user = given.name
        self._given[connection] = given

    def pass_of(self, connection: Connection) -> Pass | None:
        """Return what gives a connection its rights; None: it has shown no token or certificate."""
        return self._given.get(connection)

    def has_ended(self, given: Pass, now_ms: int) -> bool:
        """Whether a token or a certificate has expired or was revoked, or its CA was retired."""
        if given.ends_ms <= now_ms or given.id in self._revoked:
            return True
        return self._keys is not None and (self._keys.is_revoked(given.id) or self._keys.is_retired(given.issuer))

    def tick(self, now_ms: int) -> None:
        """Do as `check`, once a second."""
        if not self._next_ms - CHECK_MS <= now_ms < self._next_ms:  # the system clock may have stepped back
            self.check(now_ms)

    def check(self, now_ms: int) -> None:
        """Take back the rights whose credentials are no longer valid. A client gets errors from then on.

        Nodes and Redis clients are disconnected. Otherwise they could keep receiving what they asked for earlier, such
        as messages.
        """
        self._next_ms = now_ms + CHECK_MS
        for connection, given in list(self._given.items()):
            if self.has_ended(given, now_ms):
                del self._given[connection]
                connection.level = Level.NONE
                if connection.caller is given or isinstance(connection, RespConnection):
                    connection.close()

    def dropped(self, connection: Connection) -> None:
        """A connection has ended."""
        self._given.pop(connection, None)
