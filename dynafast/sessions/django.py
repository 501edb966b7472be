"""Sessions for Django: ``SESSION_ENGINE = "dynafast.sessions.django"``, with the client's arguments in ``DYNAFAST``.

The async methods call the blocking client in a thread, as Django's own do. An `AsyncClient` belongs to one event loop,
and under WSGI each async view has a loop of its own.
"""

import atexit
from functools import cache
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed

from dynafast.client.blocking import Client
from dynafast.errors import ConfigError, UnavailableError
from dynafast.sessions.rules import Session, SessionEndedError, State
from dynafast.sessions.store import PREFIX, Sessions, lifetime_for

_GONE = (State.MISSING, State.ENDED)


@cache
def get_client() -> Client:
    """Return this process's client for the setting ``DYNAFAST``. Views can use it for their own keys."""
    try:
        client = Client(**getattr(settings, "DYNAFAST", {}))
    except (ConfigError, TypeError) as error:
        raise ImproperlyConfigured(
            f'DYNAFAST must have the arguments of dynafast.Client, such as {{"addresses": ["HOST:7411"]}}: {error}'
        ) from error
    atexit.register(client.close)
    return client


def _forget_client(*, setting: str, **_signal: object) -> None:
    """Follow a test's ``override_settings``."""
    if setting == "DYNAFAST" and get_client.cache_info().currsize:
        get_client().close()
        get_client.cache_clear()


setting_changed.connect(_forget_client)


class SessionStore(SessionBase):  # type: ignore[misc] # Django has no types
    """Django's session backend. If the cluster cannot be read, it raises the client's error, and the cookie stays."""

    _session_key: str | None

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._stored = Session()

    def load(self) -> dict[str, Any]:
        """Return the session's data. Drop the key, and so the cookie, only if the session is certainly gone."""
        self._stored = self._sessions().load(self.session_key)
        if self._stored.state in _GONE:
            self._session_key = None
        elif self._stored.state is State.LIVE and self._stored.id != self.session_key:
            self._adopt(self._stored)  # the cookie names a stand-in, and its original is back
        return {} if self._stored.data is None else self.decode(self._stored.data.decode())

    def exists(self, session_key: str | None) -> bool:
        """Whether a session is live."""
        return self._sessions().load(session_key).state is State.LIVE

    def create(self) -> None:
        """Store the session under a new key."""
        self._adopt(self._sessions().create(self._encoded(no_load=True), self.get_expiry_age()))

    def save(self, must_create: bool = False) -> None:  # noqa: FBT001, FBT002 - Django's signature
        """Store the session. Raises `UpdateError` if another request has ended it, or changed its key."""
        data = self._encoded(no_load=must_create)
        if self.session_key is None:
            self.create()
        elif must_create:
            if self._sessions().load(self.session_key).state not in (State.MISSING, State.UNKNOWN):
                raise CreateError
            self._stored = self._sessions().create(data, self.get_expiry_age(), id=self.session_key)
        else:
            self._update(data)

    def _update(self, data: bytes) -> None:
        stored = self._loaded(self.session_key)
        if stored.state in _GONE:
            raise UpdateError
        if stored.state is State.UNKNOWN and not self._session:
            return  # there is nothing to store, so the cookie can stay as it is
        # A signature has a timestamp, so the bytes differ even if the values are the same.
        renewal = stored.data is not None and self.decode(stored.data.decode()) == self._session
        try:
            self._stored = self._sessions().save(stored, data, self.get_expiry_age(), renewal=renewal)
        except SessionEndedError as error:
            raise UpdateError from error
        self._session_key = self._stored.id

    def delete(self, session_key: str | None = None) -> None:
        """End this session, or the one with the given key."""
        own_key = self.session_key or self._stored.id
        session_key = own_key if session_key is None else session_key
        try:
            stored = self._loaded(session_key)
        except UnavailableError:  # fallbacks can take a marker, even where they cannot serve a read
            stored = Session(session_key, State.UNKNOWN)
        ended = self._sessions().end(stored)
        if session_key == own_key:
            self._stored = ended

    def cycle_key(self) -> None:
        """Move the data to a new key, as a login does."""
        data = self._encoded()
        try:
            self._adopt(self._sessions().rotate(self._loaded(self.session_key), data, self.get_expiry_age()))
        except SessionEndedError as error:
            raise SessionInterrupted(str(error)) from error

    async def acycle_key(self) -> None:
        """See `cycle_key`."""
        await sync_to_async(self.cycle_key)()

    @classmethod
    def clear_expired(cls) -> None:
        """Do nothing, since the nodes remove expired sessions."""

    def _sessions(self) -> Sessions:
        prefix = getattr(settings, "DYNAFAST_SESSION_PREFIX", PREFIX)
        lifetime = lifetime_for(self.get_session_cookie_age(), getattr(settings, "DYNAFAST_SESSION_LIFETIME", None))
        return Sessions(get_client(), prefix=prefix, lifetime=lifetime)

    def _loaded(self, session_key: str | None) -> Session:
        """Return the session as this request has seen it. Django's ``clear`` and ``flush`` do not load it."""
        return self._stored if self._stored.id == session_key else self._sessions().load(session_key)

    def _adopt(self, session: Session) -> None:
        self._stored, self._session_key = session, session.id
        self.modified = True  # makes the middleware send the cookie

    def _encoded(self, *, no_load: bool = False) -> bytes:
        encoded: str = self.encode(self._get_session(no_load=no_load))
        return encoded.encode()
