"""A logout behind a login check ends a hidden session under any path, and no other view does."""

from functools import partial
from types import ModuleType

import fastapi
import flask
import flask_login
import httpx
import pytest
from anyio.from_thread import start_blocking_portal
from django.conf.urls.i18n import i18n_patterns
from django.contrib import auth
from django.contrib.auth import logout as auth_logout
from django.core.handlers.asgi import ASGIHandler
from django.http import Http404, HttpResponse, HttpResponseRedirect
from django.test import override_settings
from django.urls import path, register_converter
from django.utils.decorators import decorator_from_middleware
from django.views import View
from flask import session
from flask.views import MethodView

from dynafast.sessions.logout_views import logs_out
from dynafast.sessions.starlette import SessionMiddleware
from tests.libraries import sites
from tests.libraries.simulated_sites import SimulatedClient, User, in_parallel, simulated


def through_an_outage(shop, site, log_in, user, requests):
    """Send each request from its own browser while a split hides the login. Return who is logged in afterwards."""

    def at(server, request, *given):
        return in_parallel([(server, partial(request, *given))], lambda tabs: tabs[0])[0]

    shop.divide()
    cookies = [at(shop.near, site.visit, None, log_in).cookie for _ in requests]
    for cookie, request in zip(cookies, requests, strict=True):
        method, url = request.split()
        sent = httpx.Request(method, f"http://localhost{url}", cookies={"session": cookie})
        assert at(shop.far, site._send, sent).status_code in (302, 401, 404), request
    shop.heal()
    return [at(shop.near, site.visit, cookie, user).shown for cookie in cookies]


def test_flask_login():
    class SessionView(MethodView):
        decorators = (flask_login.login_required,)

        def get(self):
            return flask_login.current_user.id

        def delete(self):
            flask_login.logout_user()

    app = sites.flask_app(SimulatedClient(), login_keys=["_user_id"])
    app.secret_key = "for tests"
    manager = flask_login.LoginManager(app)
    manager.user_loader(User)
    manager.login_view = "plain"
    app.add_url_rule("/abmelden", "leave", flask_login.login_required(lambda: flask_login.logout_user()))
    app.add_url_rule("/session", view_func=SessionView.as_view("session"))
    requests = ["GET /abmelden", "DELETE /session", "GET /session", "GET /nowhere"]
    with simulated() as (shop, by_framework):
        _, views = by_framework["Flask-Login"]
        users = through_an_outage(shop, sites.wsgi_site(app), partial(views.log_in, name="ada"), views.user, requests)
    assert users == [None, None, "ada", "ada"]


def test_fastapi():
    def logged_in(request: fastapi.Request):
        if "user" not in request.session:
            raise fastapi.HTTPException(401)

    router = fastapi.APIRouter(dependencies=[fastapi.Depends(logged_in)])

    @router.delete("/session")
    async def leave(request: fastapi.Request):
        request.session.pop("user", None)

    @router.post("/session")
    async def forget_cart(request: fastapi.Request):
        request.session.pop("cart", None)

    app = sites.fastapi_app_with(SessionMiddleware, client=SimulatedClient(), **sites.OPTIONS)
    app.include_router(router, prefix="/api")
    with simulated() as (shop, _), start_blocking_portal() as portal:
        site, requests = sites.asgi_site(app, portal), ["DELETE /api/session", "POST /api/session"]
        users = through_an_outage(shop, site, lambda it: it.update(user="ada"), lambda it: it.get("user"), requests)
    assert users == [None, "ada"]


@decorator_from_middleware
class LoginRequired:
    """Django's own check needs a database of users."""

    def __init__(self, _view):
        pass

    def process_request(self, request):
        return None if "user" in request.session else HttpResponseRedirect("/")


class SessionOfDjango(View):
    def get(self, _request):
        return HttpResponse()

    def delete(self, request):
        auth_logout(request)


class Missing:
    regex = "[0-9]+"

    def to_python(self, _text):
        raise Http404


@pytest.mark.parametrize("asgi", [False, True])
def test_django(asgi):
    with simulated() as (shop, by_framework), start_blocking_portal() as portal:
        _, views = by_framework["Django"]
        register_converter(Missing, converter := f"missing{asgi}")
        urls = ModuleType("urls")
        urls.urlpatterns = [
            path("session", LoginRequired(SessionOfDjango.as_view())),
            path(f"product-<{converter}:number>", HttpResponse),
            *i18n_patterns(path("abmelden", LoginRequired(lambda request: auth.logout(request)))),
            *sites.urlpatterns,
        ]
        middleware = [
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.locale.LocaleMiddleware",
        ]
        with override_settings(ROOT_URLCONF=urls, MIDDLEWARE=middleware):
            site = sites.asgi_site(ASGIHandler(), portal) if asgi else sites.wsgi_site(sites.WSGIHandler())
            requests = ["GET /de/abmelden", "DELETE /session", "GET /session", "GET /product-7"]
            users = through_an_outage(shop, site, partial(views.log_in, name="ada"), views.user, requests)
    assert users == [None, None, "ada", "ada"]


def checks_by_itself():
    if "uid" not in session:
        return flask.redirect("/")
    del session["uid"]
    return ""


async def checks_the_user(request):
    if request.user.is_authenticated:
        await auth.alogout(request)


def logs_in():
    if flask.request.method == "POST":
        session.clear()
        session["uid"] = 7


def asks_first(request, confirmed):
    if request.user.is_authenticated and confirmed:
        auth.logout(request)


def ends_an_idle_login():
    if session.get("uid") and session["idle"]:
        session.clear()


def ends_a_broken_login():
    try:
        return flask_login.current_user.name
    except:  # noqa: E722 - without a type, there is no comparison
        session.clear()


def uses_the_same_words(session, mailbox, cart):
    session.flush()
    mailbox.logout()
    cart.clear()
    return flask.url_for("logout")


@pytest.mark.parametrize("view", [checks_by_itself, checks_the_user, lambda request: request.session.flush()])
def test_a_view_may_check_for_the_login_itself(view):
    assert logs_out(view, "GET", (("uid",),))


@pytest.mark.parametrize(
    "view", [logs_in, asks_first, ends_an_idle_login, ends_a_broken_login, uses_the_same_words, print, None]
)
def test_a_view_that_might_not_log_out_is_no_logout(view):
    assert not logs_out(view, "GET", (("uid",),))
