"""A connection that says what no client of ours would say."""

import socket
import ssl
from types import TracebackType
from typing import Any, Self

from dynafast._ext.codec import FrameReader, frame
from dynafast.protocol.address import parse_address

WAIT_S = 10.0


class Wire:
    """One connection to a node; with *context* it is encrypted."""

    def __init__(self, address: str, *, context: ssl.SSLContext | None = None) -> None:
        self._socket: socket.socket = socket.create_connection(parse_address(address), timeout=WAIT_S)
        if context is not None:
            self._socket = context.wrap_socket(self._socket)
        self._reader = FrameReader()
        self._messages: list[list[Any]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def send(self, *messages: list[Any]) -> None:
        self._socket.sendall(b"".join(map(frame, messages)))

    def send_raw(self, data: bytes) -> None:
        self._socket.sendall(data)

    def read(self) -> list[Any]:
        """Return the next message. Raises ConnectionError if the node closes the connection first."""
        while not self._messages:
            data = self._socket.recv(65536)
            if not data:
                raise ConnectionError("the node closed the connection")
            self._messages += self._reader.feed(data)
        return self._messages.pop(0)

    def ended(self) -> bool:
        """Whether the node closes the connection without another message."""
        return not self._messages and self._socket.recv(65536) == b""
