"""What only the store on disk can meet: other people's folders, another process, stalls and damaged files."""

import gc
import os
import random
import resource
import select
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest
from rocksdict import Options, Rdict

from dynafast._ext.checksum import seal
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError, StoreFormatError
from dynafast.protocol.limits import NEWEST_FORMAT
from dynafast.storage import database
from dynafast.storage.interface import READ_MAX, Batch, Family, entries
from dynafast.storage.opening import FORMAT_KEY
from dynafast.storage.rocks import RocksStore
from tests.ext.leaks import assert_no_leak
from tests.storage.children import Child
from tests.storage.files import contents, files, flip_byte
from tests.storage.rigs import RocksRig


def test_opening_makes_missing_folders(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "some" / "new" / "folder")
    assert (store.boot, store.was_clean) == (1, True)
    store.close()


def foreign_file(folder: Path) -> None:
    (folder / "thesis.tex").write_text("irreplaceable")


def foreign_database(folder: Path) -> None:
    database = Rdict(str(folder), Options(raw_mode=True))
    database.put(b"key", b"value")
    database.close()


def foreign_families(folder: Path) -> None:
    database = Rdict(str(folder), Options(raw_mode=True))
    database.create_column_family("index", Options(raw_mode=True))
    database.close()


def lost_current(folder: Path) -> None:
    store = RocksStore(folder)
    store.put(b"key", b"value")
    store.close()
    (folder / "CURRENT").unlink()


@pytest.mark.parametrize(
    ("make", "says"),
    [
        (foreign_file, "thesis.tex"),
        (foreign_database, "another program"),
        (foreign_families, "index"),
        (lost_current, "CURRENT"),
    ],
)
def test_a_folder_that_is_no_store_is_refused_and_left_alone(
    tmp_path: Path, make: Callable[[Path], None], says: str
) -> None:
    make(tmp_path)
    before = contents(tmp_path)
    with pytest.raises(StoreFormatError, match=says):
        RocksStore(tmp_path)
    assert contents(tmp_path) == before


def test_a_folder_that_cannot_be_made_is_refused() -> None:
    with pytest.raises(StoreError, match="cannot create /proc/folder: choose another directory"):
        RocksStore(Path("/proc/folder"))


def test_a_path_that_is_a_file_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_text("text")
    for unusable in (path, path / "below"):
        with pytest.raises(StoreFormatError, match="not a directory"):
            RocksStore(unusable)
    assert path.read_text() == "text"


@pytest.mark.parametrize("kept", [{"LOCK", "LOG"}, {"LOCK", "LOG", "MANIFEST-000001", "IDENTITY"}])
def test_a_folder_whose_making_was_cut_short_is_taken_over(tmp_path: Path, kept: set[str]) -> None:
    """A crash before CURRENT names a manifest leaves these files, and no data."""
    for name in kept:
        (tmp_path / name).write_bytes(b"")
    store = RocksStore(tmp_path)
    assert (store.boot, store.was_clean) == (1, True)
    store.close()


def test_a_database_whose_families_were_not_all_made_is_taken_over(tmp_path: Path) -> None:
    """RocksDB makes the families one after the other: a crash in between leaves some, all empty."""
    database = Rdict(str(tmp_path), Options(raw_mode=True))
    database.create_column_family("meta", Options(raw_mode=True))
    database.close()
    store = RocksStore(tmp_path)
    assert store.boot == 1
    store.close()


def test_another_format_version_is_refused_naming_both(tmp_path: Path) -> None:
    rig = RocksRig(tmp_path / "store")
    rig.open().close()
    rig.alter(Family.META, FORMAT_KEY, lambda _: seal(FORMAT_KEY, b"99"))
    for _ in range(2):  # refusing changes nothing, and leaves no lock behind
        with pytest.raises(StoreFormatError, match=f"99.*versions up to {NEWEST_FORMAT}"):
            rig.open()
    rig.alter(Family.META, FORMAT_KEY, lambda _: seal(FORMAT_KEY, b"%d" % NEWEST_FORMAT))
    store = rig.open()
    assert (store.boot, store.was_clean) == (2, True)
    store.close()


def test_data_without_a_format_version_is_refused(tmp_path: Path) -> None:
    rig = RocksRig(tmp_path / "store")
    store = rig.open()
    batch = Batch()
    batch.delete(Family.META, FORMAT_KEY)
    store.write(batch)
    store.close()
    with pytest.raises(StoreFormatError, match="not a dynafast store"):
        rig.open()


