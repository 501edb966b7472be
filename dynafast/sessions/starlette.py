"""Sessions for Starlette and FastAPI: ``app.add_middleware(SessionMiddleware, client=client, ...)``."""

import json
from collections.abc import Collection
from datetime import timedelta
from typing import Any, Literal, cast

import anyio.to_thread
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from dynafast._ext.client.arguments import as_seconds
from dynafast.client.aio import AsyncClient
from dynafast.client.blocking import Client
from dynafast.errors import DynafastError
from dynafast.sessions.caching import is_cacheable
from dynafast.sessions.cookies import Cookies, is_forwarded_from_https
from dynafast.sessions.identity import LoginKey, LogoutPath, checked_keys, checked_logout_path
from dynafast.sessions.mapping import Operation, SessionDict, UnreadableSession
from dynafast.sessions.rules import Session, SessionEndedError
from dynafast.sessions.store import AsyncSessions, Seconds, Sessions, lifetime_for

MAX_AGE = timedelta(days=14)
RENEW_AFTER = 0.01  # the share of its TTL after which a request renews a session that it has not changed


def _is_https(scope: Scope) -> bool:
    """Whether the browser has sent a request over HTTPS, perhaps to a proxy."""
    return scope.get("scheme") == "https" or is_forwarded_from_https(Headers(scope=scope).get)


class SessionMiddleware:
    """Provides ``request.session``, as Starlette's middleware of this name does.

    In a WebSocket, and once a response has begun, only a logout is stored.

    Args:
        app: the application.
        client: an `AsyncClient` that the app's lifespan enters, or a blocking `Client`, which is called in threads.
        max_age: a session expires after so long without a request. None: when the browser closes, or after 14 days.
        session_cookie, path, same_site, domain, partitioned: the cookie's name and attributes.
        https_only: whether the cookie is ``Secure``. None: if the request is HTTPS.
        prefix, lifetime: as for `Sessions`. The prefix is required.
        login_keys: required. The session gets a new id when a value under one of them changes. A tuple is a nested key.
        logout_path: required. A regular expression, or False if the site has no logout view. A request whose path has
            a match ends a session that an outage hides.
    """

    def __init__(
        self,
        app: ASGIApp,
        client: AsyncClient | Client,
        *,
        max_age: Seconds | None = MAX_AGE,
        session_cookie: str = "session",
        path: str = "/",
        same_site: Literal["lax", "strict", "none"] = "lax",
        https_only: bool | None = None,
        domain: str | None = None,
        partitioned: bool = False,
        prefix: str | None = None,
        login_keys: Collection[LoginKey] | None = None,
        logout_path: LogoutPath | None = None,
        lifetime: Seconds | None = None,
    ) -> None:
        self.app = app
        self._name, self._login_keys = session_cookie, checked_keys(login_keys)
        self._logout_path = checked_logout_path(logout_path)
        self._https_only = https_only
        self._ttl_s = as_seconds(MAX_AGE if max_age is None else max_age)
        self._max_age = [] if max_age is None else [f"Max-Age={self._ttl_s:.0f}"]
        self._attributes = [f"Path={path}", "HttpOnly", f"SameSite={same_site}"]
        if domain is not None:
            self._attributes.append(f"Domain={domain}")
        if partitioned:
            self._attributes.append("Partitioned")
        lifetime = lifetime_for(self._ttl_s, lifetime)
        kind: Any = AsyncSessions if isinstance(client, AsyncClient) else Sessions
        self._sessions: AsyncSessions | Sessions = kind(client, prefix=prefix, lifetime=lifetime)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Load the session, run the application, and save the session before the response begins."""
        if scope["type"] in ("http", "websocket"):
            cookies = Cookies(self._name, HTTPConnection(scope).cookies)
            try:
                loaded = await self._run(lambda sessions: sessions.load(cookies.id)) if cookies.id else Session()
                if stand_in := cookies.stand_in_for(loaded):
                    loaded = await self._run(lambda sessions: sessions.load(stand_in))
            except DynafastError as error:
                scope["session"] = UnreadableSession(error)
            else:
                session = scope["session"] = SessionDict(cookies.id, loaded, json, self._login_keys)
                if self._logout_path.search(scope["path"]) and session._may_hide_a_login():
                    session.mark_logged_out()
                await self._serve(scope, receive, send, session, cookies)
                return
        await self.app(scope, receive, send)

    async def _serve(self, scope: Scope, receive: Receive, send: Send, session: SessionDict, cookies: Cookies) -> None:
        """Run the application. Once no cookie can be sent, store a logout before the next message, or at the end."""
        is_late = scope["type"] == "websocket"

        async def store_late_logout() -> None:
            if is_late and (logout := session.late_logout()):
                # A visitor who logs out often disconnects, and that may cancel the application.
                with anyio.CancelScope(shield=True):
                    session.mark_saved(await self._run(logout))

        async def save_and_receive() -> Message:
            await store_late_logout()
            return await receive()

        async def save_and_send(message: Message) -> None:
            nonlocal is_late
            await store_late_logout()
            if message["type"] == "http.response.start":
                await self._begin_response(message, scope, session, cookies)
                is_late = True
            await send(message)

        try:
            await self.app(scope, save_and_receive, save_and_send)
        finally:
            await store_late_logout()

    async def _begin_response(self, message: Message, scope: Scope, session: SessionDict, cookies: Cookies) -> None:
        """Save the session, and add its headers to the response's first *message*."""
        message.setdefault("headers", [])
        headers = MutableHeaders(scope=message)
        used = session.used or session.modified
        cacheable = is_cacheable(scope["method"], headers.items(), personal=used)
        changes = await self._save(session, cookies, used=used, cacheable=cacheable)
        for name, id in changes.items():
            headers.append("Set-Cookie", self._cookie(name, id, scope))
        if used or changes:
            headers.add_vary_header("Cookie")

    async def _save(
        self, session: SessionDict, cookies: Cookies, *, used: bool, cacheable: bool
    ) -> dict[str, str | None]:
        """Store or renew the session, and return the cookies to change."""
        renew = session.modified or session._loaded.idle_s > RENEW_AFTER * self._ttl_s
        if not used and (cacheable or not renew):
            return {}
        write = session.pending_write(self._ttl_s, renew=renew, cacheable=cacheable)
        try:
            saved = None if write is None else await self._run(write)
        except DynafastError as error:
            if used and not isinstance(error, SessionEndedError):  # other pages do without their renewal
                raise
            return {}
        changes = cookies.changes(session._loaded, saved, cacheable=cacheable)
        if saved is not None:
            session.mark_saved(saved)
        return changes

    def _cookie(self, name: str, id: str | None, scope: Scope) -> str:
        parts = [f"{name}=", "Max-Age=0"] if id is None else [f"{name}={id}", *self._max_age]
        is_secure = _is_https(scope) if self._https_only is None else self._https_only
        return "; ".join([*parts, *self._attributes, *(["Secure"] if is_secure else [])])

    async def _run(self, operation: Operation) -> Session:
        if isinstance(self._sessions, AsyncSessions):
            return cast(Session, await operation(self._sessions))
        return cast(Session, await anyio.to_thread.run_sync(operation, self._sessions))
