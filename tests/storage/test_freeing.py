"""Deleted files are freed in small steps, and only if nobody can read them."""

import os
import sys
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import patch

import pytest

from dynafast.storage import freeing
from dynafast.storage.budget import MIB
from dynafast.storage.freeing import FileFreer
from tests.storage.disks import mounted

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs O_PATH and leases")

DATA = b"x" * (4 * MIB)


@pytest.fixture
def table(tmp_path):
    (tmp_path / "000007.sst").write_bytes(DATA)
    return tmp_path / "000007.sst"


@pytest.fixture
def freer(table, monkeypatch):
    with table.open("rb") as file:  # the tests may run on an overlay, and their readers use no other way
        monkeypatch.setattr(freeing, "LEASES_SEE_ALL", {freeing.file_system(file.fileno())})
    with closing(FileFreer(table.parent)) as freer:
        freer.scan()
        yield freer


def held(directory):
    """Return the size of each file in *directory* for which this process has a descriptor."""
    sizes = {}
    for link in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            if link.readlink().parent == directory:
                sizes[link.readlink().name.removesuffix(" (deleted)")] = link.stat().st_size
    return sizes


def run(freer, scans=freeing.TRIES_MAX):
    for _ in range(scans):
        freer.scan()
        freer.step()


def test_a_deleted_file_shrinks_step_by_step(freer, table):
    table.unlink()
    sizes = []
    for _ in range(4):
        run(freer, 1)
        sizes.append(held(table.parent).get(table.name))
    assert sizes == [3 * MIB, 2 * MIB, MIB, None]


def test_a_large_backlog_gets_larger_steps(freer, table):
    os.truncate(table, 1024 * MIB)
    table.unlink()
    run(freer, 1)
    assert held(table.parent) == {table.name: 1020 * MIB}


def test_a_live_file_and_a_hard_link_stay_whole(freer, table):
    run(freer)
    os.link(table, table.with_name("copy"))
    table.unlink()
    run(freer)
    assert table.with_name("copy").read_bytes() == DATA
    assert held(table.parent) == {}


def test_a_file_that_is_being_copied_stays_whole(freer, table):
    with table.open("rb") as reader:
        table.unlink()
        run(freer)
        assert reader.read() == DATA
    assert held(table.parent) == {}


def test_a_file_stays_whole_for_a_reader_beneath_an_overlay(tmp_path):
    with mounted("tmpfs", "size=16m", tmp_path):  # an overlay cannot have its upper directory on another one
        lower, upper, work, merged = parts = [tmp_path / name for name in ("lower", "upper", "work", "merged")]
        for part in parts:
            part.mkdir()
        with mounted("overlay", f"lowerdir={lower},upperdir={upper},workdir={work}", merged):
            (merged / "000007.sst").write_bytes(DATA)
            with closing(FileFreer(merged)) as freer, (upper / "000007.sst").open("rb") as reader:
                freer.scan()
                (merged / "000007.sst").unlink()
                run(freer)
                assert len(reader.read()) == len(DATA)
                assert held(merged) == {}


def test_a_file_shrinks_on_a_local_file_system_whatever_its_mount_point_is_called(tmp_path):
    (disk := tmp_path / "a - overlay b").mkdir()
    with mounted("tmpfs", "size=16m", disk), closing(FileFreer(disk)) as freer:
        (disk / "000007.sst").write_bytes(DATA)
        freer.scan()
        (disk / "000007.sst").unlink()
        run(freer, 1)
        assert held(disk) == {"000007.sst": 3 * MIB}


def test_a_file_stays_whole_on_an_unknown_file_system(freer, table, monkeypatch):
    monkeypatch.setattr(freeing, "LEASES_SEE_ALL", set())
    table.unlink()
    run(freer, 1)
    assert held(table.parent) == {}


def test_a_file_that_is_closed_soon_is_still_freed_in_steps(freer, table):
    with table.open("rb"):
        table.unlink()
        run(freer, 1)
    run(freer, 1)
    assert held(table.parent) == {table.name: 3 * MIB}


def test_in_a_hurry_only_live_wals_are_held(freer, table):
    for name in ("000008.log", "000009.sst"):
        table.with_name(name).touch()
    table.unlink()
    run(freer, 1)
    freer.hurried = True
    run(freer, 1)
    assert held(table.parent) == {"000008.log": 0}


def test_only_the_newest_files_get_a_descriptor(freer, table, monkeypatch):
    monkeypatch.setattr(freeing, "for_freeing", lambda: 2)
    for name in ("999999.sst", "1000000.blob"):
        table.with_name(name).touch()
    run(freer, 1)
    assert held(table.parent).keys() == {"999999.sst", "1000000.blob"}


def test_a_directory_is_listed_only_if_something_has_changed(freer, table):
    os.utime(table.parent, (1, 1))
    with patch("os.listdir", wraps=os.listdir) as listdir:
        run(freer)
    assert listdir.call_count == 1
    for hurried in (True, False):
        freer.hurried = hurried
        run(freer)
        assert bool(held(table.parent)) is not hurried
    with table.open("rb"):
        table.unlink()
        os.utime(table.parent, (2, 2))
        run(freer, 2)
    run(freer, 1)
    assert held(table.parent) == {table.name: 3 * MIB}
