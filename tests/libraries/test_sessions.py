"""`dynafast.sessions` through each framework's own request handling. The simulator has the partitions."""

import asyncio
import re
import runpy
import secrets
import shlex
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from random import Random
from unittest.mock import patch

import anyio
import flask
import flask_login
import flask_socketio
import pytest
from anyio.from_thread import start_blocking_portal
from django.core.exceptions import ImproperlyConfigured
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.core.signing import JSONSerializer
from django.test import override_settings
from starlette.middleware.sessions import Session as StarletteSession

import dynafast
from dynafast.sessions import Session, Sessions, State, ids, starlette
from dynafast.sessions.django import SessionStore
from dynafast.sessions.flask import SessionInterface
from dynafast.testing import Cluster
from tests.docs.typist import SKIP, Typist, examples
from tests.libraries import sites
from tests.libraries.sites import User

DAY_S = 86_400
UNKNOWN = "0123456789abcdef" * 2


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=8) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        yield client


@pytest.fixture(params=sites.SITES)
def site(request, cluster):
    with request.param(addresses=cluster.addresses, resolver=dynafast.lww) as site:  # which would hide a marker
        yield site


def everything(session):
    return dict(session.items())


def days_left(client, prefix):
    return (min(found.expires for _, found in client.items(prefix)) - client.cluster_time()) / DAY_S


def test_a_login_changes_the_id_and_a_logout_ends_it(site):
    assert site.visit(None)[:3] == (200, None, None)
    guest = site.store(None, language="fr").cookie
    cookie = site.log_in("ada", guest)
    page = site.visit(cookie, everything)
    assert page[:3] == (200, {"language": "fr", "user": "ada"}, None)
    assert page.headers["Vary"] == "Cookie"
    assert site.visit(guest, everything)[:3] == (200, {}, None), "a late page must not delete the new cookie"
    assert site.log_out(cookie).cookie == ""
    assert site.visit(cookie)[:2] == (200, None)
    assert site.store(cookie, language="de").cookie not in (None, "", cookie)


@pytest.mark.parametrize("meanwhile", ["logout", "login"])
def test_a_slow_page_neither_revives_a_session_nor_sets_its_cookie(site, meanwhile):
    cookie = site.log_in("ada")

    def slow(session):
        session["seen"] = "tea"
        with ThreadPoolExecutor() as tab:
            if meanwhile == "logout":
                tab.submit(site.log_out, cookie).result()
            else:
                tab.submit(site.log_in, "bob", cookie).result()

    page = site.visit(cookie, slow)
    assert page.status in (200, 400)
    assert page.cookie is None
    assert site.visit(cookie, everything).shown == {}


def test_concurrent_pages_keep_the_login(site):
    cookie = site.log_in("ada")
    with ThreadPoolExecutor(8) as tabs:
        pages = list(tabs.map(lambda number: site.store(cookie, seen=number), range(32)))
    assert {(page.status, page.cookie) for page in pages} == {(200, cookie)}
    assert site.visit(cookie).shown == "ada"


@pytest.mark.parametrize("cookie", [UNKNOWN, "x", "y" * 5000, "../../some%00thing"], ids=len)
def test_a_cookie_without_a_session_is_never_adopted(site, cookie):
    assert site.visit(cookie)[:2] == (200, None)
    assert site.store(cookie, language="fr").cookie not in (None, "", cookie)
    assert site.log_out(cookie)[:3] == (200, None, "")


def test_outages_log_nobody_out():
    with Cluster(3, partitions=8) as cluster, ExitStack() as stack:
        one, two, three = cluster.nodes
        options = {"addresses": cluster.addresses, "degrade": True}
        opened = [stack.enter_context(site(**options)) for site in sites.SITES]
        users = [(site, site.log_in("ada")) for site in opened for _ in range(4)]

        def browse(site, cookie):
            for number in range(3):
                assert site.store(cookie, seen=number)[:3] == (200, None, cookie)
                assert site.visit(cookie)[:3] == (200, "ada", None)

        one.pause()
        with ThreadPoolExecutor(len(users)) as pool:
            list(pool.map(lambda user: browse(*user), users))

        one.kill()
        users = [(site, site.log_in("bob"), site.log_in("eve")) for site in opened]
        two.kill()
        three.kill()
        for site, bob, _ in users:
            assert site.visit(bob)[:3] == (500, None, None)
            assert site.visit(bob, lambda _session: "no session needed")[:3] == (200, "no session needed", None)

        one.start()  # it has heard of neither Bob nor Eve
        expected, browsers = [], []
        for site, bob, eve in users:
            assert site.visit(bob)[:3] == (200, None, None)
            with override_settings(SESSION_SAVE_EVERY_REQUEST=True):
                assert site.visit(bob).cookie in (None, bob)
            stand_in = sites.Browser(site, bob)
            stand_in.visit(lambda session: session.update({"token": "t"}))
            assert stand_in.visit(everything).shown == {"token": "t"}
            assert site.visit(bob, everything).shown == {}, "whoever has planted the cookie does not see the stand-in"
            browsers.append(stand_in)
            if site is opened[0]:
                site.log_out(eve)
            else:
                site.visit(eve, lambda session: session.pop("user", None))
            newcomer = site.log_in("kim", UNKNOWN[:-1] + str(len(expected)))
            expected += [(site, bob, "bob"), (site, eve, None), (site, newcomer, "kim")]

        two.start()
        three.start()
        cluster.wait_until_up()
        cluster.wait_until_clean()
        for site, cookie, user in expected:
            assert site.visit(cookie)[:2] == (200, user)
        for browser, (_, bob, _) in zip(browsers, users, strict=True):
            assert browser.visit().shown == "bob"
            assert dict(browser.cookies) == {"session": bob}
        with cluster.client() as client:
            stored = repr([(key, found.values) for key, found in client.items("web-session/")])
        assert "token" in stored
        assert not any(cookie in stored for _, cookie, _ in expected)


