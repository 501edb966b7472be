"""`dynafast.testing`: what it does when nodes do not come up, and that nothing is left behind, whatever happens."""

import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from dynafast import Client, testing
from dynafast.errors import ConfigError
from dynafast.testing import Cluster, ClusterError
from dynafast.testing.deadline import Deadline
from tests.client.server import wait_until

# A node that says it is ready, writes its process id to its log, and does nothing more.
IDLE = "import os, sys, time; print(os.getpid(), file=sys.stderr); print('ready n 127.0.0.1:1 cluster=0', flush=True)"


def pretend(monkeypatch: pytest.MonkeyPatch, code: str) -> None:
    monkeypatch.setattr(testing, "COMMAND", (sys.executable, "-c", code))


@pytest.fixture
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Where temporary folders are made; nothing may be left there."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    yield tmp_path
    assert list(tmp_path.iterdir()) == []


def is_alive(pid: int) -> bool:
    """Whether the process runs; one that nobody has waited for yet does not."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_node_that_ends_at_once_is_an_error_with_its_last_words(monkeypatch: pytest.MonkeyPatch, folders: Path) -> None:
    pretend(monkeypatch, "import sys; sys.exit('the disk is full')")
    with (
        pytest.raises(ClusterError, match=r"(?s)n1 exited with status 1 before it was ready.*the disk is full"),
        Cluster(),
    ):
        pass


def test_a_variable_names_the_python_of_nodes_and_of_init(monkeypatch, tmp_path):
    python = tmp_path / "python"
    python.write_text('#!/bin/sh\necho "ran $4" >&2\nexit 3\n')
    python.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DYNAFAST_NODE_PYTHON", "./python")
    for options, ran in (([], "serve"), (["--listen", "127.0.0.1:0"], "init")):
        with pytest.raises(ClusterError, match=f"ran {ran}"), Cluster(1, options=options):
            pass
    python.unlink()
    with pytest.raises(ConfigError, match=r"DYNAFAST_NODE_PYTHON must name .*'\./python'"):
        Cluster()


def test_node_that_is_never_ready_is_an_error(monkeypatch: pytest.MonkeyPatch, folders: Path) -> None:
    pretend(monkeypatch, "import signal; print('starting', flush=True); signal.pause()")
    with pytest.raises(ClusterError, match="n1 was not ready within 0 s"), Cluster(start_timeout_s=0.3):
        pass


@pytest.mark.parametrize(("event", "periods"), [("seats.taken", 10), ("peer.unreachable", 1)])
def test_a_start_is_awaited_while_it_makes_progress_up_to_a_bound(monkeypatch, tmp_path, event, periods):
    clock = Mock(monotonic=Mock(return_value=0))
    monkeypatch.setattr("dynafast.testing.deadline.time", clock)
    (tmp_path / "n2").mkdir()
    deadline = Deadline(tmp_path, 30)
    while left_s := deadline.left_s():
        with (tmp_path / "n2" / "log").open("a") as log:
            print(f"level=info event={event} count=1", file=log)
        clock.monotonic.return_value += left_s
    assert clock.monotonic() == 30 * periods
    assert str(deadline) == f"within {30 * periods} s"


def test_cluster_that_does_not_answer_is_an_error(monkeypatch: pytest.MonkeyPatch, folders: Path) -> None:
    pretend(monkeypatch, f"{IDLE}; import signal; signal.pause()")

    class Impatient(Cluster):
        def wait_until_up(self):
            self.start_timeout_s = 0.3  # only now: the processes may take longer to start
            super().wait_until_up()

    with pytest.raises(ClusterError, match=r"the cluster was not up within 0 s: n1: 127.0.0.1:1: Connection refused"):
        Impatient().__enter__()


def test_folder_of_the_caller_is_kept(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    pretend(monkeypatch, "import sys; sys.exit('no')")
    with pytest.raises(ClusterError), Cluster(folder=tmp_path):
        pass
    assert (tmp_path / "n1" / "log").read_text() == "no\n"


def test_cluster_outside_its_context_is_an_error() -> None:
    with pytest.raises(ClusterError, match="with statement"):
        _ = Cluster().folder


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nodes_and_folder_are_gone_when_the_testing_process_dies(folders: Path, number: signal.Signals) -> None:
    code = f"""
import signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # a parent may have it ignored
from dynafast import testing
testing.COMMAND = (sys.executable, "-c", "{IDLE}; import signal; signal.pause()")
with testing.Cluster(): pass
"""

    def pids() -> list[int]:
        logs = [log.read_text() for log in folders.glob("*/*/log")]
        return [int(text) for text in logs if text.endswith("\n")]

    with subprocess.Popen(
        [sys.executable, "-c", code], env={**os.environ, "TMPDIR": str(folders)}, stderr=subprocess.DEVNULL
    ) as process:
        try:
            wait_until(lambda: len(pids()) == 3, "three nodes have started")
            nodes = pids()
            assert all(map(is_alive, nodes))
        finally:
            process.send_signal(number)
    wait_until(lambda: not any(map(is_alive, nodes)), "the nodes are gone")
    wait_until(lambda: list(folders.iterdir()) == [], "the directory is gone")


FORKING = f"""
import os, signal, sys
from dynafast import testing
testing.COMMAND = (sys.executable, "-c", "{IDLE}; import signal; signal.pause()")
testing.Cluster.wait_until_up = lambda _: None
with testing.Cluster(1) as cluster:
    if not os.fork():
        sys.exit()  # passes through the with statement
    os.wait()
    assert cluster.nodes[0].running and cluster.folder.exists()
    if not os.fork():
        sys.stdin.read()  # outlives its parent, as the worker of a pool may
        os._exit(0)
    print(cluster.nodes[0].pid, flush=True)
    if sys.argv[1] == "terminated":
        os.kill(cluster._reaper._process.pid, signal.SIGTERM)
        os.kill(os.getpid(), signal.SIGTERM)
