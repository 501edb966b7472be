"""The dashboard claims only what it knows: in outages, and of a key that is looked up. A real browser shows it."""

import re

import httpx
import pytest
import redis
from playwright.sync_api import expect

from dynafast.protocol.access import Level
from dynafast.protocol.address import parse_address
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from tests.web.browsing import await_polls, find, opened
from tests.web.conftest import web_of, web_process

HEALTHY = ".good, #nodes .up, #ring .up, .replicas .same"


@pytest.fixture
def tab(browser, page):
    with opened(browser, page) as tab:
        yield tab


def redis_of(cluster, database=0):
    return redis.Redis(*parse_address(cluster.nodes[0].redis), db=database)


def load_of(cluster):
    """Return how many requests the running nodes have counted, with or without an error."""
    with cluster.client() as client:
        counts = [client.status(at=node.address)["requests"] for node in cluster.nodes if node.running]
    return sum(
        sum(one["errors"].values()) + sum(sum(it["buckets"]) for it in one["answered"].values()) for one in counts
    )


def test_an_open_lookup_adds_no_hot_keys_and_no_errors(cluster, tab):
    with cluster.client() as client, redis_of(cluster) as other:
        client.put("open", "v")
        client.counter("open").add(1)
        other.hset("open", "name", "Ann")
    find(tab, "open")
    expect(tab.locator("#found h3")).to_have_text(["Redis hash in database 0", "Value", "Counter"])
    expect(tab.locator("#found .replicas .same")).to_have_count(6)
    await_polls(tab, 2)
    before = load_of(cluster)
    await_polls(tab, 3)
    assert load_of(cluster) == before
    expect(tab.locator("#hot-note")).to_contain_text("None")
    expect(tab.locator("#errors")).to_contain_text("none")


def test_nor_does_it_with_a_token_for_a_prefix(browser):
    with Cluster(1, partitions=8, keys=True) as cluster, cluster.client() as client:
        client.atomic.put("own", "v")
        login = {"username": "", "password": cluster.authority.token("app", Level.READ, prefix="own")}
        with (
            web_of(f"tls://{cluster.addresses[0]}", options=["--ca", cluster.authority.folder / AUTHORITY]) as url,
            opened(browser, url, http_credentials=login) as tab,
        ):
            for key, title in (("own", "Atomic value"), ("foreign", "another prefix")):
                find(tab, key)
                expect(tab.locator("#found h3")).to_contain_text(title)
                before = load_of(cluster)
                await_polls(tab, 3)
                assert load_of(cluster) == before


def test_replicas_of_a_value_that_has_just_expired_are_equal(cluster, tab):
    with cluster.client() as client:
        client.put("brief", "v", ttl=0.001, w=3)
        client.atomic.put("brief", "v", ttl=0.001)
    find(tab, "brief")
    expect(tab.locator("#found h3").last).to_have_text(re.compile("No (atomic )?value"))
    assert tab.locator("#found .replicas .same").count() >= 3
    assert tab.locator("#found .replicas .other, #found .values li").count() == 0


def test_a_value_has_its_size_its_expiry_its_database_and_a_link_to_all_of_it(cluster, tab):
    long = "<b>Käse</b> " * 1000
    with cluster.client() as client, redis_of(cluster, 1) as other:
        client.put("long", long, ttl=3600)
        other.set("long", b"\xff" * 5, ex=3 * 3600)
    find(tab, "long")
    expect(tab.locator("#found h3")).to_have_text(["Atomic value in Redis database 1", "Value"])
    binary, text = tab.locator("#found .values li").all()
    expect(binary).to_contain_text(re.compile("5 B .* expires in 3 h"))
    expect(text).to_contain_text(re.compile("13 kB .* expires in (59|60) min"))
    with tab.context.expect_page() as whole:
        text.get_by_role("link", name="show all").click()
    assert whole.value.locator("body").text_content() == long
    with tab.expect_download() as download:
        binary.get_by_role("link", name="download").click()
    assert download.value.path().read_bytes() == b"\xff" * 5


def test_without_the_web_process_nothing_looks_healthy(browser, cluster):
    with web_process(*cluster.addresses) as (process, url), opened(browser, f"{url}/#any") as tab:
        expect(tab.locator("#found h3")).to_have_text("No value")
        process.terminate()
        process.wait()
        expect(tab.locator("#health")).to_have_text("No node responds, because dynafast web cannot be reached")
        expect(tab.locator(HEALTHY)).to_have_count(0)
        expect(tab.locator("#nodes em")).to_have_text(["unknown"] * 4)


def test_an_outage_from_two_nodes_to_all(browser):
    with Cluster(5, regions=["eu", "us"], partitions=8) as cluster, web_of(cluster.addresses[0]) as url:
        eu, us = cluster.region("eu"), cluster.region("us")
        with cluster.client() as client:
            client.put("first", "milk", w=3)
        with opened(browser, url) as tab:
            expect(tab.locator("#rate polyline")).to_have_count(1)
            eu[0].kill()
            eu[1].kill()
            expect(tab.locator("#health")).to_contain_text("Not all keys are served in eu")
            find(tab, "first")
            expect(tab.locator("#found .replicas .same")).to_contain_text("the only copy seen")
            expect(tab.locator("#found .replicas .down")).to_have_count(2)
            await_polls(tab, 1)
            before = load_of(cluster)
            await_polls(tab, 3)
            assert load_of(cluster) == before

            eu[2].kill()
            expect(tab.locator("#health")).to_contain_text("Region eu is cut off or down")
            expect(tab.locator("#regions")).to_contain_text("Region eu is not ready: 0 of 3 hosts up")
            assert httpx.get(f"{url}/ready").status_code == 503

            for node in us:
                node.kill()
            expect(tab.locator("#health")).to_have_text("No node responds")
            expect(tab.locator(HEALTHY)).to_have_count(0)
            assert not re.search("100%|is ready|in sync|None|refused(?!/s)", tab.locator("main").inner_text())
            find(tab, "second")
            expect(tab.locator("#found")).to_have_text("secondCannot be looked up: no node responds")
            find(tab, "first")

            for node in cluster.nodes:
                node.launch()
            expect(tab.locator("#found .values code")).to_have_text("milk")
            expect(tab.locator("#rate polyline")).to_have_count(2)


def test_a_region_that_died_before_the_first_visit_is_named():
    with Cluster(2, regions=["eu", "us"], partitions=8) as cluster, web_of(cluster.addresses[0]) as url:
        cluster.nodes[0].kill()
        assert httpx.get(f"{url}/cluster", timeout=30).json()["region_problem"].startswith("Region eu is cut off")
        assert httpx.get(f"{url}/ready", timeout=30).status_code == 503