def test_a_second_opening_is_refused_from_this_and_from_another_process(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "store")
    with pytest.raises(StoreFormatError, match="open in another process"):
        RocksStore(tmp_path / "store")
    with Child(tmp_path / "store") as child:
        with pytest.raises(StoreFormatError, match="open in another process"):
            child.ask("open")
        store.put(b"key", b"value")  # the first one is not disturbed
        store.close()
        assert child.ask("open") == [2, True]
        assert child.ask("get", "key") == "value"


def test_a_stall_is_busy_and_keeps_nothing(tmp_path: Path) -> None:
    """RocksDB would block the thread, with the interpreter's lock; the store raises instead, and goes on later."""
    store = RocksStore(tmp_path / "store")
    raw = store._objects  # only RocksDB's own settings make it stall at will
    store.put(b"before", b"1")
    raw.flush()
    raw.set_options(
        {
            "level0_file_num_compaction_trigger": "50",
            "level0_slowdown_writes_trigger": "1",
            "level0_stop_writes_trigger": "1",
        }
    )
    batch = Batch()
    batch.put(Family.HINTS, b"refused", b"1")
    batch.put(Family.OBJECTS, b"refused", b"1")
    sequence = store.sequence
    with pytest.raises(StoreBusyError):
        store.put(b"refused", b"1")
    with pytest.raises(StoreBusyError):
        store.write(batch)
    assert store.sequence == sequence == store.sync()
    assert store.get(b"before") == b"1"
    raw.set_options({"level0_slowdown_writes_trigger": "20", "level0_stop_writes_trigger": "36"})
    assert store.get(b"refused") is store.read(Family.HINTS, b"refused") is None
    store.write(batch)
    assert store.get(b"refused") == b"1"
    store.close()


@contextmanager
def no_descriptors() -> Iterator[None]:
    """This process can open no file meanwhile."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as held:
        lowest = os.dup(0)
        held.callback(os.close, lowest)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest + 1, before[1]))
        held.callback(resource.setrlimit, resource.RLIMIT_NOFILE, before)
        yield


def test_a_store_that_could_open_no_file_takes_writes_again_once_it_can(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB would refuse them until it is opened anew. Nothing that was accepted is lost."""
    monkeypatch.setattr(database, "REOPEN_S", 0.0)
    store = RocksStore(tmp_path / "store")
    kept: list[int] = []

    def fill(seconds: float) -> None:
        """Put until a write is refused, for more than a pause."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            with suppress(StoreBusyError):
                store.put(b"%08d" % len(kept), bytes(1 << 20))
                kept.append(len(kept))

    with no_descriptors():
        for _ in range(3):
            with pytest.raises(StoreError, match="Too many open files"):
                fill(20)
            assert "Too many open files" in str(store.refusal)
    with pytest.raises(StoreError, match="Too many open files"):  # the last one: then it has been opened anew
        fill(20)
    fill(0.2)
    assert store.refusal is None
    batch = Batch()
    batch.put(Family.HINTS, b"hint", b"1")
    deadline = time.monotonic() + 20
    while True:
        try:
            store.write(batch)
            break
        except StoreBusyError:  # it still writes what was put before
            assert time.monotonic() < deadline
    assert store.sync() == store.sequence
    for again in range(2):
        assert store.read(Family.HINTS, b"hint") == b"1"
        assert all(store.get(b"%08d" % number) == bytes(1 << 20) for number in kept)
        store.close()
        if not again:
            store = RocksStore(tmp_path / "store")


def test_a_wrong_type_is_a_bug_not_a_store_error(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "store")
    for call in (lambda: store.get("text"), lambda: store.put(b"key", "text")):
        with pytest.raises(Exception) as caught:  # noqa: PT011 - rocksdict's own choice of class
            call()
        assert not isinstance(caught.value, StoreError)
    store.close()


def test_a_damaged_table_is_no_answer(tmp_path: Path) -> None:
    """A key in a damaged block cannot be read; a scan over it raises: it cannot tell which keys are there."""
    rig = RocksRig(tmp_path / "store")
    store = rig.open()
    for number in range(1000):
        store.put(b"%04d" % number, os.urandom(200))
    store.close()
    (table,) = [path for path in files(rig.path, ".sst") if path.stat().st_size > 100_000]
    flip_byte(table, 100_000)

    store = rig.open()
    unreadable = []
    for number in range(1000):
        try:
            assert store.get(b"%04d" % number) is not None
        except CorruptRecordError:
            unreadable.append(b"%04d" % number)
    assert 1 <= len(unreadable) < 100
    with pytest.raises(CorruptRecordError) as caught:
        store.scan(Family.OBJECTS, unreadable[0], None, limit=2)
    assert len(entries(store.scan(Family.OBJECTS, b"", unreadable[0], limit=5))) == 5
    store.close()
    rig.open().close()  # no iterator in a traceback holds the folder's lock
    assert caught.tb is not None


@pytest.fixture(scope="module")
def killed_once(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder whose log holds twenty objects, each some 1 KB: its process was killed, so no table has them."""
    folder = tmp_path_factory.mktemp("killed") / "store"
    with Child(folder) as child:
        child.ask("open")
        for number in range(20):
            child.ask("put", f"{number:02}", f"{number:02}" * 500)
    return folder


