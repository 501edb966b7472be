"""A store acknowledges only what a restart would find, whatever other programs do to its directory."""

import os
import select
import shutil
import sys
from contextlib import closing, suppress

import pytest

from dynafast.errors import StoreError
from dynafast.storage import guard
from dynafast.storage.interface import Batch, Family
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until
from tests.storage.child import flush
from tests.storage.children import Child

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere RocksDB syncs its logs")


@pytest.fixture
def data(tmp_path):
    return tmp_path / "node" / "data"


@pytest.fixture
def store(data):
    """A store whose WAL has the only copy of a write in each of two families."""
    store = RocksStore(data)
    await_first_cleanup(data)
    store.write(Batch([(Family.OBJECTS, b"early", b"1"), (Family.HINTS, b"early", b"2")]))
    store.sync()
    yield store
    store.close(clean=False)


@pytest.fixture
def syncer(store):
    with closing(store.syncer()) as syncer:
        yield syncer


def await_first_cleanup(data):
    """Wait until a new database has deleted its first MANIFEST, which it does in the background."""
    wait_until(lambda: len(list(data.glob("MANIFEST-*"))) == 1, "RocksDB deletes its first MANIFEST")


def logs(data):
    return sorted(data.glob("*.log"))


def files(data):
    return {path.name: path.stat().st_size for path in data.iterdir()}


def check_restart(data, *keys):
    """Check that a node that was killed now would find the early writes, and these *keys*."""
    copy = data.with_name("after the restart")
    shutil.copytree(data, copy, copy_function=copy_if_present)
    with closing(RocksStore(copy)) as store:
        assert (store.get(b"early"), store.read(Family.HINTS, b"early")) == (b"1", b"2")
        assert [key for key in keys if store.get(key) is None] == []
    shutil.rmtree(copy)


def copy_if_present(source, target):
    with suppress(FileNotFoundError):  # RocksDB deletes in the background
        shutil.copy(source, target)


def takes_writes(store):
    store.tick()
    try:
        store.put(b"probe", b"")
    except StoreError:
        return False
    return True


def replace_by_copy(path):
    path.rename(original := path.with_name("original"))
    (shutil.copytree if original.is_dir() else shutil.copy)(original, path)
    return original


LOSSES = {
    "deleted": os.unlink,
    "rotated": lambda log: log.rename(f"{log}.1"),
    "replaced": replace_by_copy,
    "truncated": lambda log: os.truncate(log, 0),
}


@pytest.mark.parametrize("threaded", [False, True])
@pytest.mark.parametrize("size", [1, 100_000], ids=["short", "long"])
@pytest.mark.parametrize("loss", LOSSES)
def test_the_writes_of_a_lost_wal_are_saved_before_the_sync_ends(store, syncer, data, loss, size, threaded):
    store.put(b"filler", os.urandom(size))
    store.sync()
    (log,) = logs(data)
    LOSSES[loss](log)
    for key in (b"late", b"later"):
        sequence = store.put(key, b"3")
        assert (flush(syncer) if threaded else store.sync()) == sequence
        check_restart(data, key)
    assert (store.stats()["wal_rescues"], store.refusal) == (1, None)
    assert [log.name in warning for warning in store.warnings()] == [True]


@pytest.mark.usefixtures("syncer")
def test_an_idle_store_saves_them_too_and_warns_for_a_while(store, data, monkeypatch):
    os.unlink(*logs(data))
    wait_until(lambda: store.tick() or store.warnings(), "the loss is noticed")
    check_restart(data)
    monkeypatch.setattr(guard, "REMEMBER_S", 0.0)
    os.unlink(*logs(data))  # this one is empty, and so are the memtables
    wait_until(lambda: store.tick() or not store.warnings(), "the second loss is noticed")
    store.put(b"late", b"3")
    store.sync()
    check_restart(data, b"late")


def test_an_older_wal_counts_too(store, data):
    store._objects.flush()  # the hint keeps the first WAL alive
    older, _ = logs(data)
    older.unlink()
    store.sync()
    check_restart(data)


def test_closing_saves_them(store, data):
    os.unlink(*logs(data))
    store.close(clean=False)
    check_restart(data)


