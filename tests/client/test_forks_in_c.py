"""A connection belongs to the process that opened it, even if the fork runs none of Python's hooks."""

import os
import subprocess
import sys

import pytest

from dynafast import Client
from tests.client.forking import KEYS
from tests.client.server import Server
from tests.sources import ROOT
from tests.tools import need

NO_WIPED_PAGES = "int madvise(void *page, unsigned long size, int advice) { return %d; }"


def run(name, **variables):
    with Server() as server:
        with Client(server.addresses) as client:
            assert not client.put_many({key: key for key in KEYS})
        command = [sys.executable, "-m", "tests.client.forking", name, server.addresses[0]]
        subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=True, timeout=120)


@pytest.mark.parametrize(
    "name",
    [
        "children_and_grandchildren",
        "threads_that_begin_together",
        "child_that_only_closes",
        "lock_held_at_the_fork",
        "fork_in_the_function_of_an_update",
        "daemon_that_reuses_the_descriptors",
        "inherited_event_loop",
        "numbers_of_processes",
    ],
)
def test_each_process_has_its_own_connections(name):
    run(name)


@pytest.mark.skipif(sys.platform != "linux", reason="needs LD_PRELOAD")
@pytest.mark.parametrize("result", [-1, 0], ids=["an old kernel", "an emulator that ignores advice"])
def test_a_fork_is_noticed_without_pages_that_are_wiped(tmp_path, result):
    need("cc")
    library = tmp_path / "madvise.so"
    command = ["cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-"]
    subprocess.run(command, input=NO_WIPED_PAGES % result, text=True, check=True)
    run("children_and_grandchildren", LD_PRELOAD=f"{os.environ.get('LD_PRELOAD', '')} {library}")