@pytest.fixture
def killed(killed_once: Path, tmp_path: Path) -> Path:
    return Path(shutil.copytree(killed_once, tmp_path / "killed"))


def copy_of_open(folder: Path, target: Path) -> Path:
    target.mkdir()
    for path in folder.iterdir():
        with suppress(FileNotFoundError):  # RocksDB deletes obsolete files in the background
            shutil.copy(path, target)
    return target


def the_log(folder: Path) -> Path:
    (log,) = files(folder, ".log")
    return log


def the_manifest(folder: Path) -> Path:
    return folder / (folder / "CURRENT").read_text().strip()


def objects_in(folder: Path) -> list[bool]:
    """Open the store; say which of the twenty objects are there. All that are must be right."""
    store = RocksStore(folder)
    values = [store.get(b"%02d" % number) for number in range(20)]
    store.close()
    assert all(value in (None, b"%02d" % number * 500) for number, value in enumerate(values))
    return [value is not None for value in values]


@pytest.mark.parametrize("tail", [-1, -500, 1, 100_000])
def test_a_log_that_ends_in_half_a_record_or_in_zeros_is_opened(killed: Path, tail: int) -> None:
    """Both are what a power cut may leave behind what was synced."""
    log = the_log(killed)
    os.truncate(log, log.stat().st_size + tail)
    assert objects_in(killed) == [True] * 19 + [tail > 0]


def test_a_wal_that_is_torn_at_any_sector_and_ends_in_zeros_is_opened(tmp_path: Path) -> None:
    """Records of several blocks, and of a few bytes, so that sectors also end within headers."""
    store = RocksStore(tmp_path / "live")
    ends = []
    for number, size in enumerate([70_000, *range(1, 150)]):
        store.put(b"%d" % number, b"v" * size)
        ends.append(the_log(tmp_path / "live").stat().st_size)
    in_header = [cut for cut in range(512, ends[-1], 512) if any(0 < cut - end < 7 for end in ends)]
    assert in_header
    for cut in [4096, 32_768, 65_536, 73_728, *in_header]:
        torn = copy_of_open(tmp_path / "live", tmp_path / f"{cut}")
        os.truncate(log := the_log(torn), cut)
        os.truncate(log, ends[-1])
        opened = RocksStore(torn)
        assert [opened.get(b"%d" % number) is not None for number in range(150)] == [end <= cut for end in ends]
        opened.close(clean=False)
    store.close()


@pytest.mark.parametrize(("lost", "zeros"), [(8, 8), (100, 100), *((lost, 4096) for lost in (1, 100, *range(-7, 0)))])
def test_a_wal_that_is_torn_within_a_sector_and_ends_in_zeros_is_opened(tmp_path: Path, lost: int, zeros: int) -> None:
    """A negative loss counts from the beginning of the last record, and so tears its header."""
    store = RocksStore(tmp_path / "live")
    store.put(b"first", b"v")
    begins = the_log(tmp_path / "live").stat().st_size
    store.put(b"last", b"v" * 200)
    torn = copy_of_open(tmp_path / "live", tmp_path / "torn")
    store.close()
    content = the_log(torn).read_bytes()
    the_log(torn).write_bytes(content[: -lost if lost > 0 else begins - lost] + bytes(zeros))
    opened = RocksStore(torn)
    assert (opened.get(b"first"), opened.get(b"last")) == (b"v", None)
    opened.close()


def test_a_length_that_points_into_the_zeros_of_a_later_record_is_no_torn_end(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "live")
    begins = the_log(tmp_path / "live").stat().st_size
    store.put(b"first", b"v")
    store.put(b"last", b"v" + bytes(300))
    damaged = copy_of_open(tmp_path / "live", tmp_path / "damaged")
    store.close()
    content = bytearray(the_log(damaged).read_bytes())
    content[begins + 5] ^= 1  # adds 256 to the length
    the_log(damaged).write_bytes(content)
    with pytest.raises(CorruptRecordError):
        RocksStore(damaged)


