"""Sessions for Flask: ``app.session_interface = SessionInterface(client, ...)``."""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from importlib import import_module
from typing import Any

import flask
from flask import Flask, Request, Response
from flask import sessions as flask_sessions

from dynafast.client.blocking import Client
from dynafast.errors import ConfigError, DynafastError
from dynafast.sessions.caching import is_cacheable
from dynafast.sessions.cookies import Cookies, is_forwarded_from_https
from dynafast.sessions.identity import LoginKey, LogoutPath, checked_keys, checked_logout_path
from dynafast.sessions.mapping import Serializer, SessionDict, UnreadableSession
from dynafast.sessions.rules import SessionEndedError, State
from dynafast.sessions.store import Seconds, Sessions, checked_prefix, lifetime_for

_REMEMBER = "_remember"  # Flask-Login looks for this key after every request, which is no use of the session
# A new true value under any of these keys gives the session more rights. Flask-Login keeps the user and the freshness
# there. Flask-Security adds the time of the last authentication, and the user whose second factor is still due.
_RIGHTS = ("_user_id", "_fresh", "fs_paa", "tf_user_id")
_REMOVED = object()  # the value of a key that a login in a Socket.IO event has removed
_SOCKET_LOGIN = "dynafast.socket_login"  # in the WSGI environment, which all events of a Socket.IO connection share


