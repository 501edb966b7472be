"""Clusters in the data formats 2, 3 and 4 open whole, by either way that the manual gives."""

import lzma
import os
import pickle
import subprocess
import tarfile

import pytest

from dynafast import RefusedError
from dynafast.protocol import RESERVED_PREFIX
from dynafast.testing import COMMAND, Cluster
from tests.upgrade import releases
from tests.upgrade.machines import Machines
from tests.upgrade.releases import SAVED

EXIT_S = 60.0


def unpacked(data_format, folder):
    """Return the machines of a saved cluster, and what they hold."""
    saved = SAVED / f"cluster-{data_format}"
    with tarfile.open(saved / "cluster.tar.xz") as archive:
        archive.extractall(folder, filter="data")
    expected = pickle.loads(lzma.decompress((saved / "expected.pickle.xz").read_bytes()))
    return Machines(folder, f"127.0.4{data_format}"), expected


def assert_holds_all(machines, expected):
    machines.wait_until_clean()
    values = expected["values"]
    with machines.client() as client:
        assert {client.status(at=address)["format"] for address in machines.addresses()} == {5}
        assert {key: sorted(client.get(key, r=3).values) for key in values} == values
        assert set(client.scan()) == {key for key in values if values[key]}
        assert {key: client.atomic.get(key).value for key in expected["atomic"]} == expected["atomic"]
        assert dict(client.sorted_map(b"cart").items()) == expected["items"].get(b"cart", {})
        assert dict(client.atomic.sorted_map(b"seats").items()) == expected["items"].get(b"seats", {})


@pytest.mark.parametrize("data_format", [2, 3, 4])
def test_a_stopped_cluster_converts_itself_and_can_be_rolled_back(data_format, tmp_path):
    machines, expected = unpacked(data_format, tmp_path)
    with machines:
        machines.start(COMMAND)
        assert_holds_all(machines, expected)
        with machines.client() as client:
            assert client.upgrade() is False
            client.put(b"hidden", b"update", context=expected["context"])
            client.put(b"diverged", b"overwrite", overwrite=True)
            client.sorted_map(b"cart")[b"new"] = b"item"
        expected["values"] |= {b"hidden": [b"update"], b"diverged": [b"overwrite"]}
        expected["items"].setdefault(b"cart", {})[b"new"] = b"item"
        assert_holds_all(machines, expected)
        if data_format == 2:  # 0.5.0 would look for its items at other positions, unless both entries are stored
            assert [machine.stop() for machine in machines.all] == [0, 0, 0]
            machines.start(releases.command(releases.build("0.5.0")))
            assert_holds_all(machines, expected)


def test_a_node_does_not_start_beside_an_earlier_format_until_0_5_0_has_switched_it(tmp_path):
    machines, expected = unpacked(3, tmp_path)
    old = releases.command(releases.build("0.5.0"))
    with machines:
        with_workers, *others = machines.all
        machines.start(old, *others)
        machines.launch(COMMAND, with_workers)
        with with_workers.process as process:
            assert process.wait(EXIT_S) == 2
        assert "node b still runs in an earlier data format. Either run dynafast upgrade" in with_workers.log
        machines.start(old, with_workers)
        machines.wait_until_clean()
        with machines.client() as client:
            with pytest.raises(RefusedError, match=r"runs release 0\.5\.0"):
                client.upgrade()
            assert client.status()["format"] == 3
        variables = os.environ | releases.environment(releases.build("0.5.0"))
        variables |= {"DYNAFAST_CA": machines.tls["ca"], "DYNAFAST_TOKEN": machines.tls["token"]}
        upgrade = [*COMMAND[:-1], "upgrade", "--at", machines.addresses()[0]]
        subprocess.run(upgrade, env=variables, timeout=EXIT_S, check=True)
        assert with_workers.stop() == 0
        machines.start(COMMAND, with_workers)
        assert_holds_all(machines, expected)


def test_a_reserved_key_is_named_and_0_5_0_can_still_delete_it(tmp_path):
    with tarfile.open(SAVED / "94c77b2" / "data.tar.xz") as archive:
        archive.extractall(tmp_path / "n1", filter="data")
    cluster = Cluster(1, partitions=8, folder=tmp_path)
    cluster.command = releases.command(releases.build("0.5.0"))
    with cluster, cluster.client() as client:
        [node], key = cluster.nodes, RESERVED_PREFIX + b"mine"
        client.put(key, b"value")
        node.stop()
        serve = [*COMMAND, "--data", node.folder / "data", "--listen", "127.0.0.1:0"]
        refused = subprocess.run(serve, capture_output=True, text=True, timeout=EXIT_S, check=False)
        assert (refused.returncode, f"the key {key!r} has a prefix" in refused.stderr) == (2, True), refused.stderr
        node.start()
        assert client.get(key).value == b"value"
        client.delete(key)
        node.stop()
        node.command = COMMAND
        node.start()
        assert (client.status()["format"], client.get(b"sst/2").value) == (5, b"value 2")