def test_no_save_outlives_the_lifetime_and_a_marker_does(client):
    sessions = Sessions(client, prefix="lifetime/", lifetime=2 * DAY_S)
    session = sessions.create(b"ada", DAY_S)
    assert days_left(client, "lifetime/") == pytest.approx(1, abs=0.01)
    with pytest.warns(UserWarning, match="raise the lifetime"):
        session = sessions.save(session, b"ada", 9 * DAY_S)
    assert days_left(client, "lifetime/") == pytest.approx(2, abs=0.01)
    Sessions(client, prefix="lifetime/", lifetime=60).end(session)
    assert 2 < days_left(client, "lifetime/") < 2.1
    own, shared = client.items("lifetime/")
    for key, found in (own, shared):
        assert session.id not in f"{key} {session}"
        assert b"ada" not in found.value


def test_bad_settings_are_named(client):
    with pytest.raises(dynafast.ConfigError, match="lifetime"):
        Sessions(client, prefix="site/", lifetime=0)
    adapters = [SessionInterface, partial(starlette.SessionMiddleware, None)]
    for adapter in [Sessions, *(partial(adapter, login_keys=[], logout_path=False) for adapter in adapters)]:
        with pytest.raises(dynafast.ConfigError, match='pass prefix="web-session/"'):
            adapter(client)
    for adapter in adapters:
        with pytest.raises(dynafast.ConfigError, match="need login_keys"):
            adapter(client, prefix="site/")
    with pytest.raises(dynafast.ConfigError, match="not str"):
        starlette.SessionMiddleware(None, "127.0.0.1:7411", **sites.OPTIONS)
    with pytest.raises(dynafast.ConfigError, match="not AsyncClient"):
        SessionInterface(dynafast.AsyncClient("127.0.0.1:7411"))
    with pytest.raises(dynafast.ConfigError, match="a list of keys"):
        SessionInterface(client, prefix="site/", login_keys="account")
    with sites.django_settings(nodes=[]), pytest.raises(ImproperlyConfigured, match=r"DYNAFAST.*'nodes'"):
        SessionStore().save()


def test_a_renewal_in_django_undoes_no_change(cluster):
    async def pages():
        first = SessionStore()
        await first.aset("language", "en")
        await first.acycle_key()
        await (renewing := SessionStore(first.session_key)).aget("language")
        await first.aset("language", "fr")
        await first.asave()
        with override_settings(SECRET_KEY="another signature", SECRET_KEY_FALLBACKS=["for tests"]):
            await renewing.asave()
            return await SessionStore(first.session_key).aget("language")

    with sites.django_settings(addresses=cluster.addresses):
        assert asyncio.run(pages()) == "fr"


@pytest.mark.parametrize("stores", [False, True])
def test_a_page_amid_djangos_change_of_user_leaves_the_new_cookie(cluster, stores):
    with sites.django_site(addresses=cluster.addresses) as site:
        cookie = site.log_in("ada")
        (login := SessionStore(cookie)).flush()
        login["user"] = "bob"

        def slow(session):
            session.get("user")
            if stores:
                session["seen"] = "tea"
            login.save()

        assert site.visit(cookie, slow)[:3] == (400 if stores else 200, None, None)


def test_flask_keeps_its_types_and_settings(client):
    app = sites.flask_app(client, prefix="flask/")
    app.config.update(PERMANENT_SESSION_LIFETIME=365 * DAY_S, SESSION_COOKIE_SECURE=True)
    site, values = sites.wsgi_site(app), [(1, b"2"), datetime(2030, 1, 1, tzinfo=UTC)]
    cookie = site.store(None, _permanent=True, values=values).cookie
    site.visit(cookie, lambda session: session["values"].append(3))
    page = site.visit(cookie, lambda session: session["values"] == [*values, 3])
    assert page[:3] == (200, True, cookie)
    assert all(word in page.headers["Set-Cookie"] for word in ("Expires=", "Secure", "HttpOnly"))
    assert days_left(client, "flask/") == pytest.approx(365, abs=0.01)


def test_flask_login_changes_the_id_at_login_and_logout(client):
    class User(flask_login.UserMixin):
        id = "ada"

    app = sites.flask_app(client)
    flask_login.LoginManager(app).user_loader(lambda _id: User())
    site = sites.wsgi_site(app)

    def user(cookie):
        return site.visit(cookie, lambda _: flask_login.current_user.get_id()).shown

    guest = site.store(None, language="fr").cookie
    cookie = site.visit(guest, lambda _: flask_login.login_user(User())).cookie
    assert (user(guest), user(cookie)) == (None, "ada")
    after = site.visit(cookie, lambda _: flask_login.logout_user()).cookie
    assert (user(cookie), user(after)) == (None, None)
    assert after != cookie
    assert site.visit(after, everything).shown["language"] == "fr"


def test_starlette_renews_and_regenerates_with_the_cookie_attributes(client, monkeypatch):
    app = sites.fastapi_app(client, max_age=DAY_S, https_only=True, same_site="strict", domain="localhost")
    with start_blocking_portal() as portal:
        site = sites.asgi_site(app, portal)
        cookie = site.log_in("ada")
        monkeypatch.setattr(starlette, "RENEW_AFTER", 0)
        time.sleep(0.01)
        assert site.visit(cookie).headers["Set-Cookie"] == (
            f"session={cookie}; Max-Age=86400; Path=/; HttpOnly; SameSite=strict; Domain=localhost; Secure"
        )
        new = site.visit(cookie, lambda session: session.regenerate()).cookie
        assert (site.visit(cookie).shown, site.visit(new).shown) == (None, "ada")


