"""Browsers visit all adapters during outages, and beside the frameworks' own sessions.

``DYNAFAST_SESSION_SEEDS=100`` runs more seeds.
"""

import os
import time
from functools import partial
from random import Random
from types import SimpleNamespace

import flask_login
import pytest

import dynafast
from dynafast.client.calls.misses import Miss
from dynafast.sessions import records
from dynafast.sessions.cookies import Cookies
from dynafast.sessions.django import SessionStore
from dynafast.sessions.rules import Rules
from dynafast.sim.bugs.patches import applied, instead
from dynafast.sim.scenarios.logins import Shop
from tests.libraries.simulated_sites import in_parallel, simulated, twin_sites
from tests.libraries.sites import Browser, User, request_for

SEEDS = range(int(os.environ.get("DYNAFAST_SESSION_SEEDS", "3")))


def alone(server, request, *given):
    return in_parallel([(server, partial(request, *given))], lambda tabs: tabs[0])[0]


class Visitor:
    """A browser, and who should be logged in there."""

    def __init__(self, framework, site, views, random):
        self.browser, self.views, self.random = Browser(site), views, random
        self.user = None
        self.cookies, self.revoked = set(), set()  # of this login, and of earlier ones
        self.history = [framework]

    def act(self, servers):
        """Send a few requests at once. Those beside a login or logout go to its side of a partition."""
        views, random = self.views, self.random
        act = random.choice(
            ["browse"] * 3 + ["login", "logout", "restart"] if self.user else ["login"] * 2 + ["browse"]
        )
        pages = random.choices(
            [views.flash, views.show_flash, views.renew, views.refresh_token], k=random.randint(1, 3)
        )
        if act == "restart":
            self.browser.restart()
        elif act != "browse":
            servers = [random.choice(servers)]
            self.revoked |= self.cookies
            self.cookies = set()
        if act == "login":
            alone(servers[0], self.browser.visit, views.form)  # without a cookie, each tab would start its own session
            self.user = f"user {len(self.history)}"
            pages.append(lambda session: views.log_in(session, self.user))
        elif act == "logout":
            self.user = None
            pages += [views.log_out, *random.choice([[], [views.new_id]])]
        random.shuffle(pages)
        chosen = [(random.choice(servers), page) for page in pages]
        self.history.append(f"{act}: {[(server.name, page.__name__) for server, page in chosen]}")
        responses = in_parallel([(server, partial(self.browser.visit, page)) for server, page in chosen], random.choice)
        assert {response.status for response in responses} <= {200, 400}, self.history
        (self.cookies if self.user else self.revoked).update(
            response.cookie for response in responses if response.cookie
        )

    def check(self, server):
        """Check the browser and copies of its earlier cookies, in a cluster that has healed."""
        shown = alone(server, self.browser.visit, self.views.user).shown
        assert shown == self.user, f"wrong user: {self.history}"
        for cookie in sorted(self.revoked):
            shown = alone(server, self.browser.site.visit, cookie, self.views.user).shown
            assert shown is None, f"wrong user for an old cookie: {self.history}"
        self.revoked.clear()


def run(seed):
    random = Random(seed)
    with simulated() as (shop, sites):
        visitors = [Visitor(framework, *site, random) for framework, site in sites.items()]

        def browse(situation, rounds):
            for visitor in visitors:
                visitor.history.append(situation)
                for _ in range(rounds):
                    visitor.act([shop.near, shop.far])
            shop.wait(random.choice([0, 1, 12]))

        for outage in random.sample(["none", "partition", "crashes"], 3):
            if outage == "partition":
                shop.divide()
            elif outage == "crashes":  # the last node to run has missed the latest logins
                first, *others = random.sample(shop.hosts, 3)
                shop.take_down(first)
                browse("one node down", 3)
                shop.kill(*others)
                shop.start(first)
                shop.wait(7)
            browse(outage, 5)
            shop.heal()
            for visitor in visitors:
                visitor.check(shop.near)


@pytest.mark.parametrize("seed", SEEDS)
def test_exactly_those_who_ask_are_logged_out(seed):
    run(seed)


@pytest.mark.parametrize(
    "bug",
    [
        instead(records, "miss_in", lambda _flags: Miss.PROVEN),
        instead(Rules, "_log_out", Rules._mark),
        instead(Cookies, "changes", lambda _self, _loaded, saved, **_: {"session": saved.id} if saved else {}),
    ],
    ids=lambda bug: bug.name,
)
def test_the_seeds_notice_a_bug(bug):
    with applied(bug), pytest.raises(AssertionError, match="wrong user"):
        list(map(run, range(30)))


