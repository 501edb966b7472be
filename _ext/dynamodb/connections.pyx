"""HTTP/1.1 connections on httptools' parser, with bounds on their number, headers, pipelines and stalls.

A request has no task. Its *handler* is a generator, which yields what it waits for and returns the response:

- None: wait for more of the request's body;
- a function: it is called with a callback, which it later calls with a result and None, or with None and an error.

The response is a tuple of the status, further header lines, and the body.

A request knows when it arrived. A gateway that was paused reads it much later, and must not take it for new.
"""

import asyncio
import fcntl
import socket
import struct
import termios
import time
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser, parse_url

from dynafast.system.monotonic import monotonic_s

__all__ = ["HttpConnection", "HttpRequest"]

CONNECTIONS_MAX = 900  # leaves room for the connections to nodes under the usual limit of 1,024 open files
HEADERS_MAX = 64 * 1024
PIPELINE_MAX = 64
IDLE_S = 75.0  # longer than SDKs and load balancers keep an idle connection, so that they are the ones to close it
CLOSING_S = 0.5
STALLED_S = 120.0  # from one response to the next: idling, sending a request, waiting, reading the response
COPIED_MAX = 64 * 1024  # a larger body is not joined to its headers

_TCP_INFO = struct.Struct("44xI4xI")  # of Linux's struct tcp_info: milliseconds since data was sent, and received
_INVALID = (400, b"content-type: text/plain\r\n", b"Invalid HTTP request")
_CLOSE = b"connection: close\r\n"


@lru_cache(maxsize=8)
def _first_lines(status, second):
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\ndate: {formatdate(second, usegmt=True)}\r\n".encode()


cdef class HttpRequest:
    """A request whose headers have arrived.

    Attributes:
        headers: by their names in lower case.
        arrived: see `Context.arrived`; None until the body is complete.
    """

    cdef readonly object transport, arrived
    cdef readonly bytes method, path
    cdef readonly dict headers
    cdef list pieces
    cdef bint keep_alive

    def take(self):
        """Return what has arrived of the body since the last call."""
        pieces, self.pieces = self.pieces, []
        return b"".join(pieces)


