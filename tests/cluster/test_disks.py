"""Real nodes erase deleted data on request, and heal a corrupt file or say what to do."""

import json
import os
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from dynafast import Client, DynafastError
from dynafast._ext.keys import position_of
from dynafast.protocol import partition_at
from dynafast.testing import Cluster, ClusterError
from tests.cluster.command import run
from tests.cluster.load import eventually
from tests.storage.files import flip_byte


def on_disk(directory: Path, value: bytes) -> bool:
    for path in directory.rglob("*"):
        with suppress(OSError):
            if value[:50] in path.read_bytes():
                return True
    return False


def compact(cluster: Cluster) -> subprocess.CompletedProcess[str]:
    return run(cluster, "compact")


def largest(cluster: Cluster, pattern: str) -> Path:
    """Of files of about the same size the newest: RocksDB may still be deleting the one that it has replaced."""
    found = []
    for path in cluster.nodes[0].folder.rglob(pattern):
        with suppress(FileNotFoundError):
            found.append((path.stat().st_size // 100_000, path))
    return max(found)[1]


def test_compact_erases_and_finds_a_corrupt_file_which_heals() -> None:
    with Cluster(nodes=2, partitions=8, durability="interval") as cluster, cluster.client() as client:
        node = cluster.nodes[0]
        values = {b"%d" % number: os.urandom(1000) for number in range(300)}
        secrets = {b"small": os.urandom(100), b"large": os.urandom(100_000)}
        assert not client.put_many({**values, **secrets}.items())
        assert compact(cluster).returncode == 0
        assert all(on_disk(cluster.folder, value) for value in secrets.values())
        for key in secrets:
            client.delete(key)
        secrets[b"expired"] = os.urandom(100)
        client.put(b"expired", secrets[b"expired"], ttl=0.05)
        eventually(lambda: client.get(b"expired").value is None, "the value has expired")
        result = compact(cluster)
        assert (result.returncode, result.stdout.count("compacted")) == (0, 2)
        eventually(lambda: not any(on_disk(cluster.folder, value) for value in secrets.values()), "they are erased")

        for _ in range(3):  # a compaction that is under way may have read the file already, and replace it
            table = largest(cluster, "*.sst")
            with table.open("r+b") as file:
                file.seek(100_000)
                file.write(b"corrupt")
            result = compact(cluster)
            if result.returncode != 0 or table.exists():
                break
        assert result.returncode != 0
        assert table.name in result.stderr
        eventually(lambda: "file.discarded" in node.log, "the file is discarded")
        cluster.wait_until_clean()
        assert "level=warning event=file.corrupt" in node.log
        status = client.status(at=cluster.addresses[0])
        assert (status["corrupt"]["files"], status["members"][0]["warnings"]) == (0, [])
        cluster.nodes[1].stop()
        assert all(client.get(key, r=1).value == value for key, value in values.items())
        assert compact(cluster).stderr.endswith("not compacted, because they are not responding: n2\n")


def test_the_values_of_a_missing_blob_file_are_repaired() -> None:
    with Cluster(nodes=2, partitions=8) as cluster, cluster.client() as client:
        node, value = cluster.nodes[0], os.urandom(10_000)
        client.put(b"large", value)
        assert compact(cluster).returncode == 0
        node.stop()
        largest(cluster, "*.blob").unlink()
        node.start()
        cluster.wait_until_up()

        def repaired() -> bool:
            with suppress(DynafastError):
                return client.get(b"large", r=2).value == value
            return False

        eventually(repaired, "both replicas have the value")


def test_a_node_whose_store_cannot_be_reopened_stops_and_names_the_remedy() -> None:
    with Cluster(nodes=1, partitions=8) as cluster, cluster.client() as client:
        assert not client.put_many((b"%d" % number, os.urandom(1000)) for number in range(300))
        assert compact(cluster).returncode == 0
        os.truncate(largest(cluster, "*.sst"), 100_000)
        assert compact(cluster).returncode != 0
        assert cluster.nodes[0].wait() == 4
        assert "serve --replace" in cluster.nodes[0].log.splitlines()[-1]


def test_a_node_with_corrupt_hints_names_the_remedy() -> None:
    with Cluster(nodes=3, partitions=8) as cluster, cluster.client() as client:
        node = cluster.nodes[0]
        cluster.nodes[2].kill()
        eventually(lambda: not all(row["alive"] for row in client.status(at=node.address)["members"]), "it is down")
        with Client(node.address) as near:
            assert not near.put_many((b"%d" % number, b"v") for number in range(2000))
        node.stop()
        tables = [path for path in node.folder.rglob("*.sst") if b"hints" in path.read_bytes()]
        assert tables
        for path in tables:
            flip_byte(path, path.stat().st_size // 3)
        with pytest.raises(ClusterError):
            node.start()
        assert "serve --replace" in node.log.splitlines()[-1]


@pytest.mark.parametrize("offset", [1000, 100_000, 290_000])  # in the first, a middle and the last partition
def test_what_is_readable_of_a_last_copy_is_exported(tmp_path: Path, offset: int) -> None:
    with Cluster(nodes=1, partitions=8) as cluster, cluster.client() as client:
        keys = {b"%d" % number for number in range(300)}
        assert not client.put_many((key, os.urandom(1000)) for key in keys)
        assert compact(cluster).returncode == 0
        cluster.nodes[0].stop()
        with largest(cluster, "*.sst").open("r+b") as file:
            file.seek(offset)
            file.write(b"corrupt")
        cluster.nodes[0].start()
        assert run(cluster, "export", tmp_path / "none.jsonl", "--timeout=1").returncode == 4
        eventually(lambda: "--skip-unreadable" in run(cluster, "status").stdout, "the warning names the remedy")
        skipping = ("export", "--skip-unreadable", "--timeout=1")
        results = [run(cluster, *skipping, tmp_path / name) for name in ("a.jsonl", "a.dyn")]
        if offset == 1000:  # interrupted after the gap
            (tmp_path / "cut.dyn").write_bytes((tmp_path / "a.dyn").read_bytes()[:-10])
            assert "cannot be continued" in run(cluster, "export", tmp_path / "cut.dyn").stderr
    saved = {json.loads(line)["key"].encode() for line in (tmp_path / "a.jsonl").read_text().splitlines()}
    lost = {partition_at(position_of(key), 8) for key in keys - saved}
    assert 1 <= len(lost) <= 2  # a block may span two
    for result in results:
        assert result.returncode == 4
        assert all(f"partition {partition} cannot be read in full" in result.stderr for partition in lost)
    with Cluster(nodes=1, partitions=8) as cluster, cluster.client() as client:
        imported = run(cluster, "import", tmp_path / "a.dyn")
        assert (imported.returncode, "--accept incomplete" in imported.stderr) == (4, True)
        # Within a corrupt partition, each export keeps what its pages happened to reach.
        assert {key for key in keys if partition_at(position_of(key), 8) not in lost} <= set(client.scan()) < keys
        assert run(cluster, "import", tmp_path / "a.dyn", "--accept", "incomplete").returncode == 0
