"""Real processes that fail under load: killed, frozen, restarted, wiped, out of disk. No acknowledged write is lost."""

import contextlib
import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from dynafast import Client
from dynafast.testing import Cluster, ClusterError
from tests.cluster.load import Load, eventually, hints_for
from tests.storage.disks import small_disk


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_node_that_is_away_under_load_gets_its_writes_as_hints(tmp_path: Path, fault: str) -> None:
    """Its place is taken by others, and no request fails; what they kept for it is delivered when it is back."""
    with Cluster(5, folder=tmp_path) as cluster:
        victim = cluster.nodes[2]
        with Load(cluster) as load:
            load.more(100)
            getattr(victim, fault)()
            load.more(100)
            eventually(lambda: hints_for(cluster, victim.name) > 20, "writes are kept for the node that is away")
            victim.start() if fault == "kill" else victim.resume()
            load.more(100)
        cluster.wait_until_clean()
        assert hints_for(cluster, victim.name) == 0
        load.assert_nothing_lost()
        assert load.failures == []


def test_rolling_restart_of_all_five_without_a_failed_request(tmp_path: Path) -> None:
    with Cluster(5, r=2, w=2, folder=tmp_path) as cluster:
        with Load(cluster) as load:
            for node in cluster.nodes:
                load.more(50)
                node.stop()
                node.start()
                cluster.wait_until_up()
            load.more(50)
        cluster.wait_until_clean()
        load.assert_nothing_lost()
        assert load.failures == []


def test_wiped_node_is_refused_under_its_name_and_may_take_its_own_place(tmp_path: Path) -> None:
    with Cluster(4, folder=tmp_path) as cluster:
        victim = cluster.nodes[2]
        with Load(cluster) as load:
            load.more(100)
            victim.kill()
            victim.wipe()
            load.more(50)
            with pytest.raises(ClusterError, match=r"(?s)n3 exited with status 4.*name-taken"):
                victim.start()
            cluster.add_node(replace="n3")
            load.more(50)
        cluster.wait_until_clean()
        load.assert_nothing_lost()
        assert load.failures == []
        with cluster.client() as client:
            members = client.status()["members"]
        assert [(row["name"], row["status"]) for row in members] == [(f"n{number}", "up") for number in range(1, 5)]


@pytest.mark.parametrize("starts", [1, 3])
def test_folder_restored_from_an_old_copy_serves_nothing(tmp_path: Path, starts: int) -> None:
    """It would answer without what it has acknowledged since, and bring back what was deleted. It says so and ends."""
    with Cluster(4, folder=tmp_path) as cluster, cluster.client() as client:
        node = cluster.nodes[2]
        node.stop()
        shutil.copytree(node.folder / "data", tmp_path / "copy")
        for _ in range(starts - 1):
            node.start()
            node.stop()
        node.start()
        for number in range(50):
            client.put(b"%d" % number, b"v")
        node.stop()
        node.wipe()
        shutil.copytree(tmp_path / "copy", node.folder / "data")
        node.launch()
        assert node.wait(30) == 4
        assert "dynafast: stale-generation: this directory is an old copy" in node.log
        assert all(client.get(b"%d" % number).value == b"v" for number in range(50))


def test_copy_of_a_folder_that_is_started_aside_ends_and_its_node_goes_on(tmp_path: Path) -> None:
    with Cluster(3, folder=tmp_path) as cluster, cluster.client() as client:
        live = cluster.nodes[0]
        shutil.copytree(live.folder / "data", tmp_path / "copy")
        client.put(b"k", b"v")
        command = [*cluster.command, "--data", str(tmp_path / "copy"), "--listen", "127.0.0.1:0"]
        copy = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        assert copy.returncode == 4
        assert (
            f"dynafast: alive: this directory is a copy: the original node is still running at {live.address}"
            in copy.stderr
        )
        assert live.running
        assert client.get(b"k", r=3).value == b"v"


def test_nodes_that_all_come_back_at_new_addresses_find_each_other(tmp_path: Path) -> None:
    with Cluster(3, folder=tmp_path) as cluster, contextlib.ExitStack() as old_ports:
        with cluster.client() as client:
            client.put(b"k", b"v", w=3)
        before = cluster.addresses
        for node in cluster.nodes:
            node.stop()
            held = old_ports.enter_context(socket.socket())  # or the system may hand this port out again
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind(("127.0.0.1", int(node.address.rpartition(":")[2])))
            node.address = ""
        first, *others = cluster.nodes
        first.start()
        for node in others:
            node.options += ("--join", first.address)
            node.launch()
        for node in others:
            node.await_ready()
        assert not {*before} & {*cluster.addresses}
        cluster.wait_until_up()
        with cluster.client() as client:
            assert client.get(b"k", r=3).value == b"v"


def warnings_of(cluster: Cluster, name: str) -> list[str]:
    """Return what the first node's status warns of at the node of that name."""
    with cluster.client() as client:
        members = client.status(at=cluster.nodes[0].address)["members"]
    return next(row["warnings"] for row in members if row["name"] == name)


def fill(disk: Path) -> Path:
    """Leave no byte free, and return the file that takes them."""
    ballast = disk / "ballast"
    with contextlib.suppress(OSError), ballast.open("wb", buffering=0) as file:
        while file.write(bytes(4096)):
            pass
    return ballast


def test_node_with_a_full_disk_takes_no_writes_and_recovers_when_there_is_room(tmp_path: Path) -> None:
    """Its peers take them meanwhile, so that no request fails."""
    with small_disk(tmp_path / "n2" / "data") as disk, Cluster(5, folder=tmp_path) as cluster:
        node = cluster.nodes[1]
        assert node.folder == disk.parent  # the log stays outside: it has to tell of the full disk
        with Load(cluster, size=2000) as load:
            load.more(100)
            ballast = fill(disk)
            eventually(lambda: hints_for(cluster, node.name) > 20, "writes are kept for the node that takes none")
            assert node.running
            eventually(lambda: warnings_of(cluster, node.name) != [], "another node's status warns of the full disk")
            assert node.log.count("event=store.full") == 1, "logged once, not for each write"
            load.more(100)
            with Client([node.address]) as client:
                assert client.get(b"once/0/1").found, "a full disk can be read"
            ballast.unlink()
            load.more(100)
        assert os.statvfs(disk).f_bavail > 0
        cluster.wait_until_clean()
        load.assert_nothing_lost()
        assert load.failures == []