"""


@pytest.mark.parametrize(("end", "status"), [("done", 0), ("terminated", -signal.SIGTERM)])
def test_forked_children_neither_end_the_cluster_nor_keep_it(folders, end, status):
    command, environment = [sys.executable, "-c", FORKING, end], {**os.environ, "TMPDIR": str(folders)}
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        node = int(process.stdout.readline())
        assert process.wait(30) == status
        wait_until(lambda: not is_alive(node) and list(folders.iterdir()) == [], "all is gone")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("place", ["first", "last"])
def test_interrupt_amid_the_start_of_a_process_leaves_none(
    monkeypatch: pytest.MonkeyPatch, folders: Path, place: str, number: signal.Signals
) -> None:
    """Ctrl-C comes when the process is there and its maker does not know it yet."""
    pretend(monkeypatch, "import signal; signal.pause()")
    start = subprocess.Popen
    started = []

    def interrupted(*arguments: Any, **options: Any) -> Any:
        process = start(*arguments, **options)
        started.append(process)
        if len(started) == (1 if place == "first" else 2):  # the reaper, a node
            signal.raise_signal(number)
        return process

    monkeypatch.setattr(subprocess, "Popen", interrupted)
    before = signal.signal(number, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt), Cluster(1):
            pass
        assert signal.getsignal(number) is signal.default_int_handler
        assert [process.poll() is None for process in started] == [False] * len(started)
    finally:
        signal.signal(number, before)
        for process in started:
            process.kill()
            process.wait()


def test_node_is_waited_for_wiped_and_replaced(monkeypatch: pytest.MonkeyPatch, folders: Path) -> None:
    """What `Node` and `Cluster` do with processes; that a cluster agrees is for tests with real nodes."""
    pretend(monkeypatch, f"import sys; print(sys.argv, file=sys.stderr); {IDLE}; sys.exit(7)")
    monkeypatch.setattr(Cluster, "wait_until_up", lambda _: None)
    with Cluster(2) as cluster:
        first, second = cluster.nodes
        assert second.wait() == 7
        with pytest.raises(ClusterError, match="n2 was not started"):
            second.wait()
        (second.folder / "data").mkdir()
        second.wipe()
        assert not (second.folder / "data").exists()
        assert first.wait() == 7
        instead = cluster.add_node("--weight", "2", replace="n2")
        assert [node.name for node in cluster.nodes] == ["n1", "n2"]
        assert instead.folder != second.folder
        assert "'--weight', '2', '--replace', 'n2', '--join', '127.0.0.1:1'" in instead.log
        assert cluster.launch_node().name == "n4"
        with pytest.raises(ClusterError, match="n9 cannot be replaced: it is not a node"):
            cluster.add_node(replace="n9")


def test_running_node_is_not_replaced_wiped_or_waited_for_for_ever(
    monkeypatch: pytest.MonkeyPatch, folders: Path
) -> None:
    pretend(monkeypatch, f"{IDLE}; import signal; signal.pause()")
    monkeypatch.setattr(Cluster, "wait_until_up", lambda _: None)
    with Cluster(1) as cluster:
        for attempt in (lambda: cluster.add_node(replace="n1"), cluster.nodes[0].wipe):
            with pytest.raises(ClusterError, match="running"):
                attempt()
        with pytest.raises(ClusterError, match="n1 did not exit within 0 s"):
            cluster.nodes[0].wait(0.1)
        assert cluster.nodes[0].running


def test_cluster_that_is_never_clean_is_an_error_that_says_what_is_amiss(
    monkeypatch: pytest.MonkeyPatch, folders: Path
) -> None:
    found = {"partitions": 64, "divergent": [3], "unreachable": [], "hints": 0}
    monkeypatch.setattr(Client, "check", lambda *_, **__: found)
    pretend(monkeypatch, f"{IDLE}; import signal; signal.pause()")
    monkeypatch.setattr(Cluster, "wait_until_up", lambda _: None)
    with Cluster(1) as cluster:
        with pytest.raises(ClusterError, match=r"not clean within 0 s: .*'divergent': \[3\]"):
            cluster.wait_until_clean(0.1)
        found["divergent"] = []
        assert cluster.wait_until_clean(0.1) == found


def test_cluster_is_started_from_any_thread(monkeypatch: pytest.MonkeyPatch, folders: Path) -> None:
    pretend(monkeypatch, "import sys; sys.exit('no')")
    errors = []

    def enter() -> None:
        try:
            Cluster().__enter__()
        except ClusterError as error:
            errors.append(str(error))

    thread = threading.Thread(target=enter)
    thread.start()
    thread.join()
    assert [error.split(" before")[0] for error in errors] == ["n1 exited with status 1"]


def test_the_options_of_a_test_win_over_those_of_the_cluster() -> None:
    with Cluster(1, partitions=8, options=["--durability=interval"]) as cluster, cluster.client() as client:
        assert client.status(config=True)["config"]["durability"]["value"] == "interval"
