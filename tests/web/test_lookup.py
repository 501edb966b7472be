"""What the dashboard shows of keys stays true. All tests share a cluster with two regions, tokens and a gateway."""

import re
import time

import pytest
from playwright.sync_api import expect

from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from dynafast.web.replicas import copy_of, verdict
from tests.cluster.load import eventually
from tests.web.browsing import await_polls, find, opened
from tests.web.conftest import web_of

HOUR_S = 3600


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, regions=["eu", "us"], partitions=8, keys=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def page(cluster):
    """The dashboard, in the region eu."""
    with web_of(f"tls://{cluster.addresses[0]}", options=["--ca", cluster.authority.folder / AUTHORITY]) as url:
        yield url


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client(timeout=30) as client:
        yield client


def login(cluster, prefix=None):
    return {"username": "", "password": cluster.authority.token("viewer", Level.READ, prefix=prefix)}


@pytest.fixture(scope="module")
def tab(browser, cluster, page):
    with opened(browser, page, http_credentials=login(cluster)) as tab:
        yield tab


def hot_keys(tab):
    return tab.locator("#hot tbody code").all_inner_texts()


def heat(client, tab, key, name):
    """Read a key until the page lists it as hot."""

    def is_listed():
        list(client.get_many([key] * 50))
        await_polls(tab, 1)
        return name in hot_keys(tab)

    eventually(is_listed, f"{name} is a hot key")


def test_an_idle_gateway_makes_no_hot_keys(cluster, tab):
    gateway = cluster.dynamodb()
    try:
        # Its polls are the only requests, and more than enough for a hot key.
        with tab.expect_response(lambda it: it.url.endswith("/top") and it.json()["requests_per_s"] > 2) as top:
            pass
        assert top.value.json()["keys"] == []
        await_polls(tab, 1)
        assert hot_keys(tab) == []
        expect(tab.locator("#hot-note")).to_contain_text("None")
    finally:
        gateway.stop()


def test_an_open_lookup_follows_a_touch(client, tab):
    client.put("lease", "v", ttl=2 * HOUR_S)
    find(tab, "lease")
    value = tab.locator("#found .values li")
    expect(value).to_contain_text("expires in 2 h")
    for hours in (9, 5):
        client.touch("lease", hours * HOUR_S)
        expect(value).to_contain_text(f"expires in {hours} h")


def test_replicas_that_differ_in_an_expiry_are_not_shown_as_equal():
    copies = [copy_of({"versions": [[7, b"id", 1, end]]}, atomic=False, now_s=0) for end in (0, 2**60, 2**60)]
    assert [verdict(copy, copies)[0] for copy in copies] == [False] * 3
    assert verdict(copies[1], copies[1:]) == (True, "the same version")


def test_with_a_token_for_a_prefix_an_atomic_key_is_shown_as_of_its_read(browser, cluster, client, page):
    client.atomic.put("own", "old", ttl=HOUR_S)
    with opened(browser, page, http_credentials=login(cluster, "own")) as tab:
        find(tab, "own")
        expect(tab.locator("#found .values code")).to_have_text("old")
        note = tab.get_by_text("Atomic keys were read at")
        read_at = note.inner_text()
        client.atomic.put("own", "new")

        def after_the_old_expiry(route):
            route.fulfill(json=route.fetch().json() | {"now": time.time() + 2 * HOUR_S})

        tab.route("**/key?*", after_the_old_expiry)
        await_polls(tab, 3)
        tab.unroute_all(behavior="wait")
        assert tab.locator("#found .values code").all_inner_texts() == ["old"]
        assert note.inner_text() == read_at
        find(tab, "own")
        expect(tab.locator("#found .values code")).to_have_text("new")
        find(tab, "own, but missing")
        expect(note).to_be_visible()


def test_the_hot_keys_include_those_of_the_other_region(cluster, tab):
    with cluster.client(side=cluster.region("us")) as far:
        heat(far, tab, "far", "far")


@pytest.mark.parametrize(("key", "name"), [(b"back\\slash", r"back\x5cslash"), (b"\xfe\x01bin", r"\xfe\x01bin")])
def test_the_name_of_a_hot_key_finds_it(client, tab, key, name):
    client.put(key, f"of {name}")
    heat(client, tab, key, name)
    find(tab, name)
    expect(tab.locator("#found .values code")).to_have_text(f"of {name}")


def test_other_characters_of_a_name_stand_for_themselves(client, tab):
    name = r"C:\xml\ä+%41&b#"
    client.put(name, "plain")
    find(tab, name)
    expect(tab.locator("#found .values code")).to_have_text("plain")


def test_a_value_with_control_characters_is_binary_and_shows_its_bytes(client, tab):
    for key, value, shown, note in [
        ("number", b"\0\0\0\7", r"\x00\x00\x00\x07", "binary · 4 B"),
        ("image", b"\xff" * 51, r"\xff" * 50 + "…", "binary · 51 B"),
        ("lines", b"a\tb\r\n", "a b", "5 B"),
    ]:
        client.put(key, value)
        find(tab, key)
        expect(tab.locator("#found .values code")).to_have_text(shown)
        expect(tab.locator("#found .values small")).to_have_text(re.compile(f"^{note} · "))


def test_a_lookup_names_its_own_region_while_that_is_down(cluster, client, tab):
    client.put("cart", "milk")
    (own,) = cluster.region("eu")
    own.kill()
    find(tab, "cart")
    reason = "region eu does not respond, and this dashboard reads keys only there"
    expect(tab.locator("#found")).to_have_text(f"cartCannot be looked up: {reason}")
    expect(tab.locator("#hot-note")).to_contain_text(f"without {own.name}")
    own.start()
    expect(tab.locator("#found .values code")).to_have_text("milk")
