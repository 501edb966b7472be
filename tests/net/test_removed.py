"""A node that was told of its removal never serves again, and gives no service manager a reason to restart it."""

import configparser
import socket
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection

import pytest

from dynafast.config import load
from dynafast.errors import RefusedError
from dynafast.net.removed import is_permanent
from dynafast.net.roster import Member, Roster
from tests.cluster.load import eventually, free_address
from tests.packaging.deployed import DEADLINE_S, PACKAGING, running

TOLD_WITH_A_FULL_DISK = """
import sys
from dynafast.cli.main import main
from dynafast.core.node import Node

def tick(node):
    if node.ended is None:
        store = node.cluster.store
        store._cramped, store._allowed, store._granted = True, 0, 0
        node.cluster.end("removed")

Node.tick = tick
sys.exit(main(sys.argv[1:]))
"""


@pytest.fixture(scope="module")
def serve(tmp_path_factory):
    """The arguments that start a removed node."""
    words = ["serve", "--data", str(tmp_path_factory.mktemp("data")), "--partitions", "8", "--listen", free_address()]
    command = [sys.executable, "-c", TOLD_WITH_A_FULL_DISK, *words]
    told = subprocess.run(command, capture_output=True, text=True, check=False, timeout=DEADLINE_S)
    assert (told.returncode, "what=removal" in told.stderr) == (4, True), told.stderr
    return words


def test_it_refuses_to_start(serve, tmp_path):
    with running(serve, {}, tmp_path / "log") as process:
        assert process.wait(DEADLINE_S) == 4
    assert "removed: this node was removed from its cluster" in (tmp_path / "log").read_text()


def test_it_exits_with_a_status_after_which_systemd_does_not_restart_it(serve, tmp_path):
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(PACKAGING / "dynafast.service")
    name, value = unit["Service"]["Environment"].split("=")
    with running(serve, {name: value}, tmp_path / "log") as process:
        assert str(process.wait(DEADLINE_S)) in unit["Service"]["RestartPreventExitStatus"].split()
    assert "was removed from its cluster" in (tmp_path / "log").read_text()


def test_it_can_idle_and_respond_only_to_probes(serve, tmp_path):
    health = free_address()
    with running([*serve, "--health", health, "--if-removed", "idle"], {}, tmp_path / "log") as process:
        eventually(lambda: "node.idle" in (tmp_path / "log").read_text(), "the node idles", within_s=DEADLINE_S)
        for path, status in ("/live", 200), ("/ready", 503):
            with closing(HTTPConnection(health, timeout=DEADLINE_S)) as probe:
                probe.request("GET", path)
                with probe.getresponse() as response:
                    assert response.status == status
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(tuple(serve[-1].split(":")))
        process.terminate()
        assert process.wait(DEADLINE_S) == 0


def test_other_refusals_are_not_permanent(tmp_path):
    assert not is_permanent(RefusedError("a copy runs", code="alive"), load({"data": str(tmp_path)}, environ={}))


@pytest.mark.parametrize(("gone", "expected"), [([True, True], True), ([True, False], False), ([], False)])
def test_a_supervisor_is_restarted_until_all_its_workers_are_gone(tmp_path, gone, expected):
    roster = Roster(folder=tmp_path, name="n1", host="n1")
    for index, is_gone in enumerate(gone):
        roster.members[index] = Member(gone=is_gone)
        (tmp_path / str(index)).mkdir()
        (tmp_path / str(index) / "CURRENT").touch()
    roster.save()
    settings = load({"data": str(tmp_path), "workers": "2"}, environ={})
    assert is_permanent(RefusedError("worker n1-0 was removed", code="removed"), settings) is expected
