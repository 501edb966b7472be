"""The first bytes of a connection that a node has accepted. May not: touch a socket, or decide when to respond."""

import ssl
from collections.abc import Callable

from dynafast._ext.wire.connection import Connection
from dynafast.protocol.access import Pass
from dynafast.security.tls import Tls

HANDSHAKE = 0x16  # the first byte of a TLS connection. No frame and no redis command begins with it
PEER_PROTOCOL = "dynafast-peer"  # a node offers this by ALPN, so that its ClientHello can be told from a client's
RECORD_MAX = 16 * 1024  # bytes of a TLS record, without its header
HELLO_MAX = 4 * RECORD_MAX  # bytes that may arrive before the node has responded


class Entrance:
    """Finds out whether a connection is plain, and who the caller is. It is the connection's filter until then.

    Args:
        connection: the core's connection.
        context: the node's certificate, and whom it trusts.
        caller: returns what the certificate at the other end stands for.
        submit: gets this object when a ClientHello has arrived, and must call `respond` at once or later.

    Attributes:
        is_from_peer: whether the ClientHello claims to be from a node. Nothing has proved that yet.
    """

    def __init__(
        self,
        connection: Connection,
        context: ssl.SSLContext,
        caller: Callable[[Tls], Pass],
        submit: Callable[[Entrance], None],
    ) -> None:
        self.connection = connection
        self.is_from_peer = False
        self._context, self._caller, self._submit = context, caller, submit
        self._hello = b""
        self._is_submitted = False
        self._tls: Tls | None = None  # made only for the response, so a waiting connection costs little

    @property
    def waiting(self) -> int:
        """See `Tls`."""
        return 0 if self._tls is None else self._tls.waiting

    def open(self, data: bytes) -> bytes:
        """See `Tls`."""
        if self._tls is not None:
            plain = self._tls.open(data)
            if self._tls.ready:
                self.connection.caller = self._caller(self._tls)
                self.connection.filter = self._tls
            return plain
        if not self._hello and data[0] != HANDSHAKE:
            self.connection.filter = None
            return data
        self._hello += data
        if len(self._hello) > HELLO_MAX:
            raise ssl.SSLError(f"a ClientHello must have at most {HELLO_MAX} bytes")
        if not self._is_submitted and not _lacks_bytes(self._hello):
            self._is_submitted = True
            self.is_from_peer = PEER_PROTOCOL.encode() in self._hello
            self._submit(self)
        return b""

    def respond(self) -> None:
        """Have `seal` return the response to the ClientHello. If that is a refusal, close the connection after it."""
        self._tls = Tls(self._context, accepted=True)
        hello, self._hello = self._hello, b""
        try:
            self._tls.open(hello)
        except OSError:
            self.connection.close()

    def seal(self, data: bytes = b"") -> bytes:
        """See `Tls`."""
        return b"" if self._tls is None else self._tls.seal(data)


def _lacks_bytes(data: bytes) -> bool:
    """Whether *data* is only the beginning of a TLS record, whose header has a type, a version and a length."""
    return len(data) < 5 or (data[1] == 3 and len(data) - 5 < int.from_bytes(data[3:5]) <= RECORD_MAX)
