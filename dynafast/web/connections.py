"""The limits of an HTTP connection. Uvicorn by itself bounds neither a request's time nor what follows a refusal.

A request costs its bytes, and `ELEMENT_COST` more for each header, query parameter and chunk.
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import h11
from uvicorn.protocols.http.h11_impl import H11Protocol

from dynafast.web.responses import problem

CONNECTIONS_MAX = 256
ELEMENT_COST = 64
HEAD_MAX = 64 * 1024

# This is four times the largest value, so that a sender usually gets to read why a value was too large.
REQUEST_MAX = 32 * 1024 * 1024
REQUEST_S = 60.0
STALLED_S = 60.0

Refuse = Callable[[HTTPStatus, str, str], None]


class _MeteredParser(h11.Connection):
    """Parses requests. For one that is malformed or passes a limit, it calls *refuse* with status, code and message."""

    def __init__(self, refuse: Refuse) -> None:
        super().__init__(h11.SERVER, max_incomplete_event_size=HEAD_MAX)
        self._refuse = refuse
        self._await_request()

    def _await_request(self) -> None:
        self._cost = 0
        message = f"a request must arrive within {REQUEST_S:g} s"
        loop = asyncio.get_running_loop()
        self.deadline = loop.call_later(REQUEST_S, self._refuse, HTTPStatus.REQUEST_TIMEOUT, "bad-request", message)

    def start_next_cycle(self) -> None:
        super().start_next_cycle()
        self._await_request()

    def receive_data(self, data: bytes) -> None:
        self._cost += len(data)
        super().receive_data(data)

    def next_event(self) -> Any:
        try:
            event = super().next_event()
            self._charge(event)
        except h11.RemoteProtocolError as error:
            status = HTTPStatus(error.error_status_hint)
            if status is HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                self._refuse(status, "too-large", _excess("URL and headers", HEAD_MAX, "header and parameter"))
            elif status is HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                self._refuse(status, "too-large", _excess("a request", REQUEST_MAX, "chunk"))
            else:
                self._refuse(status, "bad-request", "the request is not valid HTTP/1.1")
            return h11.NEED_DATA
        return event

    def _charge(self, event: object) -> None:
        match event:
            case h11.Request() if _head_cost(event) > HEAD_MAX:
                raise h11.RemoteProtocolError("head", HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
            case h11.Data(chunk_start=True):
                self._cost += ELEMENT_COST
            case h11.EndOfMessage():
                self.deadline.cancel()
        if self._cost > REQUEST_MAX:
            raise h11.RemoteProtocolError("request", HTTPStatus.REQUEST_ENTITY_TOO_LARGE)


def _head_cost(request: h11.Request) -> int:
    size = len(request.target) + sum(len(name) + len(value) for name, value in request.headers)
    return size + ELEMENT_COST * (len(request.headers) + request.target.count(b"&"))


def _excess(what: str, limit: int, element: str) -> str:
    return f"{what} must have at most {limit} bytes, and each {element} counts {ELEMENT_COST} more"


class BoundedProtocol(H11Protocol):
    """Uvicorn's HTTP/1.1, within the limits of this module."""

    conn: _MeteredParser
    _stall: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """See `asyncio.Protocol`."""
        super().connection_made(transport)
        self.conn = _MeteredParser(self._refuse)

        # Any unsent output pauses writing, and so is subject to `STALLED_S`.
        transport.set_write_buffer_limits(high=1, low=0)
        if len(self.connections) > CONNECTIONS_MAX:
            message = f"{CONNECTIONS_MAX} connections are open already"
            self._refuse(HTTPStatus.SERVICE_UNAVAILABLE, "overloaded", message)

    def connection_lost(self, exc: Exception | None) -> None:
        """See `asyncio.Protocol`."""
        super().connection_lost(exc)
        self.conn.deadline.cancel()
        self._end_stall()

    def pause_writing(self) -> None:
        """See `asyncio.Protocol`."""
        super().pause_writing()
        self._stall = self.loop.call_later(STALLED_S, self.transport.abort)

    def resume_writing(self) -> None:
        """See `asyncio.Protocol`."""
        super().resume_writing()
        self._end_stall()

    def _end_stall(self) -> None:
        if self._stall is not None:
            self._stall.cancel()

    def _refuse(self, status: HTTPStatus, code: str, message: str) -> None:
        """Close the connection. Say why, unless another response has begun."""
        if self.conn.our_state in (h11.IDLE, h11.SEND_RESPONSE) and not self.transport.is_closing():
            response = problem(code, message)
            headers = [name + b": " + value for name, value in response.raw_headers]
            lines = [f"HTTP/1.1 {status.value} {status.phrase}".encode(), *headers, b"connection: close"]
            self.transport.write(b"\r\n".join([*lines, b"", bytes(response.body)]))
        if self.cycle is not None:
            self.cycle.disconnected = True
        self.transport.close()
