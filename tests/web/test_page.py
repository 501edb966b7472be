"""The live page in a real browser."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from dynafast.protocol import ATOMIC_PREFIX
from dynafast.testing import Cluster
from dynafast.web.view import Ring, State
from tests.cli.large_cluster import status_of
from tests.cluster.load import eventually
from tests.web.browsing import await_polls

WAIT_MS = 20_000


@pytest.fixture
def tab(browser: Browser, page: str) -> Iterator[Page]:
    """An open page on a phone. A failure of its scripts, or a request to another server, fails the test."""
    context = browser.new_context(viewport={"width": 360, "height": 800})
    context.set_default_timeout(WAIT_MS)
    tab = context.new_page()
    problems: list[str] = []
    tab.on("pageerror", lambda error: problems.append(str(error)))
    tab.on("console", lambda message: problems.append(message.text) if message.type == "error" else None)
    tab.on("request", lambda request: None if request.url.startswith((page, "data:")) else problems.append(request.url))
    tab.goto(page)
    yield tab
    assert problems == []
    context.close()


def test_the_page_shows_every_node_and_fits_on_a_phone(tab: Page) -> None:
    expect(tab.locator("#health")).to_have_text("All nodes are up", timeout=WAIT_MS)
    assert tab.locator("#nodes h3").all_inner_texts() == [f"n{number}\nup" for number in (1, 2, 3, 4)]
    expect(tab.locator("#nodes .stored").first).to_contain_text("B free")
    expect(tab.locator("#rate .hint")).to_contain_text(" s, peak")
    assert tab.locator("#ring .node.up").count() == 4
    assert tab.locator("#ring .bands path").count() == 4
    assert tab.evaluate("document.documentElement.scrollWidth") == 360


@pytest.mark.parametrize("width", [360, 390])
def test_large_figures_stay_apart_on_a_phone(tab: Page, width: int) -> None:
    tab.set_viewport_size({"width": width, "height": 800})
    expect(tab.locator("#requests td")).to_have_count(28, timeout=WAIT_MS)
    gaps = tab.evaluate(
        """() => [...document.querySelectorAll("#requests tbody tr")].flatMap((row) => {
            ["123,456", "888 µs", "888 ms", "888 ms"].forEach((text, i) => (row.cells[i + 1].textContent = text));
            const boxes = [...row.cells].map((cell) => {
                const range = new Range();
                range.selectNodeContents(cell);
                return range.getBoundingClientRect();
            });
            const end = row.closest(".panel").getBoundingClientRect().right;
            return boxes.map((box, i) => (boxes[i + 1]?.left ?? end) - box.right);
        })"""
    )
    assert min(gaps) >= 10


def test_the_address_names_a_key_even_if_it_is_not_percent_encoded(cluster: Cluster, tab: Page, page: str) -> None:
    with cluster.client() as client:
        client.put(b"50%", b"ordinary")
        client.atomic.put(b"50%", b"atomic")
        client.atomic.put(b"a b", b"alone")
        replicas = client.ring(ATOMIC_PREFIX + b"a b")["preference"][:3]
    tab.goto(f"{page}/#50%")
    tab.reload()
    expect(tab.locator("#found .values code")).to_have_text(["atomic", "ordinary"], timeout=WAIT_MS)
    tab.goto(f"{page}/#a%20b")
    expect(tab.locator("#found h3")).to_have_text(["Atomic value"], timeout=WAIT_MS)
    expect(tab.locator("#found .values code")).to_have_text("alone")
    expect(tab.locator("#found .replicas .same b")).to_have_text(replicas, timeout=WAIT_MS)


def test_the_first_screen_has_what_an_operator_needs_in_order(cluster: Cluster, tab: Page) -> None:
    tab.set_viewport_size({"width": 1280, "height": 800})
    with cluster.client() as client:
        members = client.status()["members"]
        list(client.get_many([b"<b>hot</b>\n"] * 2000))
    expect(tab.locator("#hot tbody code").first).to_have_text(r"<b>hot</b>\x0a", timeout=WAIT_MS)
    with cluster.client() as client:
        list(client.get_many([b"hotter"] * 6000))
    expect(tab.locator("#hot tbody code").first).to_have_text("hotter", timeout=WAIT_MS)
    expect(tab.locator("#available td")).to_have_text(["100%"] * 4, timeout=WAIT_MS)
    expect(tab.locator("#nodes .stored")).to_contain_text(
        [f"{member['stored_partitions']} partitions" for member in members]
    )
    tops = [tab.locator(f"#{name}").bounding_box()["y"] for name in ("latency", "nodes", "slow", "ring")]
    assert tops == sorted(tops)
    assert tops[2] < 800


def test_the_prefix_with_large_values_leads_and_can_be_opened(cluster: Cluster, tab: Page) -> None:
    with cluster.client(timeout=30) as client:

        def shows(prefix: str) -> bool:
            client.put_many({f"<i>é/13/{number}": bytes(1 << 20) for number in range(8)}, overwrite=True)
            list(client.get_many(["<i>é/2/small"] * 20))
            await_polls(tab, 1)
            return tab.locator("#prefixes tbody code").all_inner_texts()[:1] == [prefix]

        eventually(lambda: shows("<i>é/"), "the prefix leads")
        tab.get_by_role("button", name="<i>é/", exact=True).click()
        eventually(lambda: shows("<i>é/13/"), "the tenant with large values leads")
    expect(tab.locator("#prefixes-note")).to_have_text("Ranked by cost within <i>é/.")
    expect(tab.locator("#clients tbody tr").first).to_contain_text("127.0.0.1")
    assert tab.evaluate("document.documentElement.scrollWidth") == 360
    tab.get_by_role("button", name="Back").click()
    expect(tab.locator("#prefixes-note")).not_to_contain_text("within")


def test_a_limit_is_shown_until_it_is_cleared(cluster: Cluster, tab: Page) -> None:
    with cluster.client(timeout=30) as client:
        client.set_limit("<i>/13/", writes=200, bytes_per_second=5_000_000, duration=7200)
        expect(tab.locator("#limits tbody tr > *")).to_have_text(
            ["<i>/13/", "0 of 200 writes/s, 0 B of 5.0 MB/s, ends in 2 h", "0"], timeout=WAIT_MS
        )
        client.clear_limit("<i>/13/")
    expect(tab.locator("#limits-note")).to_have_text("None are set.", timeout=WAIT_MS)


def test_the_items_of_a_key_are_listed(cluster: Cluster, tab: Page, page: str) -> None:
    with cluster.client() as client:
        client.sorted_map(b"basket").put_many({b"milk": b"1", b"<i>tea</i>": b"2"})
        client.atomic.sorted_map(b"basket")[b"seat"] = b"ada"
    tab.goto(f"{page}/#basket")
    expect(tab.locator("#found h3")).to_have_text(["Items", "Atomic items"], timeout=WAIT_MS)
    expect(tab.locator("#found .values code")).to_have_text(["<i>tea</i>", "2", "milk", "1", "seat", "ada"])
    assert tab.locator("#ring .badges .badge").count() == 3


def test_a_counter_shows_its_count(cluster: Cluster, tab: Page, page: str) -> None:
    with cluster.client() as one, cluster.client() as other:
        one.counter("views").add(2**60)
        other.counter("views").add(1)
    tab.goto(f"{page}/#views")
    expect(tab.locator("#found h3")).to_have_text(["Counter"], timeout=WAIT_MS)
    expect(tab.locator("#found .values code")).to_have_text(str(2**60 + 1))


def test_a_key_is_shown_on_each_of_its_replicas_and_kept_for_one_that_is_down(cluster: Cluster, tab: Page) -> None:
    with cluster.client() as client:
        client.put(b"cart", "Käse".encode())
        first, second, third, fourth = client.ring(b"cart")["preference"]
    tab.get_by_role("textbox", name="Key").fill("cart")
    tab.get_by_role("button", name="Find").click()
    expect(tab.locator("#found .values code")).to_have_text("Käse", timeout=WAIT_MS)
    expect(tab.locator("#found .replicas .same b")).to_have_text([first, second, third], timeout=WAIT_MS)
    assert tab.locator("#ring .badges .badge").count() == 3
    victim = next(node for node in cluster.nodes if node.name == (second if second != "n1" else third))
    victim.kill()
    try:
        with cluster.client() as client:
            client.put(b"cart", b"<b>bread</b>", overwrite=True)
        expect(tab.locator("#found .replicas .fallback")).to_contain_text(f"kept for {victim.name}", timeout=WAIT_MS)
        expect(tab.locator("#found .values code")).to_have_text("<b>bread</b>")  # a value is text, never markup
        expect(tab.locator("#waits")).to_contain_text(f"{victim.name} is not responding")
        expect(tab.locator("#waits")).to_contain_text(f"write for {victim.name} waits at {fourth}")
        expect(tab.locator("#ring .node.down")).to_have_count(1)
    finally:
        victim.start()
    expect(tab.locator("#found .replicas .same b")).to_have_text([first, second, third], timeout=WAIT_MS)
    expect(tab.locator("#waits")).to_have_text("Nothing pending: all replicas are in sync.", timeout=WAIT_MS)


def test_96_workers_are_grouped_by_host(tab):
    seconds = count(1)

    def respond(route):
        status, now = status_of(12, 8, down=["m3", "m10-5"]), next(seconds)
        members, gets = status["members"], status["requests"]["answered"]["get"]
        gets["buckets"] = [now * number for number in gets["buckets"]]
        for member in members:
            member["replaceable"] = not member["alive"]
        told = {member["name"]: status for member in members if member["alive"]}
        ring = Ring("1", [[members[(37 * row + 8 * seat) % 96]["name"] for seat in range(3)] for row in range(1024)])
        route.fulfill(json=State(status["cluster"], members, told, ring, now).shown(""))

    tab.route("**/cluster?*", respond)
    tab.reload()
    expect(tab.locator("#latency b")).to_have_text("295 µs / 327 µs / 38 ms", timeout=WAIT_MS)
    expect(tab.locator("#facts")).to_contain_text("96 nodes on 12 hosts")
    expect(tab.locator("#nodes em")).to_have_text(["up", "up", "not responding", *["up"] * 6, "7 of 8 up", "up", "up"])
    expect(tab.locator("#nodes .workers .down")).to_have_count(9)
    expect(tab.locator("#ring .node")).to_have_count(12)
    expect(tab.locator("#waits li")).to_have_count(4)
    expect(tab.locator("#waits li").first).to_contain_text("dynafast serve --workers 8 --replace m3 --zone a")
    assert tab.evaluate("document.documentElement.scrollWidth") == 360


def test_the_banner_counts_refused_requests(tab):
    def respond(route):
        status = status_of(3, 1) | {"refused": {"count": 600, "age_s": 0}}
        told = {member["name"]: status for member in status["members"]}
        route.fulfill(json=State(status["cluster"], status["members"], told, Ring("1", [list(told)])).shown(""))

    tab.route("**/cluster?*", respond)
    tab.reload()
    banner = "Overloaded: 1,800 requests refused in the last minute"
    expect(tab.locator("#health")).to_have_text(banner, timeout=WAIT_MS)


@pytest.mark.parametrize(
    ("reach", "banner"),
    [
        ({"eu": "eu us", "us": "eu us"}, "All nodes are up"),
        ({"eu": "eu", "us": "us"}, "Region us is cut off from eu"),
        ({"eu": "eu"}, "Region us is cut off or down"),
    ],
)
def test_nodes_are_grouped_by_region_and_the_banner_names_a_cut_one(tab, reach, banner):
    """*reach*: each region that responds, and those that its nodes reach."""

    def seen_from(region):
        rows = [{"name": name, "hosts": 3, "reached": 3 * (name in reach[region])} for name in ("eu", "us")]
        return [row | {"ready": row["reached"] > 0, "lag_seconds": 0.0} for row in rows]

    def respond(route):
        status = status_of(6, 1)
        members = [member | {"region": ("eu", "us")[index % 2]} for index, member in enumerate(status["members"])]
        told = {it["name"]: status | {"regions": seen_from(it["region"])} for it in members if it["region"] in reach}
        state = State(status["cluster"] | {"region": "eu"}, members, told, Ring("1", [list(told)]))
        route.fulfill(json=state.shown(""))

    tab.route("**/cluster?*", respond)
    tab.reload()
    expect(tab.locator("#health")).to_have_text(banner, timeout=WAIT_MS)
    headings = [text.split("\n")[0] for text in tab.locator("#nodes h3").all_inner_texts()]
    assert headings == ["Region eu", "m1-0", "m3-0", "m5-0", "Region us", "m2-0", "m4-0", "m6-0"]
    assert tab.evaluate("document.documentElement.scrollWidth") == 360


def test_a_film_of_a_failed_run_plays_in_one_file(browser: Browser, tmp_path: Path) -> None:
    path = tmp_path / "run.html"
    command = [
        "sim",
        "--scenario",
        "hint-delivered-long-after-a-deletion",
        "--break",
        "reap-targets-only",
        "--html",
        str(path),
    ]
    assert subprocess.run([sys.executable, "-m", "dynafast", *command], check=False).returncode == 1
    with closing(browser.new_context(viewport={"width": 360, "height": 800})) as context:
        tab = context.new_page()
        problems: list[str] = []
        tab.on("pageerror", lambda error: problems.append(str(error)))
        tab.on("console", lambda message: problems.append(message.text))
        tab.on("request", lambda request: problems.append(request.url) if request.url != path.as_uri() else None)
        tab.goto(path.as_uri())
        expect(tab.locator("#verdict")).to_contain_text("Violated invariant")
        before = tab.locator("#clock").inner_text()
        expect(tab.locator("#clock")).not_to_have_text(before)  # it plays by itself
        tab.get_by_role("button", name="Pause").click()
        tab.get_by_role("slider").fill("1000000")
        assert tab.locator("#copies .version").count() > 0
        assert tab.evaluate("document.documentElement.scrollWidth") == 360
        assert problems == []
