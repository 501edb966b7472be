"""Clusters in the data formats 2, 3 and 4 open whole."""

import lzma
import pickle
import tarfile

import pytest

from dynafast.testing import COMMAND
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
        if data_format == 2:  # one rollback is enough, since all of them have the same format by now
            assert [machine.stop() for machine in machines.all] == [0, 0, 0]
            machines.start(releases.command(releases.build("0.6.0")))
            assert_holds_all(machines, expected)
