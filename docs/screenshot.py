"""Takes the dashboard's screenshot: `make screenshot`. A real cluster, under load, with one node killed.

Needs Chromium.
"""

import random
import shutil
import subprocess
import sys
import threading
from pathlib import Path

from playwright.sync_api import sync_playwright

from dynafast.testing import Cluster

PICTURE = Path(__file__).parent / "static" / "dashboard.png"
KEYS = [b"cart/%d" % number for number in range(5000)]
POPULARITY = [1 / rank for rank in range(1, len(KEYS) + 1)]
VALUE = b"milk, bread, tea"
WATCH_MS = 8000  # for the rates to settle


def _load(cluster: Cluster, done: threading.Event) -> None:
    with cluster.client() as client:
        while not done.wait(0.005):
            (key,) = random.choices(KEYS, POPULARITY)  # noqa: S311 - no secret
            client.put(key, VALUE, context=client.get(key).context)


def _photograph(cluster: Cluster, address: str, chromium: str) -> None:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium)
        page = browser.new_page(viewport={"width": 1440, "height": 840})
        page.goto(f"{address}/#cart/42")
        page.wait_for_timeout(WATCH_MS)
        cluster.nodes[3].kill()
        page.wait_for_timeout(WATCH_MS)
        page.screenshot(path=PICTURE, full_page=True)
        browser.close()


def main() -> None:
    """Write the picture."""
    chromium = shutil.which("chromium") or sys.exit("this needs Chromium: apt-get install chromium")
    with Cluster(5) as cluster:
        with cluster.client() as client:
            client.put_many((key, VALUE) for key in KEYS)
        command = [sys.executable, "-m", "dynafast", "web", "--at", cluster.nodes[0].address, "--listen", "127.0.0.1:0"]
        done = threading.Event()
        load = threading.Thread(target=_load, args=(cluster, done))
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as web:  # noqa: S603 - our own command
            load.start()
            try:
                assert web.stdout is not None
                _photograph(cluster, web.stdout.readline().split()[1], chromium)
            finally:
                done.set()
                load.join()
                web.terminate()


if __name__ == "__main__":
    main()