def test_a_store_without_its_wal_is_not_opened(killed: Path) -> None:
    RocksStore(killed).close()
    (log,) = killed.glob("*.log")
    log.unlink()
    with pytest.raises(CorruptRecordError, match=rf"write-ahead log.* is missing.*create an empty {log.name}"):
        RocksStore(killed)
    log.touch()
    assert objects_in(killed) == [True] * 20


@pytest.mark.parametrize("back", [200, 1500])  # in the last record, and in the one before
def test_damage_before_a_tail_of_zeros_is_not_taken_for_a_torn_end(killed: Path, back: int) -> None:
    size = the_log(killed).stat().st_size
    flip_byte(the_log(killed), size - back)
    os.truncate(the_log(killed), size + 4096)
    with pytest.raises(CorruptRecordError):
        RocksStore(killed)


def test_a_prefix_in_a_corrupt_block_does_not_look_empty(tmp_path: Path) -> None:
    keys = [b"%08d" % number for number in range(1000)]
    store = RocksStore(tmp_path)
    for key in keys:
        store.put(key, os.urandom(200))
    store.close()
    flip_byte(max(files(tmp_path, ".sst"), key=lambda path: path.stat().st_size), 100_000)
    store = RocksStore(tmp_path)
    errors = 0
    for key in keys:
        try:
            assert all(store.occupied([key, keys[0]], limit=2))
        except CorruptRecordError:
            errors += 1
    assert 0 < errors < 100
    store.close()


def test_a_scan_stops_at_its_bound(tmp_path: Path) -> None:
    """Without a bound RocksDB reads on to the next live key, which here lies behind a corrupt block."""
    store = RocksStore(tmp_path)
    for number in range(1000):
        store.put(b"b%04d" % number, os.urandom(200))
    store.close()
    flip_byte(max(files(tmp_path, ".sst"), key=lambda path: path.stat().st_size), 100_000)
    store = RocksStore(tmp_path)
    store.write(Batch([(Family.OBJECTS, b"b%04d" % number, None) for number in range(1000)]))
    assert store.scan(Family.OBJECTS, b"a", b"b0001", limit=1) == []
    with pytest.raises(CorruptRecordError):
        store.scan(Family.OBJECTS, b"a", None, limit=1)
    store.close()


