"""Sessions for Django: ``SESSION_ENGINE = "dynafast.sessions.django"``, with the client's arguments in ``DYNAFAST``.

The async methods call the blocking client in a thread, as Django's own do. An `AsyncClient` belongs to one event loop,
and under WSGI each async view has a loop of its own.
"""

import atexit
import re
import secrets
from contextlib import suppress
from datetime import datetime, timedelta
from functools import cache, wraps
from importlib import import_module
from pickle import PickleError
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.contrib.sessions.exceptions import SessionInterrupted
from django.contrib.sessions.middleware import SessionMiddleware
from django.core import signing
from django.core.exceptions import ImproperlyConfigured, SuspiciousOperation
from django.core.handlers.asgi import ASGIRequest
from django.core.handlers.wsgi import WSGIRequest, get_path_info
from django.core.signals import request_started, setting_changed

from dynafast._ext.client.arguments import as_seconds
from dynafast.client.blocking import Client
from dynafast.errors import ConfigError, ThrottledError, TooLargeError, UnavailableError
from dynafast.sessions.cookies import is_forwarded_from_https
from dynafast.sessions.identity import checked_logout_path
from dynafast.sessions.ids import ID_FORM, ID_SIZE
from dynafast.sessions.rules import Session, SessionEndedError, State
from dynafast.sessions.store import Sessions, lifetime_for
from dynafast.sessions.values import log_undecodable, logger

# Django signs each session with the site's secret key, so sites that share this prefix do not accept each other's.
PREFIX = "web-session/"
_USER = "_auth_user_id"  # where django.contrib.auth keeps the login
_DAY_S = 86_400
_GONE = (State.MISSING, State.ENDED)
# What a backend raises for a value that it cannot decode or unpickle. An outage raises none of these.
_BAD_VALUE = (ValueError, TypeError, LookupError, ArithmeticError, AttributeError, ImportError, EOFError, PickleError)


