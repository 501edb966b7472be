"""Real nodes erase deleted data on request, and heal a corrupt SST file."""

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from dynafast.testing import Cluster
from tests.client.server import wait_until


def on_disk(directory: Path, value: bytes) -> bool:
    for path in directory.rglob("*"):
        with suppress(OSError):
            if value[:50] in path.read_bytes():
                return True
    return False


def compact(cluster: Cluster) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "dynafast", "compact", "--at", cluster.addresses[0]]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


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
        result = compact(cluster)
        assert (result.returncode, result.stdout.count("compacted")) == (0, 2)
        wait_until(lambda: not any(on_disk(cluster.folder, value) for value in secrets.values()), "they are erased")

        table = max((cluster.folder / "n1").rglob("*.sst"), key=lambda path: path.stat().st_size)
        with table.open("r+b") as file:
            file.seek(100_000)
            file.write(b"corrupt")
        result = compact(cluster)
        assert result.returncode != 0
        assert table.name in result.stderr
        wait_until(lambda: "file.discarded" in node.log, "the file is discarded")
        cluster.wait_until_clean()
        assert "level=warning event=file.corrupt" in node.log
        status = client.status(at=cluster.addresses[0])
        assert (status["corrupt"]["files"], status["members"][0]["warnings"]) == (0, [])
        cluster.nodes[1].stop()
        assert all(client.get(key, r=1).value == value for key, value in values.items())
