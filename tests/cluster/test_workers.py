"""``serve --workers`` with real processes: several nodes on one machine that are started and stopped as one."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from dynafast import Client
from dynafast.errors import DynafastError
from dynafast.testing import COMMAND
from tests.cluster.load import eventually
from tests.cluster.workers import DEADLINE_S, Crew, running

KEYS = [b"k%d" % number for number in range(50)]


def is_clean(addresses: list[str]) -> bool:
    with Client(addresses) as client, contextlib.suppress(DynafastError):
        check = client.check()
        return not (check["divergent"] or check["unreachable"] or check["hints"])
    return False


def complaint(folder: Path, *options: str) -> tuple[int, str]:
    """Run a ``serve`` that ends by itself; return its status, and the last line on stderr."""
    done = subprocess.run(
        [*COMMAND, "--data", str(folder), "--listen", "127.0.0.1:0", *options],
        capture_output=True,
        timeout=DEADLINE_S,
        check=False,
        text=True,
    )
    return done.returncode, done.stderr.splitlines()[-1]


def test_workers_serve_as_one_and_one_that_is_killed_comes_back(tmp_path: Path) -> None:
    with running(tmp_path, "--partitions", "16", "--resp", "127.0.0.1:0", "--redis", "127.0.0.1:0") as crew:
        for index, key in enumerate(KEYS):
            with Client([crew.addresses[index % 2]]) as client:
                client.put(key, key)
        with Client(crew.addresses) as client:
            members = client.status()["members"]
            config = client.status(at=crew.addresses[1], config=True)["config"]
        assert {(member["name"], member["host"]) for member in members} == {("crew-0", "crew"), ("crew-1", "crew")}
        assert all(member["partitions"] for member in members), "both have a share"
        assert config["workers"] == {"value": 2, "source": "flag"}
        assert config["data"]["value"] == str(crew.folder / "1")
        for address in crew.resp:
            host, port = address.rsplit(":", 1)
            with socket.create_connection((host, int(port)), timeout=DEADLINE_S) as redis:
                redis.sendall(b"GET k0\r\n")
                assert redis.recv(100) == b"$2\r\nk0\r\n"
        assert len(crew.redis) == 2
        for count, address in enumerate(crew.redis, 1):
            host, port = address.rsplit(":", 1)
            with socket.create_connection((host, int(port)), timeout=DEADLINE_S) as redis:
                redis.sendall(b"HINCRBY hash field 1\r\n")
                assert redis.recv(100) == b":%d\r\n" % count

        os.kill(crew.pids(1)[0], signal.SIGKILL)
        os.kill(crew.pids(0)[0], signal.SIGTERM)  # in good order, and yet not what it was told to do
        eventually(lambda: crew.log.count("event=worker.ready") == 4, "the workers did not come back")
        assert [len(crew.pids(worker)) for worker in (0, 1)] == [2, 2]
        eventually(lambda: is_clean(crew.addresses), "check was not clean")
        for address in crew.addresses:
            with Client([address]) as client:
                assert [client.get(key).value for key in KEYS] == KEYS

        assert crew.stop() == 0
        assert crew.alive() == []
        assert crew.log.count("event=stop.drained") == 3, "one of them before"


def test_a_folder_of_workers_starts_again_with_all_of_them_and_not_otherwise(tmp_path: Path) -> None:
    with running(tmp_path, "--partitions", "16") as crew:
        with Client(crew.addresses) as client:
            for key in KEYS:
                client.put(key, key)
            before = client.status()["cluster"]["id"], crew.addresses
        assert crew.stop() == 0
        for options, sentence in (
            ((), "was made by serve --workers: give --workers"),
            (("--workers", "1"), "workers must be at least 2"),
            (("--workers", "2", "--name", "other"), "name must stay 'crew'"),
        ):
            status, said = complaint(crew.folder, *options)
            assert (status, sentence in said) == (2, True), said
        crew.start()
        with Client(crew.addresses) as client:
            assert (client.status()["cluster"]["id"], crew.addresses) == before
            assert [client.get(key).value for key in KEYS] == KEYS
    status, said = complaint(crew.folder / "0", "--workers", "2")
    assert status == 2
    assert "has the data of one node: leave --workers out" in said


@pytest.mark.parametrize("replicas", ["1", "3"])
def test_a_worker_that_leaves_hands_over_and_the_other_goes_on(tmp_path: Path, replicas: str) -> None:
    with running(tmp_path, "--partitions", "16", "--replicas", replicas) as crew:
        with Client(crew.addresses) as client:
            for key in KEYS:
                client.put(key, key)
            client.leave("crew-1")
        eventually(lambda: "event=worker.left" in crew.log, "it did not leave")
        with Client(crew.addresses[:1]) as client:
            assert [client.get(key).value for key in KEYS] == KEYS
        assert len(crew.pids(1)) == 1
        assert crew.stop() == 0


def test_a_reload_ends_no_worker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "manager"))
    with running(tmp_path, "--partitions", "16") as crew:
        for pid in (crew.process.pid, *crew.alive()):
            os.kill(pid, signal.SIGHUP)
        assert crew.stop() == 0
        assert (crew.log.count("event=worker.started"), crew.log.count("event=stop.drained")) == (2, 2)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGHUP])
def test_workers_do_not_outlive_their_supervisor(tmp_path: Path, number: signal.Signals) -> None:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # a child would inherit that nohup, or an earlier test, ignores it
    with running(tmp_path, "--partitions", "16") as crew:
        assert len(crew.alive()) == 2
        crew.process.send_signal(number)
        crew.process.wait(DEADLINE_S)
        eventually(lambda: not crew.alive(), "workers are left")
        assert crew.log.count("event=stop.drained") == 2


def test_a_port_that_is_taken_ends_all_with_one_line(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        crew = Crew(tmp_path, "--partitions", "16", "--resp", f"127.0.0.1:{port}")
        try:
            crew.launch()
            assert crew.process.wait(DEADLINE_S) == 2
        finally:
            crew.end()
        assert crew.alive() == []
        assert crew.log.splitlines()[-1].startswith(f"dynafast: worker crew-0: resp: cannot listen on 127.0.0.1:{port}")


def test_workers_take_no_modules_from_the_current_folder(tmp_path: Path) -> None:
    """As the command itself: only ``python -m`` looks there."""
    (tmp_path / "json.py").write_text("raise SystemExit(9)")
    command = [sys.executable, "-P", *COMMAND[1:]]
    options = ["--data", "d", "--name", "w", "--listen", "127.0.0.1:0", "--workers", "1", "--partitions", "16"]
    with subprocess.Popen([*command, *options], cwd=tmp_path, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"created")
        process.send_signal(signal.SIGTERM)
        assert process.wait(DEADLINE_S) == 0
