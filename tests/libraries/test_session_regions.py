"""Browsers visit all adapters in two regions, and overtake their own sessions."""

from functools import partial
from random import Random

import pytest

from dynafast.sessions import rules
from dynafast.sessions.ids import dated_id, is_dated_in, is_id, login_of, next_id, original_id, stand_in_id
from dynafast.sessions.rules import Session, State
from dynafast.sim.scenarios.region_logins import DistantShops
from tests.libraries.simulated_sites import in_parallel, simulated
from tests.libraries.sites import Browser

FRAMEWORKS = ["Django", "Flask", "Flask-Login", "Starlette"]
NOW_MS = 1_800_000_000_000


@pytest.fixture(scope="module")
def world():
    with simulated(DistantShops) as world:
        yield world


def visit(server, browser, view):
    return in_parallel([(server, partial(browser.visit, view))], lambda tabs: tabs[0])[0]


def log_in(server, site, views):
    browser = Browser(site)
    return browser, visit(server, browser, lambda session: views.log_in(session, "ada")).cookie


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_page_that_overtakes_the_login_logs_nobody_out(world, framework):
    shops, sites = world
    site, views = sites[framework]
    browser, _ = log_in(shops.near, site, views)
    assert visit(shops.far, browser, views.user).shown is None
    visit(shops.far, browser, views.form)
    shops.wait(1)
    assert visit(shops.far, browser, views.user).shown == "ada"


@pytest.mark.parametrize("has_date", [True, False], ids=["dated id", "id without a date"])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_a_logout_that_overtakes_the_login_lasts(world, framework, has_date, monkeypatch):
    if not has_date:
        monkeypatch.setattr(rules, "dated_id", lambda random, _time_ms: random.randbytes(16).hex())
    shops, sites = world
    site, views = sites[framework]
    browser, cookie = log_in(shops.near, site, views)
    visit(shops.far, browser, views.log_out)
    shops.wait(1)
    assert visit(shops.near, Browser(site, cookie), views.user).shown is None


def test_django_drops_a_key_that_names_no_session(world):
    shops, sites = world
    browser = Browser(sites["Django"][0], "0123456789abcdef" * 2)

    def view(session):
        return [session.get("user"), session.session_key, session.exists("fedcba9876543210" * 2)]

    assert visit(shops.far, browser, view).shown == [None, None, False]


def test_an_id_from_the_future_is_not_kept(world):
    shops, _ = world
    in_an_hour_ms = shops.near.log_in(b"ada")._save.saved_ms + 3_600_000
    assert shops.far.load(Session(dated_id(Random(1), in_an_hour_ms))).state is State.MISSING


class AllOnes(Random):
    def getrandbits(self, count):
        return (1 << count) - 1


class AllZeros(Random):
    def getrandbits(self, _count):
        return 0


RANDOMS = [AllZeros(), AllOnes(), Random(1)]


@pytest.mark.parametrize("random", RANDOMS)
def test_a_dated_id_has_the_usual_form(random):
    id = dated_id(random, NOW_MS)
    stand_in = stand_in_id(id, random)
    assert is_id(id)
    assert len(stand_in) <= 40
    assert original_id(stand_in) == id
    assert [is_dated_in(id, NOW_MS - ago_ms, 10) for ago_ms in (11, 10, 1, 0)] == [False, True, True, False]


@pytest.mark.parametrize("first", ["0" * 32, "z" * 32, "My-own_id", dated_id(Random(1), NOW_MS)])
@pytest.mark.parametrize("random", RANDOMS)
def test_the_next_id_is_dated_and_belongs_to_the_same_login(first, random):
    second = next_id(first, random, NOW_MS)
    assert login_of(second) == login_of(first) != login_of(first[:-1] + "y")
    assert is_dated_in(second, NOW_MS - 1, 10)
