"""`dynafast.sessions` through each framework's own request handling. The simulator has the partitions."""

import asyncio
import runpy
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime

import flask_login
import pytest
from anyio.from_thread import start_blocking_portal
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings

import dynafast
from dynafast.sessions import Sessions, starlette
from dynafast.sessions.django import SessionStore
from dynafast.sessions.flask import SessionInterface
from dynafast.testing import Cluster
from tests.docs.typist import SKIP, Typist
from tests.libraries import sites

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
    [(_, found)] = client.items(prefix)
    return (found.expires - client.cluster_time()) / DAY_S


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
        expected = []
        for site, bob, eve in users:
            assert site.visit(bob)[:3] == (200, None, None)
            with override_settings(SESSION_SAVE_EVERY_REQUEST=True):
                assert site.visit(bob).cookie in (None, bob)
            stand_in = site.store(bob, token="t").cookie
            assert site.visit(stand_in, everything).shown == {"token": "t"}
            if site is opened[0]:
                site.log_out(eve)
            else:
                site.visit(eve, lambda session: session.pop("user", None))
            newcomer = site.log_in("kim", UNKNOWN[:-1] + str(len(expected)))
            expected += [(site, stand_in, "bob"), (site, bob, "bob"), (site, eve, None), (site, newcomer, "kim")]

        two.start()
        three.start()
        cluster.wait_until_up()
        cluster.wait_until_clean()
        for site, cookie, user in expected:
            assert site.visit(cookie)[:2] == (200, user)


def test_no_save_outlives_the_lifetime_and_a_marker_does(client):
    sessions = Sessions(client, prefix="lifetime/", lifetime=2 * DAY_S)
    session = sessions.create(b"ada", DAY_S)
    assert days_left(client, "lifetime/") == pytest.approx(1, abs=0.01)
    with pytest.warns(UserWarning, match="raise the lifetime"):
        session = sessions.save(session, b"ada", 9 * DAY_S)
    assert days_left(client, "lifetime/") == pytest.approx(2, abs=0.01)
    Sessions(client, prefix="lifetime/", lifetime=60).end(session)
    assert 2 < days_left(client, "lifetime/") < 2.1
    [(key, found)] = client.items("lifetime/")
    assert session.id not in f"{key} {session}"
    assert b"ada" not in found.value


def test_bad_settings_are_named(client):
    with pytest.raises(dynafast.ConfigError, match="lifetime"):
        Sessions(client, lifetime=0)
    with pytest.raises(dynafast.ConfigError, match="not str"):
        starlette.SessionMiddleware(None, "127.0.0.1:7411")
    with pytest.raises(dynafast.ConfigError, match="not AsyncClient"):
        SessionInterface(dynafast.AsyncClient("127.0.0.1:7411"))
    with pytest.raises(dynafast.ConfigError, match="a list of keys"):
        SessionInterface(client, login_keys="account")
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
            f"session={cookie}; Max-Age=86400; Path=/; HttpOnly; SameSite=strict; Secure; Domain=localhost"
        )
        new = site.visit(cookie, lambda session: session.regenerate()).cookie
        assert (site.visit(cookie).shown, site.visit(new).shown) == (None, "ada")


def test_the_manual_works_as_typed(cluster, tmp_path):
    places = {f"127.0.0.1:{port}": cluster.addresses[0] for port in (7411, 7412, 7413)}
    with Typist(tmp_path, places) as reader:
        reader.follow("docs/guide/sessions.md", {"pip": SKIP, "gunicorn": SKIP})  # tests/bench runs the shop
    written = runpy.run_path(tmp_path / "settings.py")
    assert written["SESSION_ENGINE"] == SessionStore.__module__
    with sites.django_site(**written["DYNAFAST"]) as site:
        assert site.visit(site.log_in("ada")).shown == "ada"
