"""A node on loopback creates no cluster in the place of a disk that is not mounted."""

import tempfile
from functools import partial

import pytest
import trio

from dynafast.config import load
from dynafast.core.cluster import identity
from dynafast.errors import ConfigError
from dynafast.net.start import begin, create_cluster
from dynafast.protocol.address import Address
from dynafast.storage.memory import MemoryStore
from dynafast.system import mounts
from tests.volumes import list_in, mount_point


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    return mount_point(tmp_path, monkeypatch)


def start(data, store=None, how=begin, **flags):
    settings = load({"data": str(data), "partitions": "4", **flags}, environ={})
    return trio.run(partial(how, settings, store or MemoryStore(), name="n1", address=Address("127.0.0.1", 1)))


@pytest.mark.parametrize("known_from", ["fstab", "the first start", "init", "a restart", "a start with --join"])
def test_no_cluster_is_created_while_the_disk_is_away(volume, known_from):
    disk = MemoryStore()
    if known_from in ("a restart", "a start with --join"):
        start(volume / "n1", disk, create_cluster)
    list_in(mounts.CONFIGURED if known_from == "fstab" else mounts.MOUNTED, volume)
    if known_from == "init":
        start(volume / "n1", disk, create_cluster)
    elif known_from == "a start with --join":
        start(volume / "n1", disk, join=["127.0.0.1:1"])
    elif known_from != "fstab":
        start(volume / "n1", disk)
    mounts.MOUNTED.write_text("")
    empty = MemoryStore()
    with pytest.raises(ConfigError, match=r"has no data, and no volume is mounted at .*the nas\. Mount it"):
        start(volume / "n1", empty)
    assert identity.load(empty) is None

    assert start(volume.with_name("beside")).created
    list_in(mounts.MOUNTED, volume)
    assert start(volume / "n2").created


def test_a_node_that_has_its_data_starts_below_an_empty_mount_point(volume):
    list_in(mounts.CONFIGURED, volume)
    store = MemoryStore()
    created = start(volume / "n1", store, create_cluster)
    assert start(volume / "n1", store).identity == created.identity


def test_a_temporary_cluster_leaves_nothing_in_the_home_directory(volume, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(volume))
    list_in(mounts.MOUNTED, volume)
    assert start(volume / "n1").created
    assert not (tmp_path / "state").exists()
