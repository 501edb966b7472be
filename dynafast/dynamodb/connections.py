"""What uvicorn's connections lack: bounds on their number, headers, pipelines and stalls, and declining an upgrade."""

import asyncio
import time
from itertools import chain

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

CONNECTIONS_MAX = 900  # leaves room for the connections to nodes under the usual limit of 1,024 open files
HEADERS_MAX = 64 * 1024
PIPELINE_MAX = 64
IDLE_S = 75  # longer than SDKs and load balancers keep an idle connection, so that they are the ones to close it
CLOSING_S = 0.5
STALLED_S = 120.0  # from one response to the next: idling, sending a request, waiting, reading the response


class Connection(HttpToolsProtocol):
    """A connection that is closed when it exceeds a bound."""

    _unparsed = 0  # bytes that have arrived since the last end of headers, or piece of a body

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """See `asyncio.Protocol`."""
        super().connection_made(transport)
        self._responded_s = time.monotonic()
        self._watchdog = self.loop.call_later(STALLED_S, self._check_progress)
        if len(self.connections) > CONNECTIONS_MAX:
            transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """See `asyncio.Protocol`."""
        self._watchdog.cancel()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """See `asyncio.Protocol`."""
        self._unset_keepalive_if_required()
        self._unparsed += len(data)
        while data:
            try:
                self.parser.feed_data(data)
            except HttpParserUpgrade as upgrade:
                data = self._decline_upgrade() + data[upgrade.args[0] :]
            except HttpParserError:
                if not self.transport.is_closing():
                    self.send_400_response("Invalid HTTP request")
                return
            else:
                break
        if self._unparsed > HEADERS_MAX:
            self.transport.abort()

    def _decline_upgrade(self) -> bytes:
        """Return the request's head without its offer of another protocol, to be parsed again.

        The parser takes everything after such a head for the other protocol, even the request's own body.
        """
        lines = [b"%b %b HTTP/%b" % (self.parser.get_method(), self.url, self.parser.get_http_version().encode())]
        lines += [b"%b:%b" % header for header in self.headers if header[0] != b"upgrade"]
        self.parser = HttpRequestParser(self)
        return b"\r\n".join([*lines, b"", b""])

    def on_headers_complete(self) -> None:
        """Start a request. An exception stops the parser."""
        self._unparsed = 0
        size = len(self.url) + sum(map(len, chain.from_iterable(self.headers))) + len(b": \r\n") * len(self.headers)
        if size > HEADERS_MAX or len(self.pipeline) >= PIPELINE_MAX or self.parser.get_method() == b"CONNECT":
            self.transport.abort()
            raise ConnectionAbortedError
        if not self.parser.should_upgrade():
            super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        """Pass on a piece of a request's body."""
        self._unparsed = 0
        super().on_body(body)

    def on_message_complete(self) -> None:
        """End a request's body."""
        if not self.parser.should_upgrade():
            super().on_message_complete()

    def on_response_complete(self) -> None:
        """Note that the connection makes progress."""
        self._responded_s = time.monotonic()
        super().on_response_complete()

    def shutdown(self) -> None:
        """Close the connection once it is idle. With TLS that waits for the client, which may not be listening."""
        super().shutdown()
        if self.transport.is_closing():
            self.loop.call_later(CLOSING_S, self.transport.abort)

    def _check_progress(self) -> None:
        left_s = self._responded_s + STALLED_S - time.monotonic()
        if left_s > 0:
            self._watchdog = self.loop.call_later(left_s, self._check_progress)
        else:
            self.transport.abort()
