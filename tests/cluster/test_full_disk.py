"""A node whose disk is full of its own data restarts, serves reads, and frees space as the manual describes."""

import random
from pathlib import Path

import pytest

from dynafast import Client, DynafastError
from dynafast.storage import reserve
from dynafast.testing import Cluster
from tests.client.failures import failures_of
from tests.cluster.command import run
from tests.cluster.load import eventually
from tests.storage.disks import DISK_BYTES, small_disk


def value_of(key: bytes, size: int) -> bytes:
    return random.Random(key).randbytes(size)


def write_until_full(client: Client, stored: list[bytes], size: int, prefix: bytes = b"k") -> None:
    for turn in range(10_000):
        keys = [b"%s/%d/%d" % (prefix, turn, number) for number in range(300_000 // size)]
        failed = failures_of(client.put_many, ((key, value_of(key, size)) for key in keys))
        stored += [key for key in keys if key not in failed]
        if any("disk is full" in str(error) for error in failed.values()):
            return
    pytest.fail("the disk did not fill")


def takes_writes(client: Client) -> bool:
    try:
        client.put(b"probe", b"1", overwrite=True)
    except DynafastError:
        return False
    return True


@pytest.mark.parametrize("size", [3000, 100_000])  # in SST files, and in blob files
def test_a_full_node_restarts_and_frees_space_without_a_larger_disk(tmp_path: Path, size: int) -> None:
    with (
        small_disk(tmp_path / "n1" / "data") as disk,
        Cluster(1, folder=tmp_path, partitions=8) as cluster,
        cluster.client(timeout=20) as client,
    ):
        node, stored = cluster.nodes[0], []
        client.atomic.put(b"atomic", b"1")
        write_until_full(client, stored, size)
        assert len(stored) * size > DISK_BYTES / 3  # a compaction in flight takes space too
        for turn in range(2):  # writers that keep trying do not use up the reserve
            node.kill()
            node.start()
            assert client.get(stored[-1]).value == value_of(stored[-1], size)
            assert client.atomic.get(b"atomic").value == b"1"
            write_until_full(client, stored, size, b"after %d" % turn)
            assert (disk / reserve.FILE).stat().st_size == DISK_BYTES // reserve.DISK_SHARE

        assert (result := run(cluster, "compact")).returncode == 0, result.stderr
        eventually(lambda: takes_writes(client), "the released reserve lets it write")
        deleted = stored[::3]
        assert not client.delete_many(deleted)
        assert (result := run(cluster, "compact")).returncode == 0, result.stderr

        eventually(lambda: (disk / reserve.FILE).stat().st_size == DISK_BYTES // reserve.DISK_SHARE, "it is taken back")
        for key in set(stored) - set(deleted):
            assert client.get(key).value == value_of(key, size)
        again = {b"again/" + key: value_of(key, size) for key in deleted[::4]}

        def all_written() -> bool:  # a nearly full node refuses writes while a compaction is pending
            nonlocal again
            again = {key: again[key] for key in failures_of(client.put_many, again)}
            return not again

        eventually(all_written, "the freed space takes new writes")
