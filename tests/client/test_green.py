"""The blocking client in real programs that gevent or eventlet has patched."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.client.fake import GET, Twist
from tests.client.server import Server

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("when", ["early", "late", "threadless"])
def test_calls_and_timeouts_work_and_block_no_other_greenlet(library: str, when: str) -> None:
    with Server(2) as server:
        for node in server.nodes.values():
            node.rule = lambda item: Twist.MUTE if item[0] == GET and item[2] == b"mute" else None
        addresses = [server.addresses[0].replace("127.0.0.1", "localhost"), server.addresses[1]]
        program = [sys.executable, "-P", Path(__file__).with_name("green.py"), library, when, *addresses]
        done = subprocess.run(program, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == "done\n", done.stderr