@pytest.mark.parametrize("framework", ["Flask", "Starlette"])
@pytest.mark.parametrize(("https_only", "secure"), [(None, ["https"]), (True, ["http", "https"]), (False, [])])
def test_the_cookie_is_secure_over_https_unless_the_site_says_otherwise(client, framework, https_only, secure):
    with start_blocking_portal() as portal:
        if framework == "Flask":
            site = sites.wsgi_site(sites.flask_app(client, https_only=https_only))
        else:
            site = sites.asgi_site(sites.fastapi_app(client, https_only=https_only), portal)
        for scheme in ("http", "https"):
            request = sites.request_for(lambda session: session.update(user="ada"))
            request.url = request.url.copy_with(scheme=scheme)
            assert ("Secure" in sites.Browser(site).send(request).headers["Set-Cookie"]) == (scheme in secure)


@pytest.mark.parametrize(
    ("header", "value", "is_secure"),
    [
        ("X-Forwarded-Proto", "https", True),
        ("X-Forwarded-Proto", "HTTPS , http", True),
        ("X-Forwarded-Proto", "http", False),
        ("X-Forwarded-Proto", "http, https", False),
        ("Forwarded", "for=192.0.2.1;proto=https;by=proxy", True),
        ("Forwarded", 'Proto="https", proto=http', True),
        ("Forwarded", "proto=http;host=https, proto=https", False),
    ],
)
def test_the_cookie_is_secure_if_the_browser_has_reached_a_proxy_over_https(client, header, value, is_secure):
    with start_blocking_portal() as portal:
        for https_only in (None, False):
            for site in (
                sites.wsgi_site(sites.flask_app(client, https_only=https_only)),
                sites.asgi_site(sites.fastapi_app(client, https_only=https_only), portal),
            ):
                request = sites.request_for(lambda session: session.update(user="ada"), headers={header: value})
                cookie = sites.Browser(site).send(request).headers["Set-Cookie"]
                assert ("Secure" in cookie) == (is_secure and https_only is None)


@pytest.mark.parametrize(
    ("chosen", "secure"),
    [
        ({}, ["https", "proxy"]),
        ({"SESSION_COOKIE_SECURE": True}, ["http", "https", "proxy"]),
        ({"SESSION_COOKIE_SECURE": False}, []),
        ({"SESSION_ENGINE": "django.contrib.sessions.backends.signed_cookies"}, []),
    ],
)
def test_djangos_cookie_is_secure_over_https_unless_the_site_says_otherwise(cluster, chosen, secure):
    with (
        sites.django_settings(addresses=cluster.addresses),
        override_settings(**chosen),
        start_blocking_portal() as portal,
    ):
        for site in (sites.wsgi_site(WSGIHandler()), sites.asgi_site(ASGIHandler(), portal)):
            for route in ("http", "https", "proxy"):
                headers = {"X-Forwarded-Proto": "https"} if route == "proxy" else {}
                request = sites.request_for(lambda session: session.update({"user": "ada"}), headers=headers)
                request.url = request.url.copy_with(scheme="https" if route == "https" else "http")
                assert ("Secure" in sites.Browser(site).send(request).headers["Set-Cookie"]) == (route in secure)


def run_asgi(client, app, kind, cookie, send):
    """Run an application behind the middleware, for a connection of the given kind."""

    async def receive():
        await send({"type": "waiting"})

    scope = {"type": kind, "method": "GET", "path": "/", "headers": [(b"cookie", f"session={cookie}".encode())]}
    return starlette.SessionMiddleware(app, client, **sites.OPTIONS)(scope, receive, send)


OPENINGS = {"websocket": {"type": "websocket.accept"}, "http": {"type": "http.response.start", "status": 200}}
LATE_CHANGES = [
    (lambda session: session.clear(), None),
    (lambda session: session.pop("user"), None),
    (lambda session: session.update(user=None), None),
    (lambda session: session.pop("cart"), "ada"),
    (lambda session: session.update(scratch=object()), "ada"),
]


@pytest.mark.parametrize("kind", OPENINGS)
@pytest.mark.parametrize("then", ["send", "receive", "return", "raise", "cancel"])
def test_a_logout_in_a_websocket_or_after_the_response_has_begun_holds(client, kind, then):
    site = sites.wsgi_site(sites.flask_app(client))

    async def users_seen_after(change):
        cookie = site.store(None, user="ada", cart=1).cookie
        users = []

        async def look(_message):
            users.append(site.visit(cookie).shown)

        async def app(scope, receive, send):
            await send(dict(OPENINGS[kind]))
            change(scope["session"])
            match then:
                case "send":
                    await send({"type": "more"})
                case "receive":
                    await receive()
                case "raise":
                    raise ConnectionError
                case "cancel":
                    connection.cancel()
                    await anyio.sleep_forever()

        with anyio.CancelScope() as connection, suppress(ConnectionError):
            await run_asgi(client, app, kind, cookie, look)
        await look(None)
        return users[:2]

    for change, user in LATE_CHANGES:
        assert anyio.run(users_seen_after, change) == ["ada", user]


@pytest.mark.parametrize("logs_out", [False, True])
def test_a_late_logout_concerns_the_session_that_the_response_has_begun(client, logs_out):
    site = sites.wsgi_site(sites.flask_app(client))
    sent = []

    async def send(message):
        sent.append(message)

    async def app(scope, _receive, send):
        scope["session"].clear()
        scope["session"]["user"] = "bob"
        await send(dict(OPENINGS["http"]))
        if logs_out:
            scope["session"].clear()

    anyio.run(run_asgi, client, app, "http", site.log_in("ada"), send)
    cookie = re.match(r"session=(\w+)", dict(sent[0]["headers"])[b"set-cookie"].decode())[1]
    assert site.visit(cookie).shown == (None if logs_out else "bob")