class Twins:
    """Two browsers that send the same requests: one has the framework's own sessions, and the other has ours."""

    def __init__(self, framework, sites, views, server):
        self.framework, self.views, self.server = framework, views, server
        self.browsers, self.history = [Browser(site) for site in sites], [framework]

    def visit(self, page, copies=1):
        """Open a page. Its *copies* all have the same cookie, as requests that are sent at once do."""

        def view(session):
            return [page(session), dict(session.items())]

        def responses(browser):
            requests = [request_for(view, cookies=browser.cookies) for _ in range(copies)]
            sent = [alone(self.server, browser.send, request) for request in requests]
            return [(response.status, response.shown, response.headers.get("Vary")) for response in sent]

        self.history.append(page)
        theirs, ours = map(responses, self.browsers)
        assert ours == theirs, self.history
        assert ours[0][0] == 200
        return ours[0][1][0]

    def act(self, random):
        views = self.views
        logins = [partial(views.log_in, name=name) for name in ("ada", "bob")]
        pages = [views.log_out, views.form, views.flash, views.show_flash, views.refresh_token, empty, *logins]
        self.visit(random.choice(pages))
        if (user := self.visit(views.user)) and random.random() < 0.5:
            self.visit(log_in := partial(views.log_in, name=user))
            self.visit(log_in, copies=2)
        if random.random() < 0.1:
            for browser in self.browsers:
                browser.restart()

    def keep_alive(self):
        """Only a modification renews Starlette's own session."""
        theirs, ours = self.browsers
        if self.framework == "Starlette":
            theirs.visit(self.views.renew)
        else:
            theirs.fetch()
        alone(self.server, ours.fetch)


def empty(session):
    for key in list(session):
        del session[key]


@pytest.mark.parametrize("seed", SEEDS)
def test_views_see_the_same_as_with_the_frameworks_own_sessions(seed, monkeypatch):
    random, shop, waits = Random(seed), Shop(), []
    shop.begin()
    monkeypatch.setattr("itsdangerous.TimestampSigner.get_timestamp", lambda _: 1 + sum(waits))
    monkeypatch.setattr("http.cookiejar.time", SimpleNamespace(time=lambda: 1, localtime=time.localtime))

    def wait(seconds):
        waits.append(seconds)
        shop.wait(seconds)

    with twin_sites(idle_s=10) as sites:
        visitors = [Twins(framework, *twins, shop.near) for framework, twins in sites.items()]
        for visitor in visitors:
            for _ in range(8):
                visitor.act(random)
            visitor.visit(partial(visitor.views.log_in, name="ada"))
        for _ in range(3):
            wait(4)
            for visitor in visitors:
                visitor.keep_alive()
        assert [visitor.visit(visitor.views.user) for visitor in visitors] == ["ada"] * 3
        wait(12)
        assert [visitor.visit(visitor.views.user) for visitor in visitors] == [None] * 3


def test_django_takes_no_hidden_session_for_absent():
    with simulated() as (shop, sites):
        site, _ = sites["Django"]
        shop.divide()
        cookie = alone(shop.near, site.log_in, "ada")
        with pytest.raises(dynafast.UnavailableError, match="cannot tell"):
            alone(shop.far, SessionStore().exists, cookie)
        assert alone(shop.far, SessionStore(cookie).exists, cookie)
        assert not alone(shop.far, SessionStore().exists, None)
        alone(shop.far, site.visit, cookie, lambda session: session.clear())
        shop.heal()
        assert not alone(shop.near, SessionStore().exists, cookie)


@pytest.mark.parametrize("framework", ["Django", "Flask", "Flask-Login", "Starlette"])
def test_a_logout_behind_a_login_check_ends_a_hidden_session(framework):
    with simulated() as (shop, sites):
        site, views = sites[framework]
        shop.divide()
        browsers = {path: Browser(site) for path in ("logout", "tschüss", "sign-out", "help/logout")}
        for path, browser in browsers.items():
            alone(shop.near, browser.visit, partial(views.log_in, name="ada"))
            view = lambda session: views.user(session) and views.log_out(session)  # noqa: E731
            cookies = dict(browser.cookies)
            assert alone(shop.far, browser.send, request_for(view, path, cookies=cookies)).status == 200
            browsers[path] = Browser(site, cookies["session"])
        shop.heal()
        users = [alone(shop.near, browser.visit, views.user).shown for browser in browsers.values()]
        assert users == [None, None, "ada", "ada"]


def test_remember_me_bridges_an_outage_and_keeps_the_session():
    with simulated() as (shop, sites):
        site, views = sites["Flask-Login"]
        browser = Browser(site)
        shop.divide()
        alone(shop.near, browser.visit, lambda _: flask_login.login_user(User("ada"), remember=True))
        cookies = dict(browser.cookies)
        assert alone(shop.far, browser.visit, views.user).shown == "ada"
        for page in (views.flash, views.show_flash):
            alone(shop.far, browser.visit, page)
        shop.heal()
        assert alone(shop.near, browser.visit, views.user).shown == "ada"
        assert dict(browser.cookies) == cookies


def test_a_stand_in_becomes_the_session_if_there_is_no_original():
    with simulated() as (shop, sites):
        browsers = [Browser(site, "e" * 32) for site, _ in sites.values()]
        shop.divide()
        for browser in browsers:
            alone(shop.far, browser.visit, lambda session: session.update({"cart": "tea"}))
        shop.heal()
        shop.wait(5)
        for browser in browsers * 2:
            assert alone(shop.near, browser.visit, lambda session: session["cart"]).shown == "tea"
            assert list(browser.cookies) == ["session"]
