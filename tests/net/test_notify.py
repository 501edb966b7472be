"""What the service manager is told, on a real datagram socket."""

import os
import socket
from pathlib import Path

import pytest
from structlog.testing import CapturingLogger

from dynafast.net.notify import notify


@pytest.mark.parametrize("kind", ["path", "abstract"])
def test_a_state_arrives_as_one_datagram(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name = str(tmp_path / "notify") if kind == "path" else f"@dynafast-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(name.replace("@", "\0"))
        manager.settimeout(10)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        notify("RELOADING=1\nMONOTONIC_USEC=7")
        assert manager.recv(100) == b"RELOADING=1\nMONOTONIC_USEC=7"


def test_a_service_manager_that_is_gone_stops_no_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = CapturingLogger()  # where the real log goes depends on earlier tests
    monkeypatch.setattr("dynafast.net.notify.log", log)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    notify("READY=1")
    assert [call.args for call in log.calls] == [("notify.failed",)]
    monkeypatch.delenv("NOTIFY_SOCKET")
    notify("READY=1")
    assert len(log.calls) == 1