def test_a_websocket_confirms_no_logout_that_has_failed(client):
    site = sites.wsgi_site(sites.flask_app(client))
    cookie = site.log_in("ada")

    async def app(scope, _receive, send):
        scope["session"].clear()
        with (
            patch.object(Sessions, "end", side_effect=dynafast.UnavailableError("down")),
            pytest.raises(dynafast.UnavailableError),
        ):
            await send({"type": "websocket.send", "text": "logged out"})

    anyio.run(run_asgi, client, app, "websocket", cookie, pytest.fail)
    assert site.visit(cookie).shown is None


@pytest.mark.parametrize("logs_in", [False, True])
def test_a_logout_in_a_streamed_response_of_flask_holds(client, logs_in):
    app = sites.flask_app(client)
    site = sites.wsgi_site(app)

    @app.get("/stream/<int:number>")
    def stream(number):
        def body():
            yield "begun"
            LATE_CHANGES[number][0](flask.session)

        if logs_in:
            flask.session.clear()
            flask.session.update(user="ada", cart=2)
        return flask.stream_with_context(body())

    for number, (_, user) in enumerate(LATE_CHANGES):
        browser = app.test_client()
        browser.set_cookie("session", site.store(None, user="ada", cart=1).cookie)
        assert browser.get(f"/stream/{number}", buffered=True).text == "begun"
        assert site.visit(browser.get_cookie("session").value).shown == user


@pytest.mark.parametrize("in_async_view", [False, True])
def test_django_refuses_an_expiry_that_the_default_lifetime_would_cut(cluster, in_async_view):
    def set_expiry(value):
        session = SessionStore()
        if in_async_view:
            asyncio.run(session.aset_expiry(value))
        else:
            session.set_expiry(value)
        return session.get_expiry_age() / DAY_S

    year = timedelta(days=365)
    with sites.django_settings(addresses=cluster.addresses):
        for value in (90 * DAY_S + 1, year, datetime.now(UTC) + year):
            with pytest.raises(ImproperlyConfigured, match=r"90 days.*DYNAFAST_SESSION_LIFETIME"):
                set_expiry(value)
        for value, days in [(None, 14), (0, 14), (90 * DAY_S, 90), (timedelta(days=90), 90)]:
            assert set_expiry(value) == pytest.approx(days, abs=0.01)
        for name, seconds in [("SESSION_COOKIE_AGE", 365 * DAY_S), ("DYNAFAST_SESSION_LIFETIME", DAY_S)]:
            with override_settings(**{name: seconds}):
                assert set_expiry(year) == pytest.approx(365, abs=0.01)


def test_applications_do_not_accept_each_others_cookies(cluster, client):
    shop, office = (sites.wsgi_site(sites.flask_app(client, prefix=prefix)) for prefix in ("shop/", "office/"))
    assert office.visit(shop.log_in("ada")).shown is None
    with sites.django_site(addresses=cluster.addresses) as site:
        cookie = site.log_in("ada")
        with override_settings(SECRET_KEY="of the office"):
            assert site.visit(cookie).shown is None


ADA = {"name": "ada"}


@pytest.mark.parametrize(
    ("login_keys", "before", "after", "changes_id"),
    [
        (["user"], None, 0, True),
        (["user"], None, {}, False),
        (["user"], "ada", "bob", True),
        (["user"], ADA, ADA | {"token": "t"}, True),
        (["account"], None, "ada", False),
        ([("user", "name")], ADA, ADA | {"token": "t", "verified": True}, False),
        ([("user", "name")], ADA, {"name": "bob"}, True),
        ([("user", "name"), ("user", "verified")], ADA | {"verified": False}, ADA | {"verified": True}, True),
    ],
)
def test_exactly_the_login_keys_change_the_id(client, login_keys, before, after, changes_id):
    site = sites.wsgi_site(sites.flask_app(client, login_keys=login_keys))
    cookie = site.store(None, user=before).cookie
    new = site.store(cookie, user=after).cookie
    assert site.visit(new).shown == after
    assert (new != cookie, site.visit(cookie).shown) == (changes_id, None if changes_id else after)


def test_a_change_in_a_dictionary_under_a_login_key_is_a_repeated_login(client):
    site = sites.wsgi_site(sites.flask_app(client))
    old = site.store(None, user=ADA).cookie
    new = site.store(old, user=ADA | {"token": "t"}).cookie
    assert site.visit(old).shown == ADA
    site.log_out(old)
    assert site.visit(new).shown is None


def test_django_under_asgi_ends_a_hidden_session_at_the_sites_logout_path(cluster):
    with sites.django_site(addresses=cluster.addresses) as site, start_blocking_portal() as portal:
        cookie, asgi = site.log_in("ada"), sites.asgi_site(ASGIHandler(), portal)
        for path, user in [("logout", "ada"), ("leave", None)]:
            with (
                override_settings(DYNAFAST_SESSION_LOGOUT_PATH="^/leave/"),
                patch.object(Sessions, "load", return_value=Session(cookie, State.UNKNOWN)),
            ):
                request = sites.request_for(everything, path, cookies={"session": cookie})
                assert sites.Browser(asgi).send(request).status == 200
            assert site.visit(cookie).shown == user


def test_an_emptied_session_keeps_its_id(site):
    cookie = site.store(None, notice="Hello").cookie
    assert site.visit(cookie, lambda session: session.pop("notice")).cookie == cookie
    assert site.visit(cookie, everything).shown == {}
    assert site.store(cookie, language="fr").cookie == cookie


@pytest.mark.parametrize("permanent", [{}, {"_permanent": True}])
def test_emptying_a_regenerated_session_ends_it(client, permanent):
    site = sites.wsgi_site(sites.flask_app(client))
    cookie = site.visit(
        None, lambda session: [session.update(permanent, account=1, tip=2), session.regenerate()]
    ).cookie
    assert site.visit(cookie, lambda session: session.pop("tip")).cookie == cookie
    site.visit(cookie, lambda session: session.pop("account"))
    assert Sessions(client, prefix=sites.PREFIX).load(cookie).data is None