@cache
def get_client() -> Client:
    """Return this process's client for the setting ``DYNAFAST``. Views can use it for their own keys."""
    try:
        client = Client(**settings.DYNAFAST)
    except (AttributeError, ConfigError, TypeError) as error:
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
        self._flushed = Session()  # the session that ``flush`` has ended, until a new one replaces it
        self._cleared = False
        self._ended_key: str | None = None  # the browser's key, if another request had ended its session
        self._logged_in = False  # the request has called ``login``, and has not read the key since
        self._before: Session | None = None  # as it was before the request's first save; empty once the key is new
        # By their keys, the sessions that were found in the previous backend, but could not be moved.
        self._unmoved: dict[str | None, SessionBase] = {}

    @property
    def session_key(self) -> str | None:
        """The session's key. A site may store it after a login, so the login changes the key now or not at all."""
        if self._login_needs_new_key():
            try:
                self.save()
            except UpdateError as error:
                raise SessionInterrupted("another request has ended the session, or changed its key") from error
        self._logged_in = False
        return self._session_key

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value)
        self._logged_in |= key == _USER

    async def aset(self, key: str, value: Any) -> None:
        """Set a value, as ``alogin`` does."""
        await super().aset(key, value)
        self._logged_in |= key == _USER

    def set_expiry(self, value: float | datetime | timedelta | None) -> None:
        """Do as Django does. Raises `ImproperlyConfigured` if the default lifetime would end the session earlier."""
        self._check_expiry(value)
        super().set_expiry(value)

    async def aset_expiry(self, value: float | datetime | timedelta | None) -> None:
        """See `set_expiry`."""
        self._check_expiry(value)
        await super().aset_expiry(value)

    def _check_expiry(self, value: float | datetime | timedelta | None) -> None:
        """Refuse an expiry beyond a lifetime that the site has not chosen.

        One session cannot get a longer lifetime: a logout that cannot find it would not know how long to mark it.
        """
        if not value or getattr(settings, "DYNAFAST_SESSION_LIFETIME", None) is not None:
            return
        age_s = as_seconds(value) if isinstance(value, timedelta) else self.get_expiry_age(expiry=value)
        usual_s = self.get_session_cookie_age()
        lifetime_s = as_seconds(lifetime_for(usual_s, None))
        if age_s > max(lifetime_s, usual_s):
            raise ImproperlyConfigured(
                f"set_expiry() asks for more than the {lifetime_s / _DAY_S:g} days after which every session ends: "
                "set DYNAFAST_SESSION_LIFETIME to the longest time that a session may last, in seconds"
            )

    def load(self) -> dict[str, Any]:
        """Return the session's data. Drop the key, and so the cookie, only if the session is certainly gone."""
        self._stored = self._find(self._session_key)
        if self._stored.state is State.ENDED:
            self._ended_key = self._session_key
        if self._stored.state in _GONE:
            self._session_key = None
        elif self._stored.state is State.LIVE and self._stored.id != self._session_key:
            self._adopt(self._stored)  # the cookie names a stand-in, and its original is back
        return self._values(self._stored)

    def decode(self, session_data: str) -> Any:
        """Decode as Django does, but log every failure, not just a bad signature."""
        try:
            return signing.loads(session_data, salt=self.key_salt, serializer=self.serializer)
        except Exception as error:  # noqa: BLE001 - the application's serializer can raise anything
            log_undecodable(type(error).__name__)
        return super().decode(session_data)

    def exists(self, session_key: str | None) -> bool:
        """Whether a session is live. If an outage may be hiding it, raise `UnavailableError`.

        This store's own session is taken to exist then, because views ask that before they `create` one in its place.
        """
        state = self._find(session_key).state
        if state is State.UNKNOWN and session_key != self._session_key and session_key not in self._unmoved:
            raise UnavailableError("cannot tell whether the session exists: try again when all nodes are in contact")
        return state in (State.LIVE, State.UNKNOWN)

    def create(self) -> None:
        """Store the session under a new key."""
        data, age = self._encoded(no_load=True), self.get_expiry_age()
        # After a `flush`, this tells parallel requests with the old key to leave the new cookie alone.
        self._adopt(self._sessions().rotate(self._flushed, data, age, logout=True, anonymous=_USER not in self))
        self._flushed = self._before = Session()

    def save(self, must_create: bool = False) -> None:  # noqa: FBT001, FBT002 - Django's signature
        """Store the session. Raises `UpdateError` if another request has ended it, or changed its key."""
        data = self._encoded(no_load=must_create)
        if self._session_key is None:
            self.create()
            if _USER not in self and self._has_been_replaced():
                raise UpdateError
        elif must_create:
            if self._find(self._session_key).state not in (State.MISSING, State.UNKNOWN):
                raise CreateError
            self._stored = self._sessions().create(data, self.get_expiry_age(), id=self._session_key)
            self._before = Session()
        else:
            try:
                self._stored = self._update(self._loaded(self._session_key), data)
            except SessionEndedError as error:
                raise UpdateError from error
            if self._stored.id != self._session_key:
                self._before = Session()
            self._session_key, self._cleared = self._stored.id, False

    def _update(self, stored: Session, data: bytes) -> Session:
        if stored.state in _GONE:
            raise UpdateError
        self._before = self._before or stored
        before, age, anonymous = self._values(stored), self.get_expiry_age(), _USER not in self
        if self._cleared and (stored.in_doubt or (_USER in before and anonymous)):
            return self._sessions().rotate(stored, data, age, logout=True, anonymous=anonymous)
        if self._login_needs_new_key():
            repeated = before.get(_USER) == self.get(_USER)
            if repeated:
                stored = self._without_own_changes(stored, self._before)
            return self._sessions().rotate(stored, data, age, repeated=repeated)
        if stored.state is State.UNKNOWN and not self._session:
            return stored  # there is nothing to store, so the cookie can stay as it is
        # A signature has a timestamp, so the bytes differ even if the values are the same.
        renewal = before == self._session and not self._cleared
        if renewal and stored.data is not None and (not before or self._has_current_signature(stored.data)):
            data = stored.data
        return self._sessions().save(stored, data, age, renewal=renewal, anonymous=anonymous)

    def _without_own_changes(self, stored: Session, loaded: Session) -> Session:
        """Undo what the view has saved under the old key, such as a second factor. That key stays valid for now."""
        if loaded.data is None or loaded.data == stored.data:
            return stored
        age = self.get_expiry_age(expiry=self._values(loaded).get("_session_expiry"))
        return self._sessions().save(stored, loaded.data, age)

    def _login_needs_new_key(self) -> bool:
        """Whether the request has logged in again and has changed the session, as after a second factor.

        Django itself keeps the key if the user is the same. A change counts even if the view has saved it already.
        """
        if not self._logged_in or self._session_key is None:
            return False
        before = self._values(self._before or self._loaded(self._session_key))
        return _USER in before and before != self._session

    def is_empty(self) -> bool:
        """Whether the middleware is to delete the cookie."""
        return bool(super().is_empty()) and (self._cleared or not self._has_been_replaced())

    def _has_been_replaced(self) -> bool:
        """Whether what looked like a logout was the first half of a login, whose cookie must not be overwritten.

        When another user logs in, Django ends the old session at once, but creates the new one only with the response.
        """
        return self._ended_key is not None and self._sessions().load(self._ended_key).state is State.REPLACED

    def clear(self) -> None:
        """Empty the session. If somebody is logged in, or an outage may be hiding that, the next save is a logout."""
        super().clear()
        self._cleared = True

    def delete(self, session_key: str | None = None) -> None:
        """End this session, or the one with the given key."""
        own_key = self._session_key or self._stored.id
        session_key = own_key if session_key is None else session_key
        stored = self._to_end(session_key)
        is_flush = self._cleared and session_key == own_key  # Django's logout calls `clear`, and then this
        # A site that allows one session for each user deletes the old key after a login. That is no logout.
        ended = self._end(stored, successors=is_flush)
        if session_key == own_key:
            self._stored = ended
        if is_flush:
            self._flushed = stored

    def cycle_key(self) -> None:
        """Move the data to a new key, as a login does."""
        data = self._encoded()
        try:
            self._adopt(self._sessions().rotate(self._loaded(self._session_key), data, self.get_expiry_age()))
        except SessionEndedError as error:
            raise SessionInterrupted(str(error)) from error
        self._before = Session()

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
        return self._stored if self._stored.id == session_key else self._find(session_key)

    def _to_end(self, session_key: str | None) -> Session:
        """Do as `_loaded`, for a logout. Fallbacks can take a marker, even where they cannot serve a read."""
        with suppress(ThrottledError, UnavailableError):
            return self._loaded(session_key)
        return Session(session_key, State.UNKNOWN)

    def _end(self, session: Session, *, successors: bool = True) -> Session:
        """End a session, also in the previous backend if it has had to stay there."""
        ended = self._sessions().end(session, successors=successors)
        if session.id in self._unmoved:
            self._unmoved.pop(session.id).delete(session.id)
        return ended

    def _find(self, session_key: str | None) -> Session:
        """Load a session from the cluster, or else move it there from the site's previous backend."""
        found = self._sessions().load(session_key)
        engine = getattr(settings, "DYNAFAST_SESSION_PREVIOUS_ENGINE", None)
        if engine is None or found.id is None or found.state not in (State.MISSING, State.UNKNOWN):
            return found
        # If the previous backend lacks it too, a parallel request may have just moved it.
        return self._move_in(_previous_store(engine, found.id)) or self._sessions().load(session_key)

    def _move_in(self, previous: SessionBase) -> Session | None:
        """Copy a session with its key. Delete the source, which could otherwise bring back an outdated session."""
        key = previous.session_key
        try:
            # Unlike `load`, `exists` does not take an unreachable cache for a missing session.
            if not ID_FORM.fullmatch(key) or not previous.exists(key) or not (values := dict(previous.items())):
                return None
            age = _time_left(previous)
        except SuspiciousOperation:  # the backend has no keys of this form
            return None
        except _BAD_VALUE as error:
            previous.exists(self._get_new_session_key())  # raises if the fault is the backend's, not this session's
            return self._leave_behind(previous, key, error)
        # Store all values or none. One that was left out might have said that a second factor is still due.
        try:
            data = self.encode(values).encode()
        except Exception as error:  # noqa: BLE001 - the application's serializer can raise anything
            return self._leave_behind(previous, key, error)
        try:
            moved = self._sessions().create(data, age, id=key)
        except TooLargeError as error:
            return self._leave_behind(previous, key, error)
        except SessionEndedError:
            moved = None
        previous.delete(key)
        return moved

    def _leave_behind(self, previous: SessionBase, key: str, error: Exception) -> Session:
        """Treat a session that cannot be moved as one that an outage hides, since the site may remove the cause.

        So the visitor keeps the cookie, and a login or a logout leaves a lasting marker.
        """
        logger.warning(
            "a session of the previous backend cannot be moved (%s), and looks empty until it can: check that "
            "SESSION_SERIALIZER can encode all that the site stores",
            type(error).__name__,
        )
        self._unmoved[key] = previous
        return Session(key, State.UNKNOWN)

    def _get_new_session_key(self) -> str:
        """Return a key that is too random to be taken. Django would ask `exists`, which can fail in an outage."""
        return secrets.token_hex(ID_SIZE)

    async def _aget_new_session_key(self) -> str:
        return self._get_new_session_key()

    def _values(self, session: Session) -> dict[str, Any]:
        return {} if session.data is None else self.decode(session.data.decode(errors="replace"))

    def _has_current_signature(self, data: bytes) -> bool:
        """Whether *data* stays readable once the site drops its ``SECRET_KEY_FALLBACKS``."""
        if settings.SECRET_KEY_FALLBACKS:
            try:
                signing.TimestampSigner(salt=self.key_salt, fallback_keys=[]).unsign(data.decode())
            except signing.BadSignature:
                return False
        return True

    def _adopt(self, session: Session) -> None:
        self._stored, self._session_key, self._cleared = session, session.id, False
        self.modified = True  # makes the middleware send the cookie

    def _encoded(self, *, no_load: bool = False) -> bytes:
        encoded: str = self.encode(self._get_session(no_load=no_load))
        return encoded.encode()


