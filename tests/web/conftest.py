"""A real cluster with ``dynafast web`` in front of it."""

import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import httpx
import pytest

from dynafast.testing import Cluster


@contextmanager
def web_of(*addresses: str, options: Sequence[object] = ()) -> Iterator[str]:
    """Run ``dynafast web`` with more *options*; the result is the address of the page."""
    with web_process(*addresses, options=options) as (_, address):
        yield address


@contextmanager
def web_process(*addresses: str, options: Sequence[object] = ()) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Do as `web_of`; the result also has the process."""
    at = [part for address in addresses for part in ("--at", address)]
    command = [sys.executable, "-m", "dynafast", "web", *at, "--listen", "127.0.0.1:0", *map(str, options)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            ready = process.stdout.readline()
            assert ready.startswith(("ready http://127.0.0.1:", "ready https://127.0.0.1:")), ready
            yield process, ready.split()[1]
        finally:
            process.terminate()
    assert process.returncode == 0


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(4, options=["--redis", "127.0.0.1:0"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def page(cluster: Cluster) -> Iterator[str]:
    with web_of(cluster.nodes[0].address) as address:
        yield address


@pytest.fixture(scope="module")
def http(page: str) -> Iterator[httpx.Client]:
    with httpx.Client(base_url=page, timeout=20) as client:
        yield client


@pytest.fixture(scope="module")
def browser():
    from playwright.sync_api import sync_playwright  # here: the quick tests run without it

    path = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
    assert path, "these tests need Chromium: apt-get install chromium"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
        yield browser
        browser.close()