def test_a_repeated_login_changes_the_id_only_for_new_rights(client):
    app = sites.flask_app(client, login_keys=["account"])  # so only the signal can tell
    flask_login.LoginManager(app)
    site, cookies = sites.wsgi_site(app), [None]
    for name, fresh in [("ada", False), ("ada", False), ("ada", True), ("ada", True), ("bob", True)]:
        log_in = partial(flask_login.login_user, User(name), fresh=fresh)
        cookies.append(site.visit(cookies[-1], lambda _, log_in=log_in: log_in()).cookie)
    assert list(map(cookies.index, cookies)) == [0, 1, 1, 3, 3, 5]


@pytest.fixture
def login_site(client):
    """A site with Flask-Login, whose keys are none of the login keys."""
    app = sites.flask_app(client, login_keys=["account"])
    app.secret_key = "for tests"
    flask_login.LoginManager(app).user_loader(User)
    return sites.wsgi_site(app)


def log_in(_session, **options):
    flask_login.login_user(User("ada"), **options)


def confirm(_session):
    flask_login.confirm_login()


def add_factor(session):
    session["factor"] = "code"


def drop_doubt(session):
    del session["doubt"]


@pytest.mark.parametrize(
    ("fresh", "steps", "changes_id"),
    [
        (True, [add_factor, log_in], True),
        (True, [log_in, add_factor], True),
        (True, [log_in, drop_doubt], True),
        (True, [log_in, lambda session: session["doubt"].clear()], True),
        (True, [confirm, add_factor], True),
        (False, [confirm], True),
        (True, [lambda session: session.update(fs_paa=2.0)], True),  # as Flask-Security's reauthentication does
        (True, [add_factor], False),
        (True, [confirm], False),
        (True, [partial(log_in, remember=True), lambda session: session.update(doubt=["code"])], False),
        (True, [lambda session: session.update(_fresh=False)], False),
    ],
)
def test_a_login_keeps_the_id_only_if_nothing_else_changes(login_site, fresh, steps, changes_id):
    first = login_site.visit(None, lambda session: [log_in(session, fresh=fresh), session.update(doubt=["code"])])
    second = login_site.visit(first.cookie, lambda session: [step(session) for step in steps])
    assert (second.status, second.cookie not in (None, first.cookie)) == (200, changes_id)
    login_site.visit(second.cookie, everything)
    assert (login_site.visit(first.cookie, everything).shown == {}) == changes_id


def test_a_login_from_the_remember_cookie_changes_the_id(login_site):
    browser = sites.Browser(login_site)
    browser.visit(partial(log_in, remember=True))
    browser.restart()
    planted = browser.visit(add_factor).cookie
    page = browser.visit(lambda _: flask_login.current_user.get_id())
    assert (page.shown, page.cookie in (None, planted)) == ("ada", False)


def test_a_site_that_logs_in_with_every_request_keeps_the_cart_over_a_change_of_id(login_site):
    old = login_site.visit(None, log_in).cookie
    new = login_site.visit(old, lambda session: [log_in(session), session.update(cart="milk")]).cookie
    assert login_site.visit(new, everything).shown["cart"] == "milk"
    assert login_site.visit(old, log_in)[:3] == (200, None, None), "a parallel request must not replace the cookie"


def logged_in_twice(site):
    """Return the ids from before and after a second factor. The new one is unused."""
    old = site.visit(None, lambda session: [log_in(session), session.update(cart="milk")]).cookie
    return old, site.visit(old, lambda session: [log_in(session), add_factor(session)]).cookie


def test_the_old_id_of_a_repeated_login_keeps_its_old_data_until_the_new_one_is_used(login_site):
    old, new = logged_in_twice(login_site)
    login_site.store(old, language="fr")
    assert login_site.visit(old, everything).shown.keys() & {"cart", "factor"} == {"cart"}
    assert login_site.visit(new, everything).shown.keys() >= {"cart", "factor"}
    assert login_site.visit(old, everything).shown == {}


@pytest.mark.parametrize("leaving", [0, 1], ids=["old", "new"])
@pytest.mark.parametrize("way", ["page", "library"])
def test_a_logout_with_either_id_of_a_repeated_login_ends_both(login_site, client, leaving, way):
    ids, sessions = logged_in_twice(login_site), Sessions(client, prefix=sites.PREFIX)
    if way == "page":
        login_site.visit(ids[leaving], lambda _: flask_login.logout_user())
    else:
        sessions.end(sessions.load(ids[leaving]))
    assert [sessions.load(id).data for id in ids] == [None, None]


@pytest.mark.parametrize("change", [lambda session: session.regenerate(), lambda session: session.update(account=2)])
def test_any_other_change_of_id_beside_a_repeated_login_ends_the_old_one_at_once(login_site, change):
    old = login_site.visit(None, lambda session: [log_in(session), session.update(account=1)]).cookie
    login_site.visit(old, lambda session: [log_in(session), change(session)])
    assert login_site.visit(old, everything).shown == {}


@pytest.mark.parametrize("is_logout", [False, True])
def test_deleting_the_old_key_of_a_repeated_login_in_django_is_no_logout(cluster, is_logout):
    with sites.django_site(addresses=cluster.addresses) as site:
        old = site.store(None, _auth_user_id="7").cookie
        new = site.visit(old, lambda session: [session.__setitem__("_auth_user_id", "7"), add_factor(session)]).cookie
        if is_logout:
            SessionStore(old).flush()
        else:
            SessionStore(old).delete()
        assert site.visit(old, everything).shown == {}
        assert (site.visit(new, everything).shown == {}) == is_logout


