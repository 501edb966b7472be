"""Saves what the imported dynafast writes, as fixtures for later releases: ``python save.py DIRECTORY``.

It runs on every commit in ``saved/``, so it uses a feature only if that commit has it. ``saved/README.md`` lists the
files.
"""

import lzma
import pickle
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import redis

import dynafast
from dynafast.testing import Cluster

FIFTY_YEARS_S = 50 * 365 * 24 * 3600


def write(client: dynafast.Client, prefix: bytes) -> dict[bytes, list[bytes]]:
    """Write keys of every kind, and return the values of each."""
    expected = {prefix + b"%d" % number: [b"value %d" % number] for number in range(30)}
    expected[prefix + b"\x00\xff binary"] = [bytes(range(256))]
    expected[prefix + b"empty"] = [b""]
    expected[prefix + b"large"] = [b"0123456789" * 500]
    expected[prefix + b"siblings"] = [b"first", b"second"]
    for key, values in expected.items():
        for value in values:
            client.put(key, value)
            time.sleep(0.002)  # siblings are ordered by timestamp
    client.put(prefix + b"0", b"replaced", context=client.get(prefix + b"0").context)
    client.delete(prefix + b"1")
    expected |= {prefix + b"0": [b"replaced"], prefix + b"1": []}
    if hasattr(client, "touch"):
        client.put(prefix + b"expiring", b"lasts", ttl=FIFTY_YEARS_S)
        client.put(prefix + b"expired", b"gone", ttl=0.1)
        time.sleep(0.3)
        expected |= {prefix + b"expiring": [b"lasts"], prefix + b"expired": []}
    return expected


def write_atomic(client: dynafast.Client) -> dict[bytes, bytes | None]:
    client.atomic.put(b"name", b"Ada")
    client.atomic.increment(b"counter", 41)
    client.atomic.put(b"deleted", b"x")
    client.atomic.delete(b"deleted")
    return {b"name": b"Ada", b"counter": b"41", b"deleted": None}


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out RocksDB's diagnostic logs and file owners, which describe the machine."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith("LOG") else member


def save(target: Path) -> None:
    with Cluster(1, partitions=8, options=["--host", "saved", "--resp", "127.0.0.1:0"]) as cluster:
        node = cluster.nodes[0]
        with cluster.client() as client:
            values = write(client, b"sst/")
        node.stop()
        node.start()
        with cluster.client() as client:
            values |= write(client, b"wal/")
            atomic = write_atomic(client) if hasattr(client, "atomic") else {}
            put = client.put(b"saved", b"seen")
            got = client.get(b"saved")
            client.put(b"saved", b"unseen")
            values[b"saved"] = [b"seen", b"unseen"]
        with redis.Redis.from_url(f"redis://{node.resp}", protocol=2) as other:
            other.set("redis", "set by Redis")
        if atomic:
            export = [sys.executable, "-m", "dynafast", "export", "--at", node.address]
            subprocess.run([*export, target / "export.dynafast"], check=True)
            subprocess.run([*export, "--format", "jsonl", target / "export.jsonl"], check=True)
        node.kill()  # the last writes stay in the write-ahead log
        with tarfile.open(target / "data.tar.xz", "w:xz") as archive:
            archive.add(node.folder / "data", "data", filter=anonymous)
    (target / "results.pickle").write_bytes(pickle.dumps({"get": got, "put": put}))
    (target / "expected.pickle.xz").write_bytes(lzma.compress(pickle.dumps({"values": values, "atomic": atomic})))


if __name__ == "__main__":
    save(Path(sys.argv[1]).resolve())
