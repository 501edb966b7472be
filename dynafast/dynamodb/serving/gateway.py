"""The gateway without HTTP: a session for each token, background work, and the cluster's errors in Amazon's terms."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Collection, Generator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import structlog

from dynafast import AsyncClient
from dynafast.dynamodb import errors
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.driver import Driver, start_task
from dynafast.dynamodb.operations import is_write, perform
from dynafast.dynamodb.scheduler import Done, Run
from dynafast.dynamodb.steps import Context
from dynafast.dynamodb.streams import publisher
from dynafast.errors import (
    AccessDeniedError,
    BadRequestError,
    DynafastError,
    LimitError,
    NotReachedError,
    OverloadedError,
    RefusedError,
    TooLargeError,
    UnavailableError,
)
from dynafast.http.clients import TIMEOUT_S, Clients
from dynafast.security.tokens import check_may_write

REQUEST_S = 30.0  # for a whole operation; boto3 waits for 60 s
WATCH_S = 0.5  # between two looks for requests that take too long
DISCOVERY_S = 10.0  # between two reads of the cluster's members
FINISH_S = 1.0  # a gateway that stops waits so long for what requests have left to do
RECHECK_S = 1.0  # a health check waits so long for a cluster that was unreachable

type Handling[T] = Generator[Callable[[Done], object] | None, Any, T]  # a part of the handler of a `Connection`

log = structlog.get_logger("dynafast")


def translate(error: DynafastError) -> errors.ApiError:
    """Return the error that makes an SDK do the right thing: it retries after throttling and server errors only."""
    match error:
        case AccessDeniedError(code="unauthenticated"):
            return errors.UnrecognizedClient(f"The security token included in the request is invalid: {error}")
        case AccessDeniedError() | RefusedError(code="standby"):
            return errors.AccessDenied(str(error))
        case OverloadedError() | LimitError():
            return errors.Throttling(str(error))
        case UnavailableError():
            return errors.ServiceUnavailable(error.args[0])  # an SDK cannot follow the error's advice
        case NotReachedError():
            return errors.ServiceUnavailable(f"The gateway cannot reach any node: {error}")
        case BadRequestError() | TooLargeError():
            return errors.ValidationError(str(error))
    return errors.InternalServerError(str(error))


async def wait_until_empty(listed: Collection[object], seconds: float) -> None:
    """Wait until others have emptied a collection, or the time is up."""
    until = time.monotonic() + seconds
    while listed and time.monotonic() < until:
        await asyncio.sleep(0.01)


class Session:
    """What the gateway keeps for one token. Tokens share no table definitions, since they may not see the same ones.

    Attributes:
        verified: whether a node has accepted the token.
    """

    def __init__(self, client: AsyncClient, background: set[Run]) -> None:
        self.client = client
        self.driver = Driver(client, background)
        self.verified = False


class Gateway:
    """Performs DynamoDB's operations on a cluster, inside ``async with gateway.running()``.

    Args:
        addresses: nodes of the cluster, as for `AsyncClient`.
        ca: the certificate of the cluster's CA; None: the cluster has no TLS, and requests need no token.
        token: with *ca*: the token of the janitor and the publisher; None: other gateways must do their work.
        provided: the flags for what the operator provides; see `dynafast.dynamodb.requests.provided`.
        zone: the zone whose replicas are asked first, or None.
        has_duties: whether to compete for the work of the janitor and the publisher.

    Raises:
        ConfigError: the arguments do not go together.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        ca: Path | None,
        token: str | None,
        provided: Collection[str] = (),
        zone: str | None = None,
        *,
        has_duties: bool = True,
    ) -> None:
        self._has_duties = has_duties
        self._requests: dict[Run, float] = {}  # those in flight, the oldest first, and when each began
        self._provided = provided
        self._unchecked_zone = zone
        self._background: set[Run] = set()  # what requests have left to do, and the publishers
        self._own = Session(AsyncClient(addresses, timeout=TIMEOUT_S, ca=ca, token=token, zone=zone), self._background)
        self._sessions = Clients(addresses, ca, partial(Session, background=self._background), zone)
        self._secure = ca is not None
        self._has_rights = ca is None or token is not None
        self._reached = True  # by the last probe
        self._refused = False  # whether a node has refused the gateway's own token
        self._probing: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keep the clients open, and the background tasks running."""
        async with self._own.client, self._sessions, asyncio.TaskGroup() as group:
            work = [self._watch(), self._discover()] if self._has_rights else [self._watch()]
            if self._has_duties and self._has_rights:
                driver = self._own.driver
                work += [driver.run(duty(driver.context())) for duty in (janitor.run, publisher.run)]
            elif self._has_duties:
                log.warning(
                    "gateway.no-janitor", remedy="pass --token, or deleted tables keep their space and streams stall"
                )
            tasks = [group.create_task(one) for one in work]
            yield
            for task in filter(None, (*tasks, self._probing)):
                task.cancel()
            await wait_until_empty(self._background, FINISH_S)
            for run in (*self._requests, *self._background):
                run.cancel()

    async def reaches_cluster(self) -> bool:
        """Ask a node, and return whether it responded. Concurrent calls share one request."""
        if self._probing is None or self._probing.done():
            self._probing = asyncio.create_task(self._probe())
        await asyncio.wait([self._probing], timeout=None if self._reached else RECHECK_S)
        return self._reached

    def admit(self, token: str | None) -> Handling[Session]:
        """Return the session of a token. Raises `ApiError` unless a node accepts the token."""
        if not self._secure:
            return self._own
        session = self._sessions.if_open(token)
        if session is None or not session.verified:
            session = yield partial(start_task, self._verify(token))
        return session

    async def _verify(self, token: str | None) -> Session:
        try:
            session = await self._sessions.of(token)
            await self._read_members(session)
        except DynafastError as error:
            self._sessions.close(token)
            raise translate(error) from error
        session.verified = True
        return session

    def check_rights(self, token: str, operation: str, request: object) -> None:
        """Refuse a read token's write, even one that would change nothing and so reach no node."""
        if self._secure and is_write(operation, request):
            try:
                check_may_write(token)
            except AccessDeniedError as error:
                raise translate(error) from error

    def perform(self, session: Session, context: Context, operation: str, request: object) -> Handling[dict[str, Any]]:
        """Return the response to a request. Raises `ApiError`."""
        context.provided = self._provided
        run = Run(session.driver, perform(context, operation, request))
        self._requests[run] = time.monotonic()
        try:
            response: dict[str, Any] = yield run.start
        except DynafastError as error:
            if isinstance(error, AccessDeniedError) and error.code == "unauthenticated":
                session.verified = False  # revoked or expired
            raise translate(error) from error
        finally:
            del self._requests[run]
        return response

    async def _watch(self) -> None:
        """End the requests that take too long."""
        while True:
            await asyncio.sleep(WATCH_S)
            limit = time.monotonic() - REQUEST_S
            for run in [run for run, began in self._requests.items() if began <= limit]:
                text = f"The request did not finish within {REQUEST_S:.0f} s, and may have taken effect"
                run.fail(errors.InternalServerError(text))

    async def _read_members(self, session: Session) -> None:
        status = await session.client.status()
        self._sessions.learn(member["address"] for member in status["members"])
        zone, self._unchecked_zone = self._unchecked_zone, None
        if zone is not None and zone not in (zones := sorted({member["zone"] for member in status["members"]})):
            log.warning("gateway.unknown-zone", zone=zone, remedy=f"pass --zone with one of {', '.join(zones)}")

    async def _discover(self) -> None:
        """Keep up with the cluster's members."""
        while True:
            await self.reaches_cluster()
            await asyncio.sleep(DISCOVERY_S)

    async def _probe(self) -> None:
        """Read the cluster's members, and log when the cluster stops and starts responding."""
        try:
            await self._read_members(self._own)
        except AccessDeniedError as error:  # a node has responded, and requests bring their own tokens
            if self._has_rights and not self._refused:
                log.warning("gateway.token-refused", error=str(error), remedy="check --token")
            self._refused = True
        except OverloadedError:
            pass
        except DynafastError as error:
            if self._reached:
                remedy = "check --at, or pass --data DIR to run a node with the gateway"
                log.warning("gateway.disconnected", error=str(error), remedy=remedy)
            self._reached = False
            return
        if not self._reached:
            log.info("gateway.connected")
        self._reached = True
