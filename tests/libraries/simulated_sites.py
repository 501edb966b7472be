"""The sites of `sites`, with the real frameworks, on a simulated cluster whose network can be partitioned."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from unittest.mock import patch

import flask_login
from anyio.from_thread import start_blocking_portal
from flask.sessions import SecureCookieSessionInterface
from starlette.middleware.sessions import SessionMiddleware

import dynafast
from dynafast.client.calls import Defaults
from dynafast.sessions import starlette
from dynafast.sim.scenarios.logins import Shop
from tests.libraries import sites

DEADLINE_S = 120
LOGIN_KEYS = [("user", "name"), "_user_id"]
_tab = ContextVar("tab")


class Tab:
    """A request in a thread, which stops before each call to the cluster. So a seed can decide how requests overlap."""

    def __init__(self, pool, server, request):
        self.server = server
        self._stopped, self._resumed = threading.Semaphore(0), threading.Semaphore(0)
        self.response = pool.submit(self._run, request)
        self.response.add_done_callback(lambda _: self._stopped.release())
        assert self._stopped.acquire(timeout=DEADLINE_S)

    def _run(self, request):
        _tab.set(self)
        return request()

    def stop(self):
        self._stopped.release()
        assert self._resumed.acquire(timeout=DEADLINE_S)

    def step(self):
        self._resumed.release()
        assert self._stopped.acquire(timeout=DEADLINE_S)


def in_parallel(requests, choose):
    """Run pairs of a web server and a request, and return the responses."""
    with ThreadPoolExecutor(len(requests)) as pool:
        tabs = [Tab(pool, server, request) for server, request in requests]
        while waiting := [tab for tab in tabs if not tab.response.done()]:
            choose(waiting).step()
    return [tab.response.result() for tab in tabs]


class SimulatedClient(dynafast.Client):
    """Runs each call on the simulated web server of the current tab."""

    def __init__(self):
        self._defaults = Defaults(degrade=True)

    def _tuned(self, _defaults, **_resolver):
        return self

    def _run(self, begin, *, size=0):
        tab = _tab.get()
        tab.stop()
        return tab.server.call(lambda call: begin(call.tuned(None, self._defaults)))


class Views:
    """What the pages of a Flask or Starlette site do with the session."""

    def user(self, session):
        return session.get("user", {}).get("name")

    def log_in(self, session, name):
        session.update(user={"name": name}, _permanent=True)

    def log_out(self, session):
        session.clear()

    def new_id(self, session):
        if self.user(session):
            session.regenerate()

    def form(self, session):
        session["forms"] = session.get("forms", 0) + 1

    def flash(self, session):
        session["notice"] = "Please log in"

    def show_flash(self, session):
        self.user(session)
        session.pop("notice", None)

    def renew(self, session):
        self.user(session)
        session.modified = True

    def refresh_token(self, session):
        if self.user(session):
            session["user"] = session["user"] | {"token": session["user"].get("token", 0) + 1}


class StarletteViews(Views):
    def log_out(self, session):
        session.pop("user", None)


class DjangoViews(Views):
    """Makes the same calls as ``django.contrib.auth``."""

    def log_in(self, session, name):
        if "_auth_user_id" in session:
            session.flush()
        else:
            session.cycle_key()
        session.update({"_auth_user_id": name, "user": {"name": name}})

    def log_out(self, session):
        session.flush()

    def new_id(self, session):
        if self.user(session):
            session.cycle_key()


class FlaskLoginViews(Views):
    def user(self, _session):
        return flask_login.current_user.get_id()

    def log_in(self, session, name):
        flask_login.login_user(sites.User(name))
        session.permanent = True

    def log_out(self, _session):
        flask_login.logout_user()

    def refresh_token(self, session):
        if self.user(session):
            session["token"] = session.get("token", 0) + 1


@contextmanager
def twin_sites(idle_s):
    """Yield for each framework a site with its own sessions, the same with ours, and their views."""
    client = SimulatedClient()

    def flask_site(*, own, with_login):
        app = sites.flask_app(client, login_keys=LOGIN_KEYS)
        app.config.update(SECRET_KEY="for tests", PERMANENT_SESSION_LIFETIME=idle_s)
        if own:
            app.session_interface = SecureCookieSessionInterface()
        if with_login:
            flask_login.LoginManager(app).user_loader(sites.User)
        return sites.wsgi_site(app)

    apps = [
        sites.fastapi_app_with(SessionMiddleware, secret_key="for tests", max_age=idle_s),
        sites.fastapi_app(client, login_keys=LOGIN_KEYS, max_age=idle_s),
    ]
    with start_blocking_portal() as portal:
        yield {
            "Flask": ([flask_site(own=own, with_login=False) for own in (True, False)], Views()),
            "Flask-Login": ([flask_site(own=own, with_login=True) for own in (True, False)], FlaskLoginViews()),
            "Starlette": ([sites.asgi_site(app, portal) for app in apps], StarletteViews()),
        }


@contextmanager
def simulated(shop_type=Shop):
    """Yield a cluster, and a site with its views for each framework."""
    shop, client = shop_type(), SimulatedClient()
    shop.begin()
    with_login = sites.flask_app(client, login_keys=LOGIN_KEYS)
    with_login.config.update(SESSION_PROTECTION="strong", SECRET_KEY="for tests")
    flask_login.LoginManager(with_login).user_loader(sites.User)
    with (
        sites.django_site() as django,
        patch("dynafast.sessions.django.get_client", return_value=client),
        patch.object(starlette, "RENEW_AFTER", 0),
        start_blocking_portal() as portal,
    ):
        by_framework = {
            "Django": (django, DjangoViews()),
            "Flask": (sites.wsgi_site(sites.flask_app(client, login_keys=LOGIN_KEYS)), Views()),
            "Flask-Login": (sites.wsgi_site(with_login), FlaskLoginViews()),
            "Starlette": (sites.asgi_site(sites.fastapi_app(client, login_keys=LOGIN_KEYS), portal), StarletteViews()),
        }
        yield shop, by_framework
