"""Drives the dashboard in a real browser."""

from contextlib import closing, contextmanager

from playwright.sync_api import expect

expect.set_options(timeout=30_000)


@contextmanager
def opened(browser, url, **options):
    """Open the page. A failure of its scripts fails the test."""
    with closing(browser.new_context(viewport={"width": 1280, "height": 800}, **options)) as context:
        tab = context.new_page()
        problems = []
        tab.on("pageerror", lambda error: problems.append(str(error)))
        tab.goto(url)
        yield tab
        assert problems == []


def find(tab, key):
    tab.get_by_role("textbox", name="Key").fill(key)
    tab.get_by_role("button", name="Find").click()
    expect(tab.locator("#found .asked")).to_have_text(key)


def await_polls(tab, count):
    for _ in range(count):
        tab.wait_for_event("response", lambda response: "/cluster?" in response.url)