def _logout_path() -> re.Pattern[str]:
    setting = "DYNAFAST_SESSION_LOGOUT_PATH"
    try:
        return checked_logout_path(getattr(settings, setting, None), setting)
    except ConfigError as error:
        raise ImproperlyConfigured(str(error)) from None


def _end_hidden_session(*, environ: Any = None, scope: Any = None, **_signal: object) -> None:
    """See `checked_logout_path`. A session backend learns of a request only by this signal."""
    # A site may import this module only for `get_client`, and keep its sessions elsewhere.
    store_type = import_module(settings.SESSION_ENGINE).SessionStore
    if not issubclass(store_type, SessionStore) or not (scope or environ):
        return
    if not _logout_path().search(scope["path"] if scope else get_path_info(environ)):
        return
    request = ASGIRequest(scope, None) if scope else WSGIRequest(dict(environ))
    cookie = request.COOKIES.get(settings.SESSION_COOKIE_NAME)
    store = store_type(cookie)
    if (found := store._to_end(cookie))._may_hide_a_login:
        store._end(found)


request_started.connect(_end_hidden_session)

# Django's middleware imports the engine when the site starts, and calls nothing in it before the first request.
if settings.configured and __name__ == settings.SESSION_ENGINE:
    _logout_path()


_process_response = SessionMiddleware.process_response