def test_a_login_form_that_is_sent_twice_logs_in_twice(login_site):
    stale = login_site.visit(None, partial(log_in, fresh=False)).cookie
    assert len({None, stale, *(login_site.visit(stale, log_in).cookie for _ in range(2))}) == 4


@pytest.mark.parametrize("in_async_view", [False, True])
@pytest.mark.parametrize(
    ("steps", "changes_id"),
    [
        ("login factor", True),
        ("factor login", True),
        ("factor save login", True),
        ("login save factor", True),
        ("login exists factor", True),
        ("factor login key", True),
        ("login factor key save cart", True),
        ("cycle login key factor", True),
        ("login", False),
        ("login save key", False),
        ("factor save key", False),
        ("login key factor", False),  # the site may have stored the key
    ],
)
def test_a_second_login_in_django_changes_the_key_if_it_changes_the_session(cluster, in_async_view, steps, changes_id):
    def log_in(session):  # as `django.contrib.auth` does
        if "_auth_user_id" not in session:
            session.cycle_key()
        if in_async_view:
            asyncio.run(session.aset("_auth_user_id", "7"))
        else:
            session["_auth_user_id"] = "7"

    keys_read = []
    actions = {
        "login": log_in,
        "factor": add_factor,
        "cart": lambda session: session.update({"cart": "tea"}),
        "save": lambda session: session.save(),
        "cycle": lambda session: session.cycle_key(),
        "exists": lambda session: session.exists("another-key"),
        "key": lambda session: keys_read.append(session.session_key),
    }
    with sites.django_site(addresses=cluster.addresses) as site:
        first = site.visit(None, log_in).cookie
        second = site.visit(first, lambda session: [actions[step](session) for step in steps.split()]).cookie
        assert keys_read == [second] * steps.count("key")
        if changes_id:
            assert site.visit(first, everything).shown == ({} if "cycle" in steps else {"_auth_user_id": "7"})
        assert ("factor" in site.visit(second, everything).shown) == ("factor" in steps)
        assert (second != first, site.visit(first, everything).shown == {}) == (changes_id, changes_id)
        assert site.store(second, cart="milk").cookie == second
        assert site.visit(second, everything).shown["_auth_user_id"] == "7"


def test_only_a_login_leaves_a_lasting_marker(site, client):
    known = set(dict(client.items("web-session/")))

    def longest_days():
        expiry = max(found.expires for key, found in client.items("web-session/") if key not in known)
        return (expiry - client.cluster_time()) / DAY_S

    site.log_out(secrets.token_hex(16))
    assert longest_days() < 0.1
    site.log_out(site.store(None, language="fr").cookie)
    cookie = site.log_in("ada", site.store(None, language="fr").cookie)
    assert longest_days() < 32  # Flask's sessions last 31 days
    site.log_out(cookie)
    assert longest_days() > 90


@pytest.mark.parametrize("data", [b"{'secret", b"\xffsecret", b'["secret"]', None])
def test_an_undecodable_session_is_logged_and_empty(site, client, caplog, data):
    known = set(dict(client.items("web-session/")))
    cookie = Sessions(client, prefix=sites.PREFIX).create(data or b"", DAY_S).id
    if data is None:  # another program has written to the key
        [key] = set(dict(client.items("web-session/"))) - known
        client.put(key, b"secret", overwrite=True, ttl=DAY_S)
    assert site.visit(cookie, everything)[:2] == (200, {})
    assert "cannot be decoded" in caplog.text
    assert site.visit(site.log_in("ada", cookie)).shown == "ada"


@pytest.fixture(params=["Flask", "Starlette"])
def due(request, client, monkeypatch):
    """A browser whose session is always due for a renewal."""
    monkeypatch.setattr(starlette, "RENEW_AFTER", -1)
    app = sites.flask_app(client)
    flask_login.LoginManager(app)  # it looks at the session after every request
    with start_blocking_portal() as portal:
        site = sites.wsgi_site(app) if request.param == "Flask" else sites.asgi_site(sites.fastapi_app(client), portal)
        yield sites.Browser(site, site.store(None, user="ada", _permanent=True).cookie)


RENEWING_PAGES = [
    ({}, ["plain", "read"]),
    ({"Cache-Control": "no-cache", "Expires": "0"}, ["plain", "read"]),
    ({"Expires": "Thu, 01 Jan 1970 00:00:00 GMT"}, ["plain", "read"]),
    ({"Cache-Control": "public, max-age=0"}, ["plain", "read"]),
    ({"Cache-Control": "Private, max-age=60", "ETag": "1"}, ["plain", "read"]),
    ({"Cache-Control": "no-store", "ETag": "1"}, ["plain", "read"]),
    ({"Cache-Control": "max-age=60"}, ["read"]),
    ({"Cache-Control": "no-cache", "ETag": "1"}, ["read"]),
    ({"Last-Modified": "Thu, 01 Jan 1970 00:00:00 GMT"}, ["read"]),
    ({"Expires": "Fri, 01 Jan 2100 00:00:00 GMT"}, ["read"]),
    ({"Cache-Control": "public"}, []),
    ({"Cache-Control": 'private="X-Trace", max-age=0, s-maxage=60'}, []),
    ({"Cache-Control": "no-store", "CDN-Cache-Control": "max-age=60"}, []),
]


def test_any_response_renews_the_session_unless_a_shared_cache_may_reuse_it(due):
    for headers, renewing in RENEWING_PAGES:
        for page in ("plain", "read"):
            response = due.fetch(page, headers)
            assert (response.status, bool(response.cookie)) == (200, page in renewing), (headers, page)
            assert not response.cookie or response.headers["Vary"] == "Cookie"


