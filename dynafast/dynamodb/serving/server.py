"""DynamoDB's HTTP protocol: a POST of JSON, with the operation in the header X-Amz-Target.

Signatures are not checked, since the gateway knows nobody's secret key. Where the cluster has TLS, a request carries
a token of the cluster instead, as its session token or its access key.
"""

import asyncio
import gc
import re
import secrets
import signal
import time
import zlib
from collections.abc import Callable
from functools import lru_cache, partial
from itertools import count
from typing import Any

import orjson
import structlog
import uvloop

from dynafast._ext.dynamodb.connections import HttpConnection, HttpRequest
from dynafast._ext.dynamodb.sized import forget_parsed
from dynafast.dynamodb import errors
from dynafast.dynamodb.driver import start_task
from dynafast.dynamodb.serving import metrics
from dynafast.dynamodb.serving.bodies import BODY_MAX, VALUES_MAX, Body, Inflater, too_large
from dynafast.dynamodb.serving.gateway import Gateway, Handling, wait_until_empty
from dynafast.dynamodb.streams.requests import OPERATIONS as STREAM_OPERATIONS
from dynafast.http.listener import STOP_S, Listener
from dynafast.http.origins import is_foreign, is_local
from dynafast.protocol.address import Address

BODIES_MAX = 64 * 2**20  # of all requests in flight
VALUES_IN_FLIGHT_MAX = VALUES_MAX
SMALL_VALUES_MAX = 256  # a request with so few is served beyond that bound
INVOCATION_ID_MAX = 64
BACKLOG_COUNT = 2048  # connections that wait to be accepted
GC_COUNT = 20_000  # new objects between collections; parsed items have many, and no cycles

_SERVICE, _STREAMS_SERVICE = b"DynamoDB_20120810", b"DynamoDBStreams_20120810"
_JSON = b"application/x-amz-json-1.0"
_CREDENTIAL = re.compile(rb"Credential=([^/\s,]*)/[0-9]{8}/([\w-]{1,32})/")

_Headers = dict[bytes, bytes]

log = structlog.get_logger("dynafast")


@lru_cache(maxsize=32)
def _operation(target: bytes) -> str:
    """Return the name of the operation that the header X-Amz-Target asks for."""
    service, _, operation = target.partition(b".")
    name = operation.decode("latin-1")
    if service != (wanted := _STREAMS_SERVICE if name in STREAM_OPERATIONS else _SERVICE):
        raise errors.UnknownOperation(f"The header X-Amz-Target must be {wanted.decode()}.OPERATION")
    return name


def _credentials(headers: _Headers) -> tuple[str, str]:
    """Return the token and the region of a request."""
    authorization = headers.get(b"authorization")
    if authorization is None:
        raise errors.MissingAuthenticationToken("Request is missing Authentication Token")
    scope = _CREDENTIAL.search(authorization)
    access_key, region = scope.groups() if scope else (b"", b"us-east-1")
    return headers.get(b"x-amz-security-token", access_key).decode("latin-1"), region.decode()


def _bearer(headers: _Headers) -> str:
    """Return the token of a request from Prometheus."""
    return headers.get(b"authorization", b"").decode("latin-1").partition(" ")[2].strip()


def _request_id(headers: _Headers, body: bytes) -> str | None:
    """Return what an SDK's retries of a request share with it, and no other request does; None: unknown."""
    invocation = headers.get(b"amz-sdk-invocation-id")
    if not invocation or len(invocation) > INVOCATION_ID_MAX:
        return None
    return f"{invocation.decode('latin-1')}/{zlib.crc32(body, zlib.crc32(headers[b'x-amz-target'])):x}"


def _is_encrypted(request: HttpRequest) -> bool:
    return request.transport.get_extra_info("sslcontext") is not None


def _endpoint(request: HttpRequest) -> str:
    """Return the address by which the client has reached the gateway. SDKs assume HTTPS unless it has a scheme."""
    own = Address(*request.transport.get_extra_info("sockname")[:2])
    host = request.headers.get(b"host", b"").decode("latin-1") or str(own)
    if not _is_encrypted(request) and not request.headers.get(b"x-forwarded-proto", b"").lower().startswith(b"https"):
        return f"http://{host}"
    return f"https://{host}" if host.startswith("http") else host  # which boto3 would take for a scheme


