"""The same small site in each framework. Each request brings the function that its view calls with the session."""

import json
from contextlib import contextmanager
from http.cookies import SimpleCookie
from itertools import count
from typing import NamedTuple

import django
import fastapi
import flask
import flask_login
import httpx
from anyio.from_thread import start_blocking_portal
from django.conf import settings
from django.core.handlers.wsgi import WSGIHandler
from django.http import JsonResponse
from django.test import override_settings
from django.urls import path

import dynafast
from dynafast.sessions.flask import SessionInterface
from dynafast.sessions.starlette import SessionMiddleware

PREFIX = "web-session/"  # Django's default
LOGOUT_PATH = "^/(logout|tschüss)/"
OPTIONS = {"prefix": PREFIX, "login_keys": ["user"], "logout_path": LOGOUT_PATH}
VIEWS = {}
_numbers = count()


class Response(NamedTuple):
    status: int
    shown: object
    cookie: str | None  # None: left alone; empty: deleted
    headers: httpx.Headers


def request_for(view, path="page", **options):
    VIEWS[number := next(_numbers)] = view
    return httpx.Request("GET", f"http://localhost/{path}/{number}", **options)


def summary(response):
    sent = SimpleCookie()
    for header in response.headers.get_list("Set-Cookie"):
        sent.load(header)
    shown = json.loads(response.content)["shown"] if response.status_code == 200 else None
    return Response(response.status_code, shown, sent["session"].value if "session" in sent else None, response.headers)


class Browser:
    """Keeps cookies between requests."""

    def __init__(self, site, cookie=None):
        self.site, self.cookies = site, httpx.Cookies()
        if cookie:
            self.cookies.set("session", cookie, domain="localhost.local")  # the jar's name for localhost

    def visit(self, view=lambda session: session.get("user")):
        return self.send(request_for(view, cookies=self.cookies))

    def fetch(self, page="plain", response_headers=None):
        """Open a fixed page of Flask or Starlette. The plain one does not use the session."""
        return self.send(
            httpx.Request("GET", f"http://localhost/{page}", params=response_headers, cookies=self.cookies)
        )

    def send(self, request):
        response = self.site._send(request)
        response.request = request
        self.cookies.extract_cookies(response)
        return summary(response)

    def restart(self):
        self.cookies.jar.clear_session_cookies()


class Site:
    def __init__(self, send):
        self._send = send

    def visit(self, cookie, view=lambda session: session.get("user")):
        headers = {"Cookie": f"session={cookie}".encode()} if cookie else {}
        return summary(self._send(request_for(view, headers=headers)))

    def store(self, cookie, **values):
        return self.visit(cookie, lambda session: session.update(values))

    def log_in(self, user, cookie=None):
        def view(session):
            if hasattr(session, "cycle_key"):
                session.cycle_key()
            session["user"] = user

        return self.visit(cookie, view).cookie

    def log_out(self, cookie):
        return self.visit(cookie, lambda session: getattr(session, "flush", session.clear)())


def run_view(number, session):
    return {"shown": VIEWS.pop(number)(session)}


def wsgi_site(app):
    def serve(environ, start_response):
        # A server passes each byte of the path as one character, but httpx has decoded them.
        return app(environ | {"PATH_INFO": environ["PATH_INFO"].encode().decode("latin-1")}, start_response)

    def send(request):
        response = httpx.WSGITransport(serve).handle_request(request)
        response.read()
        return response

    return Site(send)


def asgi_site(app, portal):
    async def send(request):
        response = await httpx.ASGITransport(app, raise_app_exceptions=False).handle_async_request(request)
        await response.aread()
        return response

    return Site(lambda request: portal.call(send, request))


urlpatterns = [
    path("<path:_>/<int:number>", lambda request, _, number: JsonResponse(run_view(number, request.session)))
]


def django_settings(**options):
    if not settings.configured:
        settings.configure()
        django.setup()
    settings.SECRET_KEY = "for tests"  # an override could not restore the empty default
    return override_settings(
        SESSION_ENGINE="dynafast.sessions.django",
        DYNAFAST=options,
        DYNAFAST_SESSION_LOGOUT_PATH=LOGOUT_PATH,
        SESSION_COOKIE_NAME="session",
        ROOT_URLCONF=__name__,
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    )


@contextmanager
def django_site(**options):
    with django_settings(**options):
        yield wsgi_site(WSGIHandler())


def flask_app(client, **options):
    app = flask.Flask(__name__)
    app.session_interface = SessionInterface(client, **OPTIONS | options)
    app.get("/<path:page>/<int:number>")(lambda page, number: run_view(number, flask.session))
    app.add_url_rule("/plain", "plain", lambda: ({"shown": None}, flask.request.args.to_dict()))
    app.add_url_rule("/read", "read", lambda: ({"shown": flask.session.get("user")}, flask.request.args.to_dict()))
    return app


@contextmanager
def flask_site(**options):
    with dynafast.Client(**options) as client:
        yield wsgi_site(flask_app(client))


def fastapi_app(client, **options):
    return fastapi_app_with(SessionMiddleware, client=client, **OPTIONS | options)


def fastapi_app_with(middleware, **options):
    app = fastapi.FastAPI()
    app.add_middleware(middleware, **options)

    @app.get("/plain")
    def plain(request: fastapi.Request):
        return fastapi.responses.JSONResponse({"shown": None}, headers=request.query_params)

    @app.get("/read")
    def read(request: fastapi.Request):
        return fastapi.responses.JSONResponse({"shown": request.session.get("user")}, headers=request.query_params)

    @app.get("/{page:path}/{number}")
    def view(number: int, request: fastapi.Request):
        return run_view(number, request.session)

    return app


@contextmanager
def fastapi_site(**options):
    with (
        start_blocking_portal() as portal,
        portal.wrap_async_context_manager(dynafast.AsyncClient(**options)) as client,
    ):
        yield asgi_site(fastapi_app(client), portal)


@contextmanager
def fastapi_site_on_trio_with_a_blocking_client(**options):
    with start_blocking_portal("trio") as portal, dynafast.Client(**options) as client:
        yield asgi_site(fastapi_app(client), portal)


SITES = [django_site, flask_site, fastapi_site, fastapi_site_on_trio_with_a_blocking_client]


class User(flask_login.UserMixin):
    def __init__(self, id):
        self.id = id
