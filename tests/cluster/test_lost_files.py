"""A real node keeps what it acknowledges, although its directory is moved and its WAL is deleted while it runs."""

import sys
from contextlib import suppress

import pytest

from dynafast import DynafastError
from dynafast.testing import Cluster
from tests.cluster.load import eventually

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere RocksDB syncs its logs")


@pytest.mark.parametrize("sockets", ["reactor", "streams"])
def test_a_node_refuses_writes_after_a_move_and_saves_a_deleted_wal(sockets):
    def warnings():
        return " ".join(client.status()["members"][0]["warnings"])

    def takes_writes():
        with suppress(DynafastError):
            return client.put("back", "2", overwrite=True)

    with Cluster(1, partitions=8, options=[f"--sockets={sockets}"]) as cluster, cluster.client(timeout=20) as client:
        node = cluster.nodes[0]
        data = node.folder / "data"
        client.put("early", "1")
        data.rename(node.folder / "away")
        with pytest.raises(DynafastError):
            client.put("unfindable", "x", timeout=2)
        eventually(lambda: "the data directory was moved" in warnings(), "the node warns")
        assert client.get("early").value == b"1"
        (node.folder / "away").rename(data)
        eventually(takes_writes, "the node takes writes again")
        eventually(lambda: not warnings(), "the warning ends")
        for log in data.glob("*.log"):
            log.unlink()
        client.put("late", "3")
        node.kill()
        node.launch()
        node.await_ready()
        eventually(takes_writes, "the client has reconnected")
        assert [client.get(key).value for key in ("early", "late")] == [b"1", b"3"]