def test_a_failed_renewal_fails_no_page_that_does_without_the_session(due):
    with patch.object(Sessions, "save", side_effect=dynafast.UnavailableError("the disks are full")):
        assert due.fetch()[:3] == (200, None, None)
        assert due.visit(lambda session: session.update(cart="tea")).status == 500


@pytest.mark.parametrize(
    "use",
    [
        lambda session: session.get("a"),
        lambda session: session.pop("a"),
        lambda session: session.pop("b", None),
        lambda session: session.setdefault("a"),
        lambda session: session.setdefault("b"),
        lambda session: session.update(a=1),
        lambda session: session.clear(),
        lambda session: session.mark_modified(),
    ],
)
def test_modified_is_as_in_starlette(client, use):
    use(theirs := StarletteSession(a=1))
    with start_blocking_portal() as portal:
        site = sites.asgi_site(sites.fastapi_app(client), portal)
        page = site.visit(site.store(None, a=1).cookie, lambda session: [use(session), session.modified])
    assert page.shown[1] == (page.cookie is not None) == theirs.modified


def test_a_renewal_extends_the_session_and_resets_its_idle_time(client):
    sessions = Sessions(client, prefix="renewal/")
    cookie = sessions.create(b"ada", DAY_S).id
    [(key, before)] = client.items("renewal/")
    time.sleep(0.2)
    loaded, began = sessions.load(cookie), time.monotonic()
    sessions.save(loaded, b"ada", DAY_S)
    assert sessions.load(cookie).idle_s < time.monotonic() - began + 0.1
    assert client.get(key).expires > before.expires + 0.1
    assert client.get(key).value == before.value


@pytest.mark.parametrize("id", ["0" * 32, "z" * 32, UNKNOWN, "My-own_id", "x" * 128])
def test_the_id_of_a_stand_in_leads_to_its_original(id):
    stand_in = ids.stand_in_id(id, Random(1))
    assert (ids.is_id(stand_in), ids.original_id(stand_in), ids.original_id(id)) == (True, id, None)
    assert len(id) != 32 or len(stand_in) <= 40


def test_a_login_in_a_socket_event_holds_for_that_connection_only(client):
    app = sites.flask_app(client, login_keys=["username"])
    server = flask_socketio.SocketIO(app, manage_session=False, async_mode="threading")
    server.on_event("store", lambda values: flask.session.update(values) or dict(flask.session))
    server.on_event("logout", lambda: flask.session.clear())
    site = sites.wsgi_site(app)
    cookie = site.store(None, cart="tea").cookie
    socket = server.test_client(app, headers={"Cookie": f"session={cookie}"})
    socket.emit("store", {"username": "ada", "room": "hall"})
    assert socket.emit("store", {}, callback=True) == {"cart": "tea", "room": "hall", "username": "ada"}
    assert site.visit(cookie, everything).shown == {"cart": "tea", "room": "hall"}
    socket.emit("logout")
    assert socket.emit("store", {}, callback=True) == site.visit(cookie, everything).shown == {}


def test_a_repeated_login_in_a_socket_event_keeps_its_changes_from_the_old_id(client):
    app = sites.flask_app(client)
    flask_login.LoginManager(app).user_loader(User)
    server = flask_socketio.SocketIO(app, manage_session=False, async_mode="threading")
    server.on_event("code", lambda: [step(flask.session) for step in (log_in, add_factor, drop_doubt)])
    server.on_event("keys", lambda: sorted(flask.session.keys() & {"factor", "doubt"}))
    site = sites.wsgi_site(app)
    cookie = site.visit(None, lambda session: [log_in(session), session.update(doubt=1)]).cookie
    socket = server.test_client(app, headers={"Cookie": f"session={cookie}"})
    socket.emit("code")
    assert [socket.emit("keys", callback=True) for _ in range(2)] == [["factor"]] * 2
    assert site.visit(cookie, everything).shown.keys() & {"factor", "doubt"} == {"doubt"}


def test_the_manual_works_as_typed(cluster, tmp_path):
    """The next test runs ``manage.py``, and tests/bench runs the shop."""
    places = {f"127.0.0.1:{port}": cluster.addresses[0] for port in (7411, 7412, 7413)}
    with Typist(tmp_path, places) as reader:
        reader.follow("docs/guide/sessions.md", {"pip": SKIP, "gunicorn": SKIP, "python manage.py": SKIP})
        reader.follow("docs/reference/sessions.md", {})
    written = runpy.run_path(tmp_path / "settings.py")
    assert written["SESSION_ENGINE"] == SessionStore.__module__
    paths = ["/accounts/logout/", "/admin/logout/", "/admin/", "/static/logout.svg"]
    assert [path for path in paths if re.search(written["DYNAFAST_SESSION_LOGOUT_PATH"], path)] == paths[:2]
    with sites.django_site(**written["DYNAFAST"]) as site:
        assert site.visit(site.log_in("ada")).shown == "ada"
    (tmp_path / "test_site.py").write_text(SITE_TEST)
    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_site.py"], cwd=tmp_path, check=True, timeout=120)


SITE_TEST = """
from django.conf import settings
from django.test import Client
settings.configure(SECRET_KEY="for tests", SESSION_ENGINE="dynafast.sessions.django")
settings.DYNAFAST_SESSION_LOGOUT_PATH = False

def test_the_session_is_in_the_test_cluster(dynafast_cluster):
    assert Client().session.session_key
    with dynafast_cluster.client() as client:
        assert len(list(client.items("web-session/"))) == 1
"""
PROJECT = """
SECRET_KEY = "for tests"
INSTALLED_APPS = ["django.contrib.sessions"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
"""
MANAGE = """
import os
from django.core.management import execute_from_command_line
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
execute_from_command_line()
"""
OLD_LOGINS = """
from datetime import timedelta
from django.contrib.sessions.backends.db import SessionStore
from django.core.management import call_command
from django.utils import timezone
call_command("migrate", verbosity=0)
for days in (2, -1):
    session = SessionStore()
    session["user"] = "ada"
    session.save()
    session.model.objects.filter(pk=session.session_key).update(expire_date=timezone.now() + timedelta(days))
    print(session.session_key)
"""


