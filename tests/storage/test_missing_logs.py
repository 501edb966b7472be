"""A store is not opened without a WAL that its manifest needs, and no other store is refused for that."""

import os
import re
import shutil

import pytest

from dynafast.errors import CorruptRecordError
from dynafast.storage import manifest
from dynafast.storage.interface import Family
from dynafast.storage.logs import framed, records
from dynafast.storage.rocks import RocksStore
from tests.storage.files import contents, files


def crash_with_logs(store, live, target, count):
    """Copy a store whose *count* WALs are all needed, since its family META is not flushed."""
    for number in range(count):
        if number:
            store.family(Family.OBJECTS).flush()
        store.put(b"key %d" % number, b"value")
    shutil.copytree(live, target)
    store.close()
    assert len(files(target, ".log")) >= count
    return sorted(files(target, ".log"))[-count:]


def found_in(directory):
    store = RocksStore(directory)
    try:
        return [store.get(b"key %d" % number) is not None for number in range(3)]
    finally:
        store.close()


@pytest.fixture(params=["first start", "restart"])
def logs(request, tmp_path):
    live = tmp_path / "live"
    if request.param == "restart":
        RocksStore(live).close()
    logs = crash_with_logs(RocksStore(live), live, tmp_path / "crashed", 3)
    # RocksDB deletes the WALs of an earlier start in the background.
    for obsolete in set(files(tmp_path / "crashed", ".log")) - set(logs):
        obsolete.unlink()
    return logs


@pytest.mark.parametrize("lost", [0, 1, 2], ids=["oldest", "middle", "newest"])
def test_a_store_that_lacks_one_log_opens_only_once_that_is_back(logs, tmp_path, lost):
    directory = logs[lost].parent
    logs[lost].rename(tmp_path / "away")
    before = contents(directory)
    for _ in range(2):
        with pytest.raises(CorruptRecordError, match=r"write-ahead log.* is missing.*serve --replace"):
            RocksStore(directory)
    assert contents(directory).items() >= before.items()
    (tmp_path / "away").rename(logs[lost])
    assert found_in(directory) == [True] * 3


@pytest.mark.parametrize("lost", [[2], [1, 2]])
def test_the_empty_files_that_the_error_names_save_the_rest(logs, lost):
    directory = logs[0].parent
    for number in lost:
        logs[number].unlink()
    with pytest.raises(CorruptRecordError) as refused:
        RocksStore(directory)
    for name in re.findall(r"an empty (\d+\.log)", str(refused.value)):
        (directory / name).touch()
    assert found_in(directory) == [True, True, False]
    assert found_in(directory) == [True, True, False]


def test_a_young_store_without_its_only_log_is_not_taken_for_a_new_one(tmp_path):
    live = tmp_path / "live"
    (log,) = crash_with_logs(RocksStore(live), live, tmp_path / "crashed", 1)
    log.unlink()
    with pytest.raises(CorruptRecordError, match="write-ahead log"):
        RocksStore(log.parent)


@pytest.mark.parametrize("cut", [1, 20, 60])
def test_a_torn_edit_at_the_end_of_the_manifest_does_not_count(logs, cut):
    (path,) = logs[0].parent.glob("MANIFEST-*")
    os.truncate(path, path.stat().st_size - cut)
    assert found_in(path.parent) == [True] * 3


def test_an_opening_whose_new_log_has_not_survived_a_power_cut_is_repeated(tmp_path):
    live = tmp_path / "live"
    (old,) = crash_with_logs(RocksStore(live), live, tmp_path / "before", 1)
    shutil.copytree(old.parent, tmp_path / "opened")
    (new,) = crash_with_logs(RocksStore(tmp_path / "opened"), tmp_path / "opened", tmp_path / "cut", 1)
    new.unlink()
    shutil.copy(old, new.parent)
    assert found_in(new.parent) == [True, False, False]


def test_the_end_of_a_long_manifest_is_enough(logs, monkeypatch):
    monkeypatch.setattr(manifest, "_RECENT_BLOCKS", 1)
    (path,) = logs[0].parent.glob("MANIFEST-*")
    # The end of this record is no valid edit.
    content = framed(b"\x7f" * 40_000, 0)
    for edit in records(path.read_bytes()):
        content += framed(edit, len(content))
    path.write_bytes(content)
    numbers = [int(log.stem) for log in logs]
    assert manifest.missing_logs(path.parent, numbers) == []
    assert manifest.missing_logs(path.parent, numbers[:2]) == numbers[2:]