def test_a_log_damaged_in_the_middle_is_not_opened(killed: Path) -> None:
    """Opening it without what follows would lose acknowledged writes in silence."""
    log = the_log(killed)
    flip_byte(log, log.stat().st_size // 2)
    for _ in range(2):
        with pytest.raises(CorruptRecordError, match="move it away"):
            RocksStore(killed)


def test_a_damaged_manifest_is_not_opened(killed: Path) -> None:
    flip_byte(the_manifest(killed), 30)
    with pytest.raises(CorruptRecordError, match="move it away"):
        RocksStore(killed)


@pytest.mark.parametrize("kind", [5, 6, 7, 8, 11])
@pytest.mark.parametrize("find", [the_log, the_manifest])
def test_a_record_type_on_which_rocksdb_hangs_is_not_opened(
    killed: Path, find: Callable[[Path], Path], kind: int
) -> None:
    """In the second record: its header follows the first record's header and content."""
    content = bytearray(find(killed).read_bytes())
    second = 7 + int.from_bytes(content[4:6], "little")
    assert content[second + 6] == 1  # the type of a record in one piece
    content[second + 6] = kind
    find(killed).write_bytes(content)
    with pytest.raises(CorruptRecordError, match=f"type {kind}"):
        RocksStore(killed)


def test_a_length_past_the_end_is_no_torn_record_if_whole_ones_follow(killed: Path) -> None:
    """RocksDB would take all that follows for one record torn by a power cut, and drop it."""
    content = bytearray(the_log(killed).read_bytes())
    second = 7 + int.from_bytes(content[4:6], "little")
    content[second + 4 : second + 6] = (30_000).to_bytes(2, "little")
    the_log(killed).write_bytes(content)
    with pytest.raises(CorruptRecordError, match="shorter than its header says"):
        RocksStore(killed)


def test_zeros_in_the_middle_of_a_log_are_not_skipped(killed: Path) -> None:
    """A page that the disk lost; RocksDB would go on behind it."""
    content = bytearray(the_log(killed).read_bytes())
    second = 7 + int.from_bytes(content[4:6], "little")
    content[second : second + 4096] = bytes(4096)
    the_log(killed).write_bytes(content)
    with pytest.raises(CorruptRecordError, match="zeros"):
        RocksStore(killed)


def damage(content: bytearray, rng: random.Random) -> None:
    """Change some bytes, lose some to zeros, or add what another file had."""
    start, size = rng.randrange(len(content)), rng.choice([1, 1, 8, 600, 5000])
    place = slice(start, min(len(content), start + size))
    match rng.randrange(3):
        case 0:
            content[place] = bytes(byte ^ rng.randrange(1, 256) for byte in content[place])
        case 1:
            content[place] = bytes(len(content[place]))
        case 2:
            content += rng.randbytes(size)


@pytest.mark.parametrize("seed", range(30))
def test_no_damage_to_a_log_hangs_or_loses_in_silence(killed: Path, seed: int) -> None:
    """Opened with everything but perhaps the last record, whose damage may look like a torn one; or refused."""
    rng = random.Random(seed)
    target = rng.choice([the_log, the_log, the_manifest])(killed)
    content = bytearray(target.read_bytes())
    damage(content, rng)
    target.write_bytes(content)
    try:
        assert objects_in(killed)[:19] == [True] * 19
    except CorruptRecordError, StoreFormatError:
        assert target.read_bytes() == content  # refused, and left as it was


def test_a_glance_leaks_no_memory(tmp_path: Path) -> None:
    """Each put of a new key begins with a glance that finds nothing."""
    store = RocksStore(tmp_path)
    store.put(b"there", b"value")
    assert_no_leak(lambda i: (store.peek(b"%d" % i), store.peek(b"there")), per_turn=2)
    store.close()


def test_damage_is_told_for_each_of_many(tmp_path: Path) -> None:
    """A record that fails its checksum, and a table of which a block does."""
    store = RocksStore(tmp_path)
    store._objects.put(b"record", seal(b"another", b"value"))
    store.put(b"intact", b"value")
    found = store.get_many([b"record", b"intact", b"missing"])
    assert isinstance(found[0], CorruptRecordError)
    assert found[1:] == [b"value", None]
    for i in range(2000):
        store.put(b"%09d" % i, os.urandom(100))
    store.close()
    store = RocksStore(tmp_path)
    store.close()
    flip_byte(max(files(tmp_path, ".sst"), key=lambda path: path.stat().st_size), 20_000)
    store = RocksStore(tmp_path)
    keys = [b"%09d" % i for i in range(0, 2000, 50)]
    found = store.get_many(keys)
    bad = [key for key, value in zip(keys, found, strict=True) if isinstance(value, CorruptRecordError)]
    assert 0 < len(bad) < len(keys)
    with pytest.raises(CorruptRecordError):
        store.peek(bad[0])
    store.close(clean=False)


def test_a_store_that_is_closed_under_a_read_says_so(tmp_path: Path) -> None:
    store = RocksStore(tmp_path)
    for i in range(READ_MAX):
        store.put(b"%08d" % i, os.urandom(1000))
    over = threading.Event()

    def read() -> None:
        while not over.is_set():
            store.get_many([b"%08d" % i for i in range(READ_MAX)])

    thread = threading.Thread(target=read)
    thread.start()
    said = ""
    try:
        store.close(clean=False)
    except StoreError as error:  # or the thread was between two reads
        said = str(error)
    finally:
        over.set()
        thread.join()
    assert said in ("", "the store is in use by another thread, and cannot be closed")


@pytest.mark.skipif(sys.platform != "linux", reason="other systems sync in a Python thread")
def test_a_commit_and_its_fsync_run_no_python(tmp_path):
    """Only the guard does, once after each file that RocksDB replaces. Opening the store replaces a few."""
    runs = []
    with closing(RocksStore(tmp_path)) as store, closing(store.syncer()) as syncer:
        gc.collect()  # or a finalizer might run meanwhile
        for sequence in range(1, 21):
            store.staged[b"key"] = seal(b"key", b"value")
            runs.append(set())
            sys.setprofile(lambda _frame, event, _argument: runs[-1].add(event))
            try:
                store.commit()
                syncer.begin()
                select.select([syncer.done], [], [], 30)
                synced = syncer.end()
            finally:
                sys.setprofile(None)
            assert (synced, store.unsynced_bytes, store.get(b"key")) == (sequence, 0, b"value")
    assert runs.count({"c_call", "c_return"}) >= 15