class _Session(SessionDict, flask_sessions.SecureCookieSession):
    """Flask's class adds the attribute ``permanent``."""

    _SETTINGS = frozenset({"_permanent"})
    cookies: Cookies
    _remembered = False

    def __contains__(self, key: object) -> bool:
        if key != _REMEMBER:
            self.mark_accessed()
        return dict.__contains__(self, key)

    def on_logged_in(self) -> None:
        """Change the id, unless the request changes nothing. Some sites call ``login_user`` in every request."""
        before = self._as_loaded()
        is_repeated = self._began_with_login() and before.get("_user_id") == self.get("_user_id")
        turns_fresh = self.get("_fresh") and not before.get("_fresh")
        if not is_repeated or turns_fresh or self._logged_out:
            self.regenerate()
        else:
            self._repeated_login = True

    def _gains_rights(self, before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
        is_raised = any(after.get(key) and after[key] != before.get(key) for key in _RIGHTS)
        return is_raised or super()._gains_rights(before, after)

    def on_protected(self) -> None:
        """Flask-Login's strong protection takes a stand-in for a stolen session. Do not let that end the original."""
        if self._may_hide_a_login() and "_user_id" in self._popped and not self._logged_out:
            self._popped.remove("_user_id")
            self.pop(_REMEMBER, None)

    def on_remembered(self) -> None:
        """Flask-Login has found no user in the session, and has taken one from its "remember me" cookie."""
        self._remembered = True

    def drop_remembered_login(self) -> None:
        """While the session is hidden, let "remember me" serve each request. A login would end the session."""
        if self._remembered and self._may_hide_a_login() and not self._regenerate:
            for key in {"_user_id", "_fresh"} & self.keys():
                del self[key]

    def detach_login(self, earlier: Collection[str]) -> dict[str, Any]:
        """Take a login out of the session, with the keys of an *earlier* one, and return its values.

        A Socket.IO event cannot send a new id, and under the old one the login would be open to session fixation.
        """
        before = self._as_loaded()
        keys = set(earlier)
        if self._regenerate or self._repeated_login:  # any change may be the login
            keys |= {key for key in {*self, *before} if self.get(key, _REMOVED) != before.get(key, _REMOVED)}
        elif self._is_login(before, self):
            keys |= {path[0] for path in self._login_keys}.union(_RIGHTS)
        login = {key: self[key] for key in keys if key in self}
        if not self._is_logout(before, self):
            self._regenerate = self._repeated_login = False
            login |= dict.fromkeys(keys & before.keys() - self.keys(), _REMOVED)
            for key in login:
                if key in before:
                    self[key] = before[key]
                else:
                    del self[key]
        return login


class _UnreadableSession(UnreadableSession, flask_sessions.SessionMixin):
    def __contains__(self, key: object) -> bool:
        return key != _REMEMBER and super().__contains__(key)


def _follow_flask_login() -> None:
    """Learn of Flask-Login's acts from its signals, since they leave no trace in a session that an outage hides."""
    try:
        signals = import_module("flask_login.signals")
    except ImportError:
        return

    def connect(signal: Any, method: Callable[[_Session], None]) -> None:
        def receive(_app: Flask, **_details: object) -> None:
            if isinstance(flask.session, _Session):
                method(flask.session)

        signal.connect(receive, weak=False)

    connect(signals.user_logged_in, _Session.on_logged_in)
    connect(signals.user_login_confirmed, _Session.on_logged_in)
    connect(signals.user_logged_out, _Session.mark_logged_out)
    connect(signals.user_loaded_from_cookie, _Session.on_remembered)
    connect(signals.session_protected, _Session.on_protected)


_follow_flask_login()


def _is_https() -> bool:
    """Whether the browser has sent the current request over HTTPS, perhaps to a proxy."""
    if not flask.has_request_context():
        return False
    return flask.request.is_secure or is_forwarded_from_https(flask.request.headers.get)


def _store_late_logout(session: _Session, sessions: Sessions) -> None:
    """End a session if a streamed response has logged it out, which happens after Flask has saved it."""
    if logout := session.late_logout():
        logout(sessions)


def _in_socket_event() -> bool:
    """Whether Flask-SocketIO is handling an event. It discards the response, with its cookies."""
    return flask.has_request_context() and hasattr(flask.request, "sid") and hasattr(flask.request, "namespace")


class SessionInterface(flask_sessions.SessionInterface):
    """Keeps Flask's sessions in a cluster. The app's settings for sessions and their cookies apply.

    Args:
        client: a blocking client. It serves async views too, since Flask loads and saves sessions outside of them.
        prefix, lifetime: as for `Sessions`. The prefix is required.
        login_keys: required. The session gets a new id when a value under one of them changes. A tuple is a nested key.
        logout_path: required. A regular expression, or False if the site has no logout view. A request whose path has
            a match ends a session that an outage hides.
        https_only: whether the cookie is ``Secure``. None: with ``SESSION_COOKIE_SECURE``, or if the request is HTTPS.
    """

    serializer: Serializer = flask_sessions.session_json_serializer

    def __init__(
        self,
        client: Client,
        *,
        prefix: str | None = None,
        login_keys: Collection[LoginKey] | None = None,
        logout_path: LogoutPath | None = None,
        https_only: bool | None = None,
        lifetime: Seconds | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise ConfigError(f"Flask's sessions need a dynafast.Client, not {type(client).__name__}")
        self._client = client
        self._prefix = checked_prefix(prefix)
        self._login_keys = checked_keys(login_keys)
        self._logout_path = checked_logout_path(logout_path)
        self._https_only = https_only
        self._lifetime = lifetime

    def get_cookie_secure(self, app: Flask) -> bool:
        """See *https_only*. ``SESSION_COOKIE_SECURE`` cannot turn the flag off, since it is false by default."""
        if self._https_only is not None:
            return self._https_only
        return super().get_cookie_secure(app) or _is_https()

    def open_session(self, app: Flask, request: Request) -> flask_sessions.SessionMixin:
        """Load the session that the request's cookie names."""
        cookies, sessions = Cookies(self.get_cookie_name(app), request.cookies), self._sessions(app)
        try:
            loaded = sessions.load(cookies.id)
            if stand_in := cookies.stand_in_for(loaded):
                loaded = sessions.load(stand_in)
        except DynafastError as error:
            return _UnreadableSession(error)
        session = _Session(cookies.id, loaded, self.serializer, self._login_keys)
        session.cookies, session.new = cookies, loaded.state is not State.LIVE
        if self._logout_path.search(request.path) and session._may_hide_a_login():
            session.mark_logged_out()
        if loaded.state in (State.ENDED, State.REPLACED):
            request.environ.pop(_SOCKET_LOGIN, None)
        for key, value in request.environ.get(_SOCKET_LOGIN, {}).items():
            if value is _REMOVED:
                dict.pop(session, key, None)
            else:
                dict.__setitem__(session, key, value)
        return session

    def save_session(self, app: Flask, session: flask_sessions.SessionMixin, response: Response) -> None:
        """Store what the request has done to its session, and set or delete the cookie."""
        if session.accessed or session.modified:
            response.vary.add("Cookie")
        if not isinstance(session, _Session):
            return
        if response.is_streamed:
            response.call_on_close(partial(_store_late_logout, session, self._sessions(app)))
        used = session.used or session.modified  # first, since the next line reads the session
        renew = self.should_set_cookie(app, session)
        method = flask.request.method if flask.has_request_context() else "GET"
        cacheable = is_cacheable(method, response.headers.items(), personal=used)
        if not used and (cacheable or not renew):
            return
        session.drop_remembered_login()
        if _in_socket_event():
            environ = flask.request.environ
            environ[_SOCKET_LOGIN] = session.detach_login(environ.get(_SOCKET_LOGIN, ()))
        write = session.pending_write(app.permanent_session_lifetime, renew=renew, cacheable=cacheable)
        try:
            saved = None if write is None else write(self._sessions(app))
        except DynafastError as error:
            if used and not isinstance(error, SessionEndedError):  # other pages do without their renewal
                raise
            return
        attributes = self._cookie_attributes(app)
        for name, id in session.cookies.changes(session._loaded, saved, cacheable=cacheable).items():
            response.vary.add("Cookie")
            if id is None:
                response.delete_cookie(name, **attributes)
            else:
                response.set_cookie(name, id, expires=self.get_expiration_time(app, session), **attributes)
        if saved is not None and response.is_streamed:
            session.mark_saved(saved)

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