def test_rocksdbs_own_deletions_are_no_loss(store, syncer, data):
    for step in (store.flush_all, store._reopen, store.flush_all):
        (log,) = logs(data)
        store.put(b"unsynced", b"")
        step()
        wait_until(lambda log=log: not log.exists(), "RocksDB deletes the WAL")
        sequence = store.put(b"late", b"3")
        assert flush(syncer) == sequence
    assert (store.stats()["wal_rescues"], store.warnings(), store.refusal) == (0, [], None)


def check_withheld(store, syncer, reason):
    """Check that a write in flight is not acknowledged, and that others are refused. Return its sequence number."""
    synced = store.sequence - 1
    assert flush(syncer) <= synced
    syncer.begin()
    assert not select.select([syncer.done], [], [], 0.05)[0]
    assert reason in store.refusal
    assert not store.full
    with pytest.raises(StoreError, match=reason):
        store.put(b"refused", b"")
    assert store.get(b"early") == b"1"
    return synced + 1


def check_resumed(store, syncer, data, sequence):
    wait_until(lambda: takes_writes(store), "the store takes writes")
    assert select.select([syncer.done], [], [], 30)[0]
    assert syncer.end() >= sequence
    assert store.refusal is None
    check_restart(data, b"in flight")


def test_without_room_for_the_flush_nothing_is_acknowledged_or_reopened(store, syncer, data, monkeypatch):
    monkeypatch.setattr(guard, "CHECK_S", 0.0)
    with monkeypatch.context() as full:
        full.setattr(guard, "can_open", lambda *_: False)
        os.unlink(*logs(data))
        store.put(b"in flight", b"3")
        sequence = check_withheld(store, syncer, "only in memory")
        with pytest.raises(StoreError, match="only in memory"):
            store._reopen()
    check_resumed(store, syncer, data, sequence)


@pytest.mark.parametrize("moved", ["directory", "parent", "CURRENT", "MANIFEST"])
def test_writes_wait_until_what_was_moved_away_is_back(store, syncer, data, tmp_path, moved):
    path = {"directory": data, "parent": data.parent}.get(moved) or next(data.glob(f"{moved}*"))
    store.put(b"in flight", b"3")
    path.rename(tmp_path / "away")
    sequence = check_withheld(store, syncer, f"{moved} file is missing" if moved.isupper() else "was moved")
    (tmp_path / "away").rename(path)
    check_resumed(store, syncer, data, sequence)


@pytest.mark.parametrize("copy", [shutil.copy, os.link])
def test_a_copy_in_the_place_of_the_directory_gets_no_write(store, syncer, data, copy):
    data.rename(original := data.with_name("original"))
    shutil.copytree(original, data, copy_function=copy)
    store.put(b"in flight", b"3")
    names = files(data).keys()
    sequence = check_withheld(store, syncer, "moved or replaced")
    store.reopen_soon()
    store.tick()
    assert files(data).keys() == names
    shutil.rmtree(data)
    original.rename(data)
    check_resumed(store, syncer, data, sequence)


def test_an_idle_store_notices_a_move(store, data, tmp_path):
    data.parent.rename(tmp_path / "away")
    wait_until(lambda: store.tick() or store.refusal, "the move is noticed")
    with pytest.raises(StoreError, match="was moved"):
        store.put(b"refused", b"")


def test_closing_leaves_another_directory_at_the_path_alone(data):
    with Child(data) as child:
        child.ask("open")
        await_first_cleanup(data)
        child.ask("put", "key", "1")
        original = replace_by_copy(data)
        (data / "000002.sst").write_bytes(b"of another store")
        before = files(data)
        with pytest.raises(StoreError, match="moved or replaced"):
            child.ask("close")
    assert files(data) == before
    with closing(RocksStore(original)) as store:
        assert store.get(b"key") == b"1"


def test_a_link_to_the_same_directory_is_no_move(store, syncer, data, tmp_path):
    data.rename(tmp_path / "elsewhere")
    data.symlink_to(tmp_path / "elsewhere")
    sequence = store.put(b"late", b"3")
    assert flush(syncer) == sequence
    assert (store.stats()["wal_rescues"], store.warnings(), store.refusal) == (0, [], None)
    check_restart(data, b"late")
