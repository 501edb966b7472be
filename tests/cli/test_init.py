"""``dynafast init``: the explicit creation of a cluster. tests/packaging serves what it creates."""

from pathlib import Path

import pytest

from dynafast.cli.main import Exit
from dynafast.security.authority import Authority
from dynafast.testing import Cluster
from tests.cli.conftest import Command
from tests.cluster.load import free_address
from tests.packaging.deployed import DEADLINE_S, running


def serve_error(tmp_path: Path, *words: str) -> str:
    """Return what a node prints that refuses to start."""
    with running(["serve", "--data", str(tmp_path / "data"), *words], {}, tmp_path / "log") as process:
        assert process.wait(DEADLINE_S) == Exit.USAGE
    return (tmp_path / "log").read_text()


def test_init_keeps_the_cluster_settings_and_runs_once(run: Command, tmp_path: Path) -> None:
    data = str(tmp_path / "data")
    cluster = run("init", "--data", data, "--partitions", "8").out.decode().removeprefix("created cluster ").strip()
    again = run("init", "--data", data)
    assert (again.status, f"already belongs to cluster {cluster}:" in again.err) == (Exit.USAGE, True)
    assert "partitions" in serve_error(tmp_path, "--listen", "127.0.0.1:0", "--partitions", "16")


def test_init_refuses_while_a_seed_is_serving(run: Command, tmp_path: Path) -> None:
    with Cluster(1, partitions=8) as cluster:
        done = run("init", "--data", str(tmp_path), "--join", free_address(), "--join", cluster.addresses[0])
        assert (done.status, f"already runs at {cluster.addresses[0]}" in done.err) == (Exit.USAGE, True)


def test_init_is_no_way_around_access_control(run: Command, tmp_path: Path) -> None:
    data = str(tmp_path / "data")
    assert "--trusted-network" in run("init", "--data", data, "--listen", "192.0.2.1:7411").err
    assert run("init", "--data", data, "--certs", str(Authority.create(tmp_path / "keys").node("n1"))).status == 0
    assert "was protected" in serve_error(tmp_path, "--listen", "127.0.0.1:0")


@pytest.mark.slow
@pytest.mark.parametrize("workers", [[], ["--workers", "2"]], ids=["node", "workers"])
def test_a_cluster_that_was_created_unasked_yields_its_address(tmp_path: Path, workers: list[str]) -> None:
    """The first node restarts while its disk is not mounted."""
    with Cluster(2, partitions=8, folder=tmp_path) as cluster:
        first, second = cluster.nodes
        first.stop()
        first.wipe()
        first.options += tuple(workers)
        first.launch()
        assert first.wait(DEADLINE_S) == Exit.REFUSED
        assert "another cluster has a member at" in first.log

        second.stop()
        first.launch()
        assert first.wait(DEADLINE_S) == Exit.REFUSED, "it must not serve until the next call"
        first.options += ("--listen", "127.0.0.2:0")
        first.start()


def test_a_node_that_is_its_only_seed_does_not_create_a_cluster(tmp_path: Path) -> None:
    address = free_address()
    assert "disk is mounted" in serve_error(tmp_path, "--listen", address, "--join", address)