def test_the_manuals_recipe_moves_sessions_from_a_database(cluster, client, tmp_path):
    def run(command):
        return subprocess.check_output([sys.executable, *command], cwd=tmp_path, text=True, timeout=120)

    texts = [example.text for example in examples("docs/guide/sessions.md")]
    [settings] = [text for text in texts if "PREVIOUS_ENGINE" in text]
    [script] = [text for text in texts if text.startswith("# move_sessions.py")]
    [command] = [text for text in texts if text.startswith("python manage.py")]
    ours = f"DYNAFAST = {{'addresses': {cluster.addresses}}}\nDYNAFAST_SESSION_PREFIX = 'moved/'\n"
    ours += "DYNAFAST_SESSION_LOGOUT_PATH = False\n"
    for name, text in {"settings": PROJECT + settings + ours, "manage": MANAGE, "move_sessions": script}.items():
        (tmp_path / f"{name}.py").write_text(text)
    *_, live, expired = run(["manage.py", "shell", "-c", OLD_LOGINS]).split()
    run(shlex.split(command)[1:])
    with sites.django_site(addresses=cluster.addresses) as site, override_settings(DYNAFAST_SESSION_PREFIX="moved/"):
        assert (site.visit(live).shown, site.visit(expired).shown) == ("ada", None)
    assert days_left(client, "moved/") == pytest.approx(2, abs=0.01)


def test_sessions_move_from_a_cache_when_they_are_used(cluster):
    cache = "django.contrib.sessions.backends.cache"
    with sites.django_site(addresses=cluster.addresses) as site:
        with override_settings(SESSION_ENGINE=cache):
            before = sites.wsgi_site(sites.WSGIHandler())
            ada, bob = before.log_in("ada"), before.log_in("bob")
        with override_settings(DYNAFAST_SESSION_PREVIOUS_ENGINE=cache), ThreadPoolExecutor(8) as tabs:
            assert {page[:3] for page in tabs.map(site.visit, [ada] * 8)} == {(200, "ada", None)}
            site.log_out(bob)
            assert [site.visit(bob).shown, before.visit(bob).shown, site.visit("z" * 32).shown] == [None] * 3
        assert site.visit(ada).shown == "ada"
        for wrong in ("no.such.engine", SessionStore.__module__):
            with override_settings(DYNAFAST_SESSION_PREVIOUS_ENGINE=wrong), pytest.raises(ImproperlyConfigured):
                SessionStore("z" * 32).load()


@pytest.mark.parametrize("fault", ["no JSON", "key", "file"])
def test_nothing_in_the_previous_backend_fails_a_page(cluster, tmp_path, caplog, fault):
    engine = "django.contrib.sessions.backends." + ("cache" if fault == "no JSON" else "file")
    with (
        sites.django_site(addresses=cluster.addresses) as site,
        override_settings(DYNAFAST_SESSION_PREVIOUS_ENGINE=engine),
        patch("django.contrib.sessions.backends.file.SessionStore._storage_path", tmp_path, create=True),
    ):
        cookie = secrets.token_hex(16)
        if fault == "no JSON":
            with override_settings(SESSION_ENGINE=engine):
                cookie = sites.wsgi_site(sites.WSGIHandler()).store(None, user="ada", total=Decimal(9)).cookie
        elif fault == "key":
            cookie = ids.stand_in_id(cookie, Random(1))
        else:
            (tmp_path / f"session{cookie}").write_bytes(b"\xff")
        assert site.visit(cookie, everything)[:2] == (200, {})
        assert ("cannot be moved" in caplog.text) == (fault != "key")
        assert site.log_out(cookie).status == 200
        assert site.visit(site.log_in("bob", cookie)).shown == "bob"


class TextSerializer(JSONSerializer):
    def dumps(self, values):
        return super().dumps({key: str(value) for key, value in values.items()})


def test_a_session_that_cannot_be_moved_waits_for_a_serializer_unless_it_is_logged_out(cluster):
    cache = "django.contrib.sessions.backends.cache"
    with sites.django_site(addresses=cluster.addresses) as site:
        with override_settings(SESSION_ENGINE=cache):
            before = sites.wsgi_site(sites.WSGIHandler())
            cookies = [before.store(None, user="ada", total=Decimal(9)).cookie for _ in range(4)]
        waits, logs_out, opens_logout_path, logs_in = cookies
        with override_settings(DYNAFAST_SESSION_PREVIOUS_ENGINE=cache):
            assert {site.visit(cookie)[:3] for cookie in cookies} == {(200, None, None)}
            assert SessionStore().exists(waits)
            site.log_out(logs_out)
            sites.Browser(site).send(sites.request_for(everything, "logout", cookies={"session": opens_logout_path}))
            site.log_in("bob", logs_in)
            assert [before.visit(cookie).shown for cookie in cookies[:3]] == ["ada", None, None]
            with override_settings(SESSION_SERIALIZER=f"{__name__}.TextSerializer"):
                assert [site.visit(cookie).shown for cookie in cookies] == ["ada", None, None, None]


@pytest.mark.parametrize("error", [ConnectionError, ImportError])
def test_a_previous_backend_that_is_down_logs_nobody_out(cluster, error):
    cache = "django.contrib.sessions.backends.cache"
    with (
        sites.django_site(addresses=cluster.addresses) as site,
        override_settings(DYNAFAST_SESSION_PREVIOUS_ENGINE=cache),
        patch(f"{cache}.SessionStore.exists", side_effect=error),
    ):
        assert site.visit(secrets.token_hex(16))[:3] == (500, None, None)