cdef class HttpConnection:
    """An `asyncio.Protocol` that serves one request at a time, and closes itself when it exceeds a bound.

    Args:
        handle: returns the handler of a request. A handler raises nothing.
        connections: has all open connections of the server.
    """

    cdef readonly object transport
    cdef object _handle, _connections, _parser, _socket, _watchdog
    cdef list _queue                    # the requests without a response
    cdef HttpRequest _receiving         # the one whose body is arriving; None: the body is discarded
    cdef object _handler                # of the first request
    cdef bint _wants_body, _is_paused, _is_full, _is_stopping, _is_idle
    cdef bint _is_lingering             # the last response is written, and all further input is discarded
    cdef bytes _url
    cdef dict _headers
    cdef Py_ssize_t _head_size
    cdef Py_ssize_t _unparsed           # bytes that have arrived since the last end of headers, or piece of a body
    cdef double _responded_s
    cdef double _lag_s                  # for which the latest bytes have waited in the kernel
    cdef double _waited_s               # the sum of that for the current request: its sender's time does not count

    def __init__(self, handle, connections):
        self._handle, self._connections, self._queue = handle, connections, []
        self._parser = self._new_parser()

    cdef _new_parser(self):
        parser = HttpRequestParser(self)
        parser.set_dangerous_leniencies(lenient_data_after_close=True)  # ignores what follows the last request
        return parser

    # ---- what the transport calls

    def connection_made(self, transport):
        """See `asyncio.Protocol`."""
        self.transport = transport
        self._socket = socket.socket(fileno=transport.get_extra_info("socket").fileno())  # the transport closes it
        self._responded_s = time.monotonic()
        self._connections.add(self)
        self._check_progress()
        if len(self._connections) > CONNECTIONS_MAX:
            transport.abort()

    def connection_lost(self, _error):
        """See `asyncio.Protocol`. A request that is complete runs to its end."""
        self._socket.detach()
        self._watchdog.cancel()
        self._connections.discard(self)
        self._queue.clear()
        self._receiving = None
        self._parser = None  # it refers to this connection
        if self._wants_body:
            self._resume(None, ConnectionError())

    def data_received(self, bytes data):
        """See `asyncio.Protocol`."""
        if self._is_lingering:
            return
        self._is_idle = False
        self._unparsed += len(data)
        try:
            info = self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            self._lag_s = _TCP_INFO.unpack(info)[1] / 1000
        except OSError:  # TLS may deliver the rest of what a closed socket has received
            self._lag_s = 0.0
        self._waited_s += self._lag_s
        while data:
            try:
                self._parser.feed_data(data)
                break
            except HttpParserUpgrade as upgrade:
                data = self._decline_upgrade() + data[upgrade.args[0] :]
            except HttpParserError:
                self._write(_INVALID, keep_alive=False, is_head=False)
                self._linger()
                return
        if self._unparsed > HEADERS_MAX:
            self.transport.abort()
        elif self._wants_body:
            self._resume(None, None)
        else:
            self._continue()

    def eof_received(self):
        """Return whether to stay open, for a client that has closed its sending side and awaits responses.

        The event loop's TLS has no half-closed connections.
        """
        complete = [request for request in self._queue if request.arrived is not None]
        if not complete or not self.transport.can_write_eof():
            return False
        (<HttpRequest>complete[len(complete) - 1]).keep_alive = False
        self._queue = complete
        return True

    def pause_writing(self):
        """Begin no request until the client has read the last response."""
        self._is_full = True

    def resume_writing(self):
        """See `asyncio.Protocol`."""
        self._is_full = False
        asyncio.get_running_loop().call_soon(self._continue)

    # ---- what the parser calls

    def on_message_begin(self):
        """Begin to parse a request."""
        self._url, self._headers, self._head_size, self._waited_s = b"", {}, 0, self._lag_s

    def on_url(self, bytes url):
        """Take a piece of the URL."""
        self._url += url

    def on_header(self, bytes name, bytes value):
        """Take a header."""
        self._head_size += len(name) + len(value) + 4
        self._headers[name.lower()] = value.rstrip()

    def on_headers_complete(self):
        """Queue a request. An exception stops the parser."""
        cdef HttpRequest request
        parser, url = self._parser, self._url
        self._unparsed, method = 0, parser.get_method()
        if len(url) + self._head_size > HEADERS_MAX or len(self._queue) > PIPELINE_MAX or method == b"CONNECT":
            self.transport.abort()
            raise ConnectionAbortedError
        if not parser.should_upgrade():
            request = HttpRequest()
            request.transport, request.method, request.headers = self.transport, method, self._headers
            request.path, request.pieces = url if url == b"/" else parse_url(url).path, []
            request.keep_alive = parser.should_keep_alive() and parser.get_http_version() != "1.0"
            self._queue.append(request)
            self._receiving = request
            self._headers = {}  # trailers are no headers

    def on_body(self, bytes body):
        """Take a piece of a request's body."""
        self._unparsed = 0
        if self._receiving is not None:
            self._receiving.pieces.append(body)

    def on_message_complete(self):
        """End a request's body."""
        if self._receiving is not None:
            self._receiving.arrived = monotonic_s() - self._waited_s
            self._receiving = None

    cdef _decline_upgrade(self):
        """Return the request's head without its offer of another protocol, to be parsed again.

        The parser takes everything after such a head for the other protocol, even the request's own body.
        """
        lines = [b"%b %b HTTP/%b" % (self._parser.get_method(), self._url, self._parser.get_http_version().encode())]
        lines += [b"%b:%b" % header for header in self._headers.items() if header[0] != b"upgrade"]
        self._parser = self._new_parser()
        return b"\r\n".join([*lines, b"", b""])

    # ---- handlers

    cpdef _continue(self):
        """Begin the next request if that is due."""
        if self._queue and self._handler is None and not self._is_full and not self.transport.is_closing():
            self._handler = self._handle(self._queue[0])
            self._resume(None, None)
        else:
            self._regulate()

    cdef _regulate(self):
        """Read no further while a request, or a piece of its body, waits to be taken."""
        queue = self._queue
        is_ahead = bool(queue and (len(queue) > 1 or (<HttpRequest>queue[0]).pieces or self._handler is None))
        if is_ahead != self._is_paused and not self.transport.is_closing():
            self._is_paused = is_ahead
            self.transport.pause_reading() if is_ahead else self.transport.resume_reading()

    cpdef _resume(self, result, error):
        self._wants_body = False
        try:
            start = self._handler.send(result) if error is None else self._handler.throw(error)
        except StopIteration as stop:
            self._handler = None
            if self._queue:
                self._respond(self._queue.pop(0), stop.value)
        else:
            if start is not None:
                start(self._resume)
            elif not self._queue:  # the connection was lost meanwhile
                self._resume(None, ConnectionError())
            else:
                self._wants_body = True
                if self._queue[0].headers.pop(b"expect", b"").lower() == b"100-continue":
                    self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self._regulate()

    cdef _respond(self, HttpRequest request, tuple response):
        if self._receiving is request:
            self._receiving = None
        self._responded_s, self._is_idle = time.monotonic(), not self._queue
        keep_alive = request.keep_alive and not self._is_stopping
        self._write(response, keep_alive=keep_alive, is_head=request.method == b"HEAD")
        if keep_alive:
            if self._queue:
                asyncio.get_running_loop().call_soon(self._continue)
        elif request.arrived is None or self._queue:
            self._linger()
        else:
            self.transport.close()

    cdef _write(self, tuple response, bint keep_alive, bint is_head):
        status, lines, body = response
        if self.transport.is_closing():
            return
        first, last = _first_lines(status, int(time.time())), b"" if keep_alive else _CLOSE
        head = b"%b%bcontent-length: %d\r\n%b\r\n" % (first, lines, len(body), last)
        if is_head or len(body) <= COPIED_MAX:
            self.transport.write(head if is_head else head + body)
        else:
            self.transport.writelines((head, body))

    # ---- closing

    cdef _linger(self):
        """End a connection whose client may still be sending. `_check_progress` bounds the wait for it.

        Closing a socket that has unread input resets the connection, and the client would lose the response.
        """
        self._is_lingering = True
        self._queue.clear()
        self._regulate()
        if self.transport.is_closing():
            return
        if self.transport.can_write_eof():
            self.transport.write_eof()
        else:
            self.transport.close()  # TLS itself discards input until the client closes too

    def shutdown(self):
        """Close the connection once the response in progress is sent."""
        self._is_stopping = True
        if not self._queue:
            if not self.transport.is_closing():
                self.transport.close()
            self._watchdog.cancel()
            self._watchdog = asyncio.get_running_loop().call_later(CLOSING_S, self._abort_if_sent)

    def _abort_if_sent(self):
        """Stop waiting for the client to close its side of TLS. An idle client in a pool never does."""
        if self._is_sending():
            self._watchdog = asyncio.get_running_loop().call_later(CLOSING_S, self._abort_if_sent)
        else:
            self.transport.abort()

    cdef _is_sending(self):
        """Ask the kernel, since a TLS transport does not count the output that it has encrypted already."""
        try:
            unacknowledged, = struct.unpack("i", fcntl.ioctl(self._socket, termios.TIOCOUTQ, bytes(4)))
            info = self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        except OSError:
            return False
        return unacknowledged > 0 or _TCP_INFO.unpack(info)[0] / 1000 < CLOSING_S / 2

    def _check_progress(self):
        silent_s = time.monotonic() - self._responded_s
        if silent_s >= STALLED_S:
            self.transport.abort()
            return
        if silent_s >= IDLE_S and self._is_idle:
            self.transport.close()
        left_s = min(IDLE_S - silent_s % IDLE_S, STALLED_S - silent_s)
        self._watchdog = asyncio.get_running_loop().call_later(left_s, self._check_progress)
