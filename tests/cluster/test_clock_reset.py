"""``dynafast reset-clock`` recovers a real node whose saved time and GC epoch are a year ahead."""

import json
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from dynafast._ext.clock import from_ms
from dynafast.cli.clock import reset_clock
from dynafast.core.cluster import identity
from dynafast.errors import ConfigError, StoreError
from dynafast.storage.interface import Batch, Family
from dynafast.storage.rocks import RocksStore
from dynafast.testing import Cluster

YEAR_S = 365 * 86_400


def reset(data: Path) -> float:
    """Run the command; return by how many seconds it has set the time back."""
    result = CliRunner().invoke(reset_clock, ["--data", str(data), "--json"], catch_exceptions=False)
    return float(json.loads(result.output)["set_back_ms"][str(data)]) / 1000


def test_a_node_works_again_and_versions_keep_rising() -> None:
    with Cluster(nodes=1) as cluster, cluster.client() as client:
        node = cluster.nodes[0]
        node.stop()
        store, ahead = RocksStore(node.folder / "data"), from_ms(int(time.time() + YEAR_S) * 1000)
        identity.save_clock(store, ahead, 0)
        batch = Batch()
        batch.put(Family.META, b"round", ahead.to_bytes(8, "big"))
        store.write(batch)
        store.close(clean=False)
        node.start()
        assert client.atomic.increment(b"count") == 1
        version = client.atomic.get(b"count").version
        assert "reset-clock" in client.status()["members"][0]["warnings"][0]
        with pytest.raises(StoreError):
            reset(node.folder / "data")

        node.stop()
        assert reset(node.folder / "data") == pytest.approx(YEAR_S, abs=600)
        assert reset(node.folder / "data") == 0
        node.start()
        assert client.atomic.increment(b"count") == 2
        assert client.atomic.get(b"count").version > version > ahead
        client.put(b"session", b"value", ttl=3600)
        client.atomic.put(b"lease", b"value", ttl=3600)
        for found in (client.get(b"session"), client.atomic.get(b"lease")):
            assert found.expires == pytest.approx(time.time() + 3600, abs=60)
        assert client.status()["members"][0]["warnings"] == []


def test_a_reset_drops_only_the_atomic_values_that_the_watermark_covers() -> None:
    with Cluster(nodes=1) as cluster, cluster.client() as client:
        node = cluster.nodes[0]
        client.atomic.put(b"expired", b"value", ttl=3600)
        client.atomic.put(b"later", b"value", ttl=3 * 3600)
        client.atomic.put(b"permanent", b"value")
        client.put(b"ordinary", b"value", ttl=3600)
        node.stop()
        store, ahead_ms = RocksStore(node.folder / "data"), int(time.time() + 2 * 3600) * 1000
        identity.save_clock(store, from_ms(ahead_ms), ahead_ms)
        identity.save_watermark(store, ahead_ms, from_ms(ahead_ms))
        store.close(clean=False)
        assert reset(node.folder / "data") > 0
        node.start()
        assert client.atomic.get(b"expired").value is None
        assert client.atomic.get(b"later").value == client.atomic.get(b"permanent").value == b"value"
        assert client.get(b"ordinary").value == b"value"


def test_a_directory_without_a_node_is_left_alone(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="is not a node's data directory"):
        reset(tmp_path)
    assert list(tmp_path.iterdir()) == []
