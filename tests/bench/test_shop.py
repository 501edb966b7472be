"""The example shop works under gunicorn, and the visitors of ``python -m bench shop`` notice each kind of harm."""

import os
import runpy
import socket
import subprocess
import sys
from unittest.mock import patch

import pytest

from bench.failover.lab import wait_for
from bench.shop import results
from bench.shop.command import EXAMPLE
from bench.shop.outages import KILLED, OUTAGES
from bench.shop.visitors import Browser, Page, Visitor
from dynafast.testing import Cluster

STARVED = next(outage for outage in OUTAGES if outage.name == "starved")


@pytest.fixture(scope="module")
def shop():
    with Cluster(1, partitions=8) as cluster, socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", f"--chdir={EXAMPLE}", f"--bind=fd://{listener.fileno()}"]
        variables = os.environ | {"SHOP_NODES": cluster.addresses[0], "SHOP_SECRET": "for tests"}
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        server = subprocess.Popen(
            [*command, "--no-control-socket", "shop"], env=variables, pass_fds=[listener.fileno()]
        )
        try:
            wait_for(lambda: not Browser(address).request("/").failed, "the shop")
            yield address
        finally:
            server.terminate()
            server.wait(60)


def test_visitors_count_only_real_harm(shop):
    visitor = Visitor("ada", shop, shop)
    for _ in range(100):
        visitor.step()

    def harm():
        visitor.check()
        metrics = results.metrics([visitor], KILLED, 0, 0)
        return [metrics[name] for name in ("failed", "stale", *results.HARM)]

    assert harm() == [0, 0, 0, 0, 0]
    kept, *_, other = [login for login in visitor.logins if not login.leaving]
    kept.browser.request("/cart", {"product": "tea", "quantity": kept.cart.get("tea", 0) % 99 + 1})
    assert harm() == [0, 0, 0, 0, 1]
    Browser(shop, kept.browser.cookie).request("/logout", {})
    assert harm() == [0, 0, 1, 0, 1]
    other.old_cookie = other.browser.cookie  # as if the shop had confirmed a logout
    assert harm() == [0, 0, 1, 1, 1]


@pytest.mark.parametrize(("variables", "is_secure"), [({}, True), ({"SHOP_HTTPS": "no"}, False)])
def test_the_cookies_of_the_shop_need_https_by_default(variables, is_secure):
    with patch.dict(os.environ, {"SHOP_SECRET": "for tests"} | variables, clear=True):
        settings = runpy.run_path(str(EXAMPLE / "settings.py"))
    assert (settings["SESSION_COOKIE_SECURE"], settings["CSRF_COOKIE_SECURE"]) == (is_secure, is_secure)


def test_the_shop_checks_and_escapes_its_input(shop):
    browser = Browser(shop)
    assert browser.request("/cart", {"product": "tea", "quantity": 1}).status == 403
    assert browser.request("/login", {"user": ""}).status == 400
    browser.request("/login", {"user": "<b>"})
    assert browser.request("/").user == "&lt;b&gt;"
    assert browser.request("/cart", {"product": "tea", "quantity": -1}).status == 400
    assert browser.request("/products/gold").status == 404


def test_the_form_shows_the_quantity_in_the_cart_and_a_removal_leaves_no_item(shop):
    browser = Browser(shop)
    browser.request("/login", {"user": "eve"})
    browser.request("/cart", {"product": "tea", "quantity": 7})
    assert 'max="99" value="7"' in browser.request("/products/tea").text
    assert 'max="99" value="1"' in browser.request("/products/milk").text
    for _ in range(2):
        assert browser.request("/cart", {"product": "tea", "quantity": 0}).status == 302
    assert browser.request("/").cart == {}


def row(outage, *pages):
    visitor = Visitor("bob", "", "")
    visitor.pages = [Page(began, seconds, status, "") for began, seconds, status in pages]
    return {"fault": outage.title, "store": "dynafast", **results.metrics([visitor], outage, 0, 20)}


def test_targets_allow_for_the_first_seconds_of_sickness_but_not_of_one_death():
    dead, sick = row(KILLED, (15, 0.01, 200)), row(STARVED, (1, 5, 500), (2, 1, 200), (15, 0.025, 200))
    assert list(results.missed_targets([dead, sick])) == []
    assert (sick["pages"], sick["failed"], sick["slow"]) == (3, 1, 1)
    missed = list(results.missed_targets([row(KILLED, (1, 5, 0), (15, 0.01, 200)), row(STARVED, (15, 0.04, 500))]))
    assert [line.split(": ")[1][:9] for line in missed] == ["1 failed,", "1 failed ", "the p99 i"]


def test_the_last_machine_must_serve_only_with_degrade():
    failing = row(next(outage for outage in OUTAGES if outage.name == "two-of-three"), (15, 0.01, 500))
    assert list(results.missed_targets([failing])) == []
    assert len(list(results.missed_targets([failing | {"store": "dynafast, `degrade`"}]))) == 1
    assert len(list(results.missed_targets([failing | {"lost logins": 1}]))) == 1
