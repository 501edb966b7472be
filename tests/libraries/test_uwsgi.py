"""The client and its sessions under a real uWSGI, which forks in C and by default runs none of Python's hooks."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from dynafast.testing import Cluster

UWSGI = Path(sys.executable).with_name("uwsgi")
WORKERS, USERS, VISITS, VISITS_MAX = 4, 8, 25, 2_000


@pytest.fixture(params=[[], ["--threads=3"]], ids=["defaults", "threads"])
def site(request):
    with Cluster(1, partitions=8) as cluster, socket.create_server(("127.0.0.1", 0)) as listener:
        command = [UWSGI, "--master", f"--processes={WORKERS}", f"--http-socket=fd://{listener.fileno()}"]
        command += [f"--virtualenv={sys.prefix}", f"--wsgi-file={Path(__file__).with_name('uwsgi_site.py')}"]
        server = subprocess.Popen(
            [*command, "--need-app", "--disable-logging", *request.param],
            env=os.environ | {"SITE_NODE": cluster.addresses[0]},
            stdin=subprocess.DEVNULL,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()


def test_each_user_gets_their_own_session_and_value(site):
    workers = set()

    def browse(user):
        headers = {"Connection": "close"}  # uWSGI closes each connection without saying so
        with httpx.Client(base_url=site, headers=headers, timeout=60, trust_env=False, verify=False) as browser:
            browser.post(f"/login/{user}").raise_for_status()
            for visit in range(VISITS_MAX):
                shown = browser.get("/profile").raise_for_status().json()
                assert (shown["user"], shown["profile"]) == (user, f"profile of {user}")
                workers.add(shown["worker"])
                if visit >= VISITS and len(workers) == WORKERS:
                    break
            return browser.cookies["session"]

    with ThreadPoolExecutor(USERS) as pool:
        sessions = set(pool.map(browse, [f"user{number}" for number in range(USERS)]))
    assert (len(workers), len(sessions)) == (WORKERS, USERS)