class Application:
    """Handles the HTTP requests of a gateway.

    Args:
        gateway: performs the operations.
        counts: the metrics of all workers.
        loopback: whether only this machine can reach it.
        expires_in_s: returns the time left of the certificate for HTTPS.
    """

    def __init__(
        self,
        gateway: Gateway,
        counts: metrics.Metrics,
        *,
        loopback: bool,
        expires_in_s: Callable[[], int | None] = lambda: None,
    ) -> None:
        self._gateway, self._counts, self._loopback = gateway, counts, loopback
        self._expires_in_s = expires_in_s
        self._bodies = self._values = 0  # bytes and values of the requests in flight
        self._id_prefix, self._ids = secrets.token_hex(18).upper().encode(), count()

    def handle(self, request: HttpRequest) -> Handling[tuple[int, bytes, bytes]]:
        """Return the response to a request."""
        began, id = time.monotonic(), b"%b%016X" % (self._id_prefix, next(self._ids))
        operation, kind, status, outcome = "", _JSON, 200, metrics.OK
        try:
            self._check_origin(request)
            if request.method == b"POST":
                operation = _operation(request.headers.get(b"x-amz-target", b""))
                body = yield from self._perform(request, operation)
            elif request.method == b"GET" and request.path == b"/metrics":
                yield from self._gateway.admit(_bearer(request.headers))
                kind, body = metrics.CONTENT_TYPE, self._counts.text() + metrics.expiry_text(self._expires_in_s())
            else:
                body = yield from self._check_health(request)
        except errors.ApiError as error:
            status, outcome, body = error.status, metrics.outcome_of(error), orjson.dumps(error.body())
        except Exception:
            log.exception("gateway.failed", request=id.decode())
            failure = errors.InternalServerError("Internal server error: see the gateway's log")
            status, outcome, body = failure.status, metrics.FAILED, orjson.dumps(failure.body())
        if request.method == b"POST":
            self._counts.count(operation, outcome, time.monotonic() - began)
        lines = b"content-type: %b\r\nx-amz-crc32: %d\r\nx-amzn-requestid: %b\r\n" % (kind, zlib.crc32(body), id)
        return status, lines, body

    def _perform(self, request: HttpRequest, operation: str) -> Handling[bytes]:
        """Return the body of a successful response. The request's body is read only once its sender is admitted."""
        headers = request.headers
        token, region = _credentials(headers)
        if int(headers.get(b"content-length", 0)) > BODY_MAX:
            raise too_large()
        session = yield from self._gateway.admit(token)
        if request.arrived is None or b"content-encoding" in headers or self._bodies > BODIES_MAX - BODY_MAX:
            text = yield from self._read(request)
        else:  # it has come with its headers, so it is small
            text = request.take()
        body = Body.measure(operation, text)
        self._bodies += len(text)
        self._values += body.values
        try:
            if self._values > VALUES_IN_FLIGHT_MAX and body.values > SMALL_VALUES_MAX:
                raise errors.Throttling(
                    f"Requests in flight have reached the gateway's limit of {VALUES_IN_FLIGHT_MAX} values"
                )
            context = session.driver.context()
            context.region, context.request_id, context.arrived = region, _request_id(headers, text), request.arrived
            if operation == "DescribeEndpoints":
                context.host = _endpoint(request)
            parsed = body.parse()
            self._gateway.check_rights(token, operation, parsed)
            return orjson.dumps((yield from self._gateway.perform(session, context, operation, parsed)))
        finally:
            self._bodies -= len(text)
            self._values -= body.values
            forget_parsed()

    def _check_health(self, request: HttpRequest) -> Handling[bytes]:
        """Respond to a load balancer. HAProxy uses OPTIONS by default."""
        if request.method not in (b"GET", b"HEAD", b"OPTIONS") or request.path != b"/":
            raise errors.UnknownOperation("Requests must use POST")
        if not (yield partial(start_task, self._gateway.reaches_cluster())):
            raise errors.ServiceUnavailable("The gateway cannot reach any node", healthy=False)
        return b'{"healthy":true}'

    def _read(self, request: HttpRequest) -> Handling[bytes]:
        """Return the request's body, decompressed. It counts as in flight while it arrives."""
        encoding = request.headers.get(b"content-encoding", b"").lower()
        inflater = None if encoding in (b"", b"identity") else Inflater(encoding)
        body = bytearray()
        try:
            while True:
                last = request.arrived is not None
                piece = request.take() if inflater is None else inflater.feed(request.take(), last=last)
                body += piece
                self._bodies += len(piece)
                if len(body) > BODY_MAX:
                    raise too_large()
                if self._bodies > BODIES_MAX:
                    raise errors.Throttling(
                        f"Requests in flight have reached the gateway's limit of {BODIES_MAX} bytes"
                    )
                if last:
                    return bytes(body)
                yield None
        except ConnectionError:
            raise errors.SerializationError("The connection was closed before the end of the request") from None
        finally:
            self._bodies -= len(body)

    def _check_origin(self, request: HttpRequest) -> None:
        """Refuse what a browser sends for another site. Only other programs omit the header Host."""
        headers = request.headers
        if self._loopback and not is_local(headers.get(b"host", b"localhost").decode("latin-1")):
            raise errors.AccessDenied("This gateway listens on loopback: use localhost or 127.0.0.1")
        if b"origin" in headers or b"sec-fetch-site" in headers:
            texts = {name.decode("latin-1"): value.decode("latin-1") for name, value in headers.items()}
            if is_foreign(request.method.decode(), texts, encrypted=_is_encrypted(request)):
                raise errors.AccessDenied("Pages of other sites may not use this gateway")


def serve(listener: Listener, gateway: Gateway, counts: metrics.Metrics, ready: Callable[[str], None]) -> None:
    """Serve until SIGTERM or Ctrl-C. Calls *ready* with the URL once requests are accepted.

    Raises:
        ConfigError: the certificate cannot be read.
    """
    application = Application(gateway, counts, loopback=listener.loopback, expires_in_s=listener.expires_in_s)
    tls = listener.tls()
    connections: set[HttpConnection] = set()

    async def run() -> None:
        loop, stopping = asyncio.get_running_loop(), asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: loop.is_closed() or loop.call_soon_threadsafe(stopping.set))
        async with gateway.running():
            gc.freeze()  # spares every full collection the modules and the grammar
            gc.set_threshold(GC_COUNT)
            connect: Any = partial(HttpConnection, application.handle, connections)
            server = await loop.create_server(connect, sock=listener.socket, ssl=tls, backlog=BACKLOG_COUNT)
            ready(listener.url)
            await stopping.wait()
            server.close()
            for connection in list(connections):
                connection.shutdown()
            await wait_until_empty(connections, STOP_S)
            for connection in list(connections):
                connection.transport.abort()

    uvloop.run(run())
