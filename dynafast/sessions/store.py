"""`Sessions` and `AsyncSessions`, which run the rules on a client."""

import warnings
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import cast

from dynafast._ext.client.arguments import as_seconds
from dynafast.client.aio import AsyncClient
from dynafast.client.blocking import Client
from dynafast.client.calls.bulk import WRITE_SIZE
from dynafast.errors import ConfigError
from dynafast.sessions.ids import ID_FORM
from dynafast.sessions.records import Steps
from dynafast.sessions.rules import Rules, Session

LIFETIME = timedelta(days=90)
LIFETIME_MAX = timedelta(days=99 * 365)  # a marker lives longer, and a TTL is at most 100 years

Seconds = float | timedelta


def lifetime_for(ttl: Seconds, lifetime: Seconds | None) -> Seconds:
    """Return the configured *lifetime*. Without one, return the default, or a framework's *ttl* if that is longer."""
    if lifetime is not None:
        return lifetime
    return min(max(as_seconds(ttl), LIFETIME.total_seconds()), LIFETIME_MAX.total_seconds())


def checked_prefix(prefix: str | None) -> str:
    """Return the option *prefix*. It has no default, which would let applications accept each other's cookies."""
    if not isinstance(prefix, str):
        raise ConfigError(
            'sessions need a prefix that no other application uses, such as prefix="shop-session/". '
            'To keep the sessions of a site that has never set one, pass prefix="web-session/"'
        )
    return prefix


class BaseSessions[ClientT: Client | AsyncClient, Result]:
    """The methods of `Sessions` and `AsyncSessions`. Each returns a `Session`, and raises the errors of the client."""

    def __init__(self, client: ClientT, *, prefix: str | None = None, lifetime: Seconds = LIFETIME) -> None:
        if not isinstance(client, Client | AsyncClient):
            raise ConfigError(f"sessions need a dynafast.Client or AsyncClient, not {type(client).__name__}")
        seconds = as_seconds(lifetime)
        if not isinstance(seconds, int | float) or not 1 <= seconds <= LIFETIME_MAX.total_seconds():
            raise ConfigError(f"the lifetime of sessions must be between one second and 99 years, not {lifetime!r}")
        self._client: Client | AsyncClient = client
        self._prefix = checked_prefix(prefix)
        self._lifetime_ms = round(seconds * 1000)

    def load(self, id: str | None) -> Result:
        """Read the session that a cookie names. An error is never reported as a missing session."""
        return self._run(lambda rules: rules.load(id), size=0)

    def create(self, data: bytes, ttl: Seconds, *, id: str | None = None, anonymous: bool = False) -> Result:
        """Start a session that expires after *ttl*. An *id* of your own must be secret, and never used before.

        Pass *anonymous*, here and to `save` and `rotate`, while nobody is logged in. In a healthy cluster, the end of
        such a session is remembered only for its *ttl*, not for its lifetime.
        """
        if id is not None and not ID_FORM.fullmatch(id):
            raise ValueError("a session id must have 8 to 128 letters, digits, dashes or underscores")
        ttl_ms = self._ttl_ms(ttl)
        return self._run(lambda rules: rules.create(data, ttl_ms, id=id, anonymous=anonymous))

    def save(
        self, session: Session, data: bytes, ttl: Seconds, *, renewal: bool = False, anonymous: bool = False
    ) -> Result:
        """Store *data*, and let the session expire after *ttl*. Unless the session is live, the result has a new id.

        Saving the data that was loaded only renews the session, and never undoes another request's change. Pass
        *renewal* if the data is the same although its bytes differ, for example by a new signature.

        Raises:
            SessionEndedError: another request has ended the session, or changed its id.
        """
        ttl_ms = self._ttl_ms(ttl)
        return self._run(lambda rules: rules.save(session, data, ttl_ms, renewal=renewal, anonymous=anonymous))

    def rotate(
        self,
        session: Session,
        data: bytes,
        ttl: Seconds,
        *,
        logout: bool = False,
        anonymous: bool = False,
        repeated: bool = False,
    ) -> Result:
        """Store *data* under a new id, and end the old session. Do this at every login.

        Pass *logout* if the data does not continue the old session's login. Pass *repeated* if its user has only
        logged in again: the old id then keeps its old data until the new one is first loaded. For ten seconds after
        that load, requests with the old id start no session of their own.

        Raises:
            SessionEndedError: without *logout*, another request has logged the session out, or has just used the new
                id of a repeated login.
        """
        ttl_ms = self._ttl_ms(ttl)
        return self._run(
            lambda rules: rules.rotate(session, data, ttl_ms, logout=logout, anonymous=anonymous, repeated=repeated)
        )

    def end(self, session: Session, *, successors: bool = True) -> Result:
        """Log out. No concurrent or later save brings the session back.

        This also ends the other ids that `rotate` has given to the same login, unless *successors* is false.
        """
        return self._run(lambda rules: rules.end(session, successors=successors))

    def _ttl_ms(self, ttl: Seconds) -> int:
        ttl_ms = round(as_seconds(ttl) * 1000)
        if ttl_ms > self._lifetime_ms:
            warnings.warn("a session will expire earlier than requested: raise the lifetime of sessions", stacklevel=3)
        return ttl_ms

    def _run(self, begin: Callable[[Rules], Steps[Session]], size: int = WRITE_SIZE) -> Result:
        client = self._client._tuned(self._client._defaults, resolver=None)
        return cast(Result, client._run(lambda call: begin(Rules(call, self._prefix, self._lifetime_ms)), size=size))


class Sessions(BaseSessions[Client, Session]):
    """Web sessions, for frameworks without an adapter. Each method returns a `Session`.

    Args:
        client: its timeout and quorums apply, but not its resolver.
        prefix: required. The beginning of the keys. Applications with the same prefix accept each other's sessions.
        lifetime: a session expires so long after it got its id, however often it is renewed.
    """


class AsyncSessions(BaseSessions[AsyncClient, Awaitable[Session]]):
    """`Sessions` for an `AsyncClient`. Await its methods."""
