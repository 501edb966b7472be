"""TLS of one connection without its socket: opens what arrives, and seals what is to be sent.

Every shell puts `Tls` between its socket and the core's connection: those of nodes, and both clients. Whoever holds a
node certificate of the cluster's CA is a node of the cluster, under whatever address. So certificates are checked
against the CA (`dynafast.security.certificates`), not against host names.

May not: touch a socket.
"""

import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path

from dynafast.errors import ConfigError
from dynafast.security.filter import Filter


class Tls:
    """TLS of one connection.

    Args:
        context: certificates and whom to trust.
        accepted: whether the other side has opened the connection.
        check: gets the other side's certificate before any data is sent, and raises `ssl.SSLError` to reject it.

    Attributes:
        ready: whether the handshake is done.

    `open` and `seal` raise `OSError` (ssl.SSLError) if the other side breaks TLS, or is not to be trusted. The
    connection must then be closed, after a last `seal` that says why.
    """

    __slots__ = ("_check", "_in", "_object", "_out", "ready")

    def __init__(
        self, context: ssl.SSLContext, *, accepted: bool, check: Callable[[bytes], None] | None = None
    ) -> None:
        self._check = check
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._object = context.wrap_bio(self._in, self._out, server_side=accepted)
        self.ready = False

    def open(self, data: bytes) -> bytes:
        """Take bytes that have arrived, and return what they say; empty: more must come first."""
        self._in.write(data)
        parts: list[bytes] = []
        try:
            if not self.ready:
                self._object.do_handshake()
                if self._check is not None:
                    self._check(self.certificate() or b"")
                self.ready = True
            while size := self._in.pending or self._object.pending():  # enough for the next record, and rarely more
                part = self._object.read(size)
                if not part:  # the other side closes the connection
                    if not parts:
                        self._object.unwrap()  # says the same, and raises an error if it cannot
                        raise ssl.SSLZeroReturnError("the other side has closed the connection")
                    break
                parts.append(part)
        except ssl.SSLWantReadError:
            pass  # the rest of a record is still to come
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def seal(self, data: bytes = b"") -> bytes:
        """Return the bytes to send: *data* encrypted, behind what the handshake has to say.

        Before the handshake is done there is nobody to tell anything, so *data* is dropped.
        """
        if data and self.ready:
            self._object.write(data)
        return self._out.read()

    @property
    def waiting(self) -> int:
        """How many bytes `seal` returns even without new data."""
        return self._out.pending

    def certificate(self) -> bytes | None:
        """Return the certificate of the other side in DER form, once the handshake is done; None if it has none."""
        return self._object.getpeercert(binary_form=True)


async def shake_hands(
    tls: Filter, send: Callable[[bytes], Awaitable[object]], receive: Callable[[], Awaitable[bytes | bytearray]]
) -> None:
    """Return once both sides of a connection that was opened agree on TLS. Any event loop can run this.

    Args:
        tls: the TLS of the connection, which nothing has used yet.
        send: sends all of its argument.
        receive: returns what arrives next; empty: the connection has ended.

    Raises:
        OSError: there is no agreement. What *send* and *receive* raise passes through.
    """
    tls.open(b"")
    while True:
        await send(tls.seal())
        if tls.ready:
            return
        data = await receive()
        if not data:
            raise OSError("the connection was closed during the TLS handshake")
        tls.open(bytes(data))


def dialling_context(authority: Path) -> ssl.SSLContext:
    """Return a context for connections to nodes whose certificates *authority* has signed. Raises ConfigError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    trust(context, authority)
    return context


def trust(context: ssl.SSLContext, authority: Path) -> None:
    """Let *context* trust the certificates of one authority alone. Raises ConfigError."""
    try:
        context.load_verify_locations(cafile=str(authority))
    except OSError as error:  # ssl.SSLError too
        raise ConfigError(f"{authority} is not a readable certificate: {error.strerror or error}") from error