@wraps(_process_response)
def _process_response_securely(middleware: SessionMiddleware, request: Any, response: Any) -> Any:
    """Make our cookie ``Secure`` if the request has come over HTTPS, unless the site has set ``SESSION_COOKIE_SECURE``.

    Django's middleware sets the cookie, and shows a backend neither the request nor the response. So we wrap it.
    """
    response = _process_response(middleware, request, response)
    cookie = response.cookies.get(settings.SESSION_COOKIE_NAME)
    if cookie is None or not isinstance(getattr(request, "session", None), SessionStore):
        return response
    is_https = request.is_secure() or is_forwarded_from_https(request.headers.get)
    if is_https and not settings.is_overridden("SESSION_COOKIE_SECURE"):
        cookie["secure"] = True
    return response


SessionMiddleware.process_response = _process_response_securely


def _time_left(previous: SessionBase) -> float:
    """Return the seconds until a session expires. Only a database tells how much of its age has passed."""
    if hasattr(previous, "model"):
        rows = previous.model.objects.filter(session_key=previous.session_key)
        for expiry in rows.values_list("expire_date", flat=True):
            return float(previous.get_expiry_age(expiry=expiry))
    return float(previous.get_expiry_age())


def _previous_store(engine: str, session_key: str) -> SessionBase:
    remedy = "DYNAFAST_SESSION_PREVIOUS_ENGINE must name the SESSION_ENGINE that the site had before"
    try:
        store = import_module(engine).SessionStore
    except (ImportError, AttributeError) as error:
        raise ImproperlyConfigured(f"{remedy}: {error}") from error
    if issubclass(store, SessionStore):
        raise ImproperlyConfigured(f"{remedy}, not {engine}")
    return store(session_key)
