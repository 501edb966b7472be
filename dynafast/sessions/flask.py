"""Sessions for Flask: ``app.session_interface = SessionInterface(client)``."""

from collections.abc import Collection
from typing import Any

from flask import Flask, Request, Response
from flask import sessions as flask_sessions

from dynafast.client.blocking import Client
from dynafast.errors import ConfigError, DynafastError
from dynafast.sessions.mapping import LOGIN_KEYS, Serializer, SessionDict, UnreadableSession, checked_keys
from dynafast.sessions.rules import SessionEndedError, State
from dynafast.sessions.store import PREFIX, Seconds, Sessions, lifetime_for


class _Session(SessionDict, flask_sessions.SecureCookieSession):
    """Flask's class adds the attributes ``permanent`` and ``modified``."""


class _UnreadableSession(UnreadableSession, flask_sessions.SessionMixin):
    pass


class SessionInterface(flask_sessions.SessionInterface):
    """Keeps Flask's sessions in a cluster. The app's settings for sessions and their cookies apply.

    Args:
        client: a blocking client. It serves async views too, since Flask loads and saves sessions outside of them.
        login_keys: the session gets a new id whenever the value of one of these keys changes.
        prefix, lifetime: as for `Sessions`.
    """

    serializer: Serializer = flask_sessions.session_json_serializer

    def __init__(
        self,
        client: Client,
        *,
        login_keys: Collection[str] = LOGIN_KEYS,
        prefix: str = PREFIX,
        lifetime: Seconds | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise ConfigError(f"Flask's sessions need a dynafast.Client, not {type(client).__name__}")
        self._client, self._login_keys = client, checked_keys(login_keys)
        self._prefix, self._lifetime = prefix, lifetime

    def open_session(self, app: Flask, request: Request) -> flask_sessions.SessionMixin:
        """Load the session that the request's cookie names."""
        cookie, sessions = request.cookies.get(self.get_cookie_name(app)), self._sessions(app)
        try:
            loaded = sessions.load(cookie)
        except DynafastError as error:
            return _UnreadableSession(error)
        session = _Session(cookie, loaded, self.serializer, self._login_keys)
        session.new = loaded.state is not State.LIVE
        return session

    def save_session(self, app: Flask, session: flask_sessions.SessionMixin, response: Response) -> None:
        """Store what the request has done to its session, and set or delete the cookie."""
        if session.accessed:
            response.vary.add("Cookie")
        if not isinstance(session, _Session):
            return
        renew = self.should_set_cookie(app, session)
        write = session.pending_write(app.permanent_session_lifetime, renew=renew)
        if write is None:
            return
        try:
            saved = write(self._sessions(app))
        except SessionEndedError:
            return
        name, attributes = self.get_cookie_name(app), self._cookie_attributes(app)
        if saved.state is State.LIVE:
            response.set_cookie(name, saved.id, expires=self.get_expiration_time(app, session), **attributes)
        else:
            response.delete_cookie(name, **attributes)
        response.vary.add("Cookie")

    def _sessions(self, app: Flask) -> Sessions:
        lifetime = lifetime_for(app.permanent_session_lifetime, self._lifetime)
        return Sessions(self._client, prefix=self._prefix, lifetime=lifetime)

    def _cookie_attributes(self, app: Flask) -> dict[str, Any]:
        attributes = {
            "domain": self.get_cookie_domain(app),
            "path": self.get_cookie_path(app),
            "secure": self.get_cookie_secure(app),
            "httponly": self.get_cookie_httponly(app),
            "samesite": self.get_cookie_samesite(app),
        }
        if app.config.get("SESSION_COOKIE_PARTITIONED"):  # since Flask 3.1
            attributes["partitioned"] = True
        return attributes
