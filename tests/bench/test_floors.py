"""``python -m bench floors`` counts what requests do, and measures their floors."""

import json
import os
import signal
import socket
from pathlib import Path

import pytest

from bench import load
from bench.floors import command, server, times
from bench.floors.rows import Count
from bench.publishing import report
from tests.tools import need

SET = b"*3\r\n$3\r\nSET\r\n$5\r\nkey-7\r\n$3\r\ntea\r\n"
GET = b"*2\r\n$3\r\nGET\r\n$5\r\nkey-7\r\n"


def test_no_count_is_below_its_floor_and_the_report_shows_all(tmp_path: Path) -> None:
    need("cc")
    file = tmp_path / "floors.json"
    status = command.run(["--quick", "--json", str(file)])
    found = json.loads(file.read_text())
    assert status == bool(found["missed"])

    counts = {row[0]: Count(*row) for row in found["counts"]}
    for count in counts.values():
        # Two writes can share an fsync on a replica that has fallen behind.
        assert count.measured >= 0.6 * (count.floor or 0), count
    assert counts["Redis GET, 1 node: packets"].measured == 1
    assert counts["Redis SET, 1 node: fsyncs"].measured == pytest.approx(1, abs=0.5)
    assert len(found["times"]) == 20
    assert all(measured > 0 and floor > 0 for _, measured, floor in found["times"])

    page, missing = report.fill_in("<!-- bench: floors -->\n<!-- end -->", tmp_path)
    assert missing == []
    assert all(f"| {row[0]} " in page for row in found["counts"] + found["times"])
    assert all(line in page for line in found["missed"])


def test_a_load_in_which_no_request_has_ended_is_repeated_for_longer(monkeypatch) -> None:
    need("cc")
    monkeypatch.setattr(times, "STALL_MAX_S", 2)
    workload = load.Workload(records=10).only("updates")
    with server.running(1) as servers:
        system = times.System(load.resp([servers.address]), servers.pids)
        assert times._cost_us(system, workload, connections=1, seconds=1e-9) > 0


def test_a_count_above_its_target_is_a_miss() -> None:
    counts = [Count("fsyncs", 3.3, 3.3), Count("packets", 2141, 200)]
    assert command.missed_targets(counts) == ["packets: 2,141.00; the target is at most 200"]


@pytest.mark.parametrize(("sent", "response"), [(SET, b"+OK\r\n"), (GET, b"$3\r\ntea\r\n")], ids=["SET", "GET"])
def test_the_floor_waits_for_a_follower(sent: bytes, response: bytes) -> None:
    need("cc")
    with server.running(3) as servers:
        host, port = servers.address.split(":")
        with socket.create_connection((host, int(port)), timeout=30) as link:
            link.sendall(SET)
            assert link.recv(100) == b"+OK\r\n"
            for pid in servers.pids[:2]:
                os.kill(pid, signal.SIGSTOP)
                os.waitpid(pid, os.WUNTRACED)
            link.sendall(sent)
            link.settimeout(0.2)
            with pytest.raises(TimeoutError):
                link.recv(100)
            link.settimeout(30)
            os.kill(servers.pids[0], signal.SIGCONT)
            assert link.recv(100) == response
