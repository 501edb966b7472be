"""Listing, verifying and pruning backups, and what happens when their files are harmed. No cluster takes part."""

import errno
import os
import resource
import shutil
import stat
import struct
import subprocess
import sys
import zlib
from pathlib import Path
from random import Random

import pytest
import xxhash

from dynafast import Version
from dynafast._ext.clock import from_ms
from dynafast._ext.codec import dumps
from dynafast._ext.states import StatePage
from dynafast.client.calls.apply import State
from dynafast.copies.backups.directory import Directory
from dynafast.copies.backups.files import Summary, Writer, file_name
from dynafast.copies.backups.merging import merged
from dynafast.copies.backups.repository import BackupError
from dynafast.copies.backups.series import Backups
from dynafast.copies.blocks import MARK, zstd
from dynafast.copies.pipeline import Meter
from dynafast.protocol import ATOMIC_PREFIX

NOW_MS = 1_800_000_000_000


def state(key, value=None, *, end=0, **atomic):
    return State(key, [] if value is None else [Version(0, 0, 1, b"", value, end)], **atomic)


def add(path, states, *, full=False):
    directory = Backups(Directory(path))
    with directory.writing(create=True):
        number = directory.last + 1
        parent = None if full or number == 1 else directory.summary(number - 1).id
        with directory.repository.replacing(file_name(number)) as file:
            writer = Writer(file)
            writer.write(StatePage.of(states))
            writer.finish(Summary(number, os.urandom(16), parent, "c1", b"", NOW_MS + number, b"cursor"))
        directory.set_range(directory.first, number)


def latest(path, number):
    directory = Backups(Directory(path))
    with directory.reading(), merged(directory, number, Meter()) as backup:
        return [
            State(key, [Version(0, 0, time, b"", *value) for time, *value in values], *numbers)
            for page in backup.pages()
            for key, _, *numbers, values in page.rows()
        ]


def values(path, number):
    states = latest(path, number)
    assert len({one.stored_key for one in states}) == len(states)
    return {one.stored_key: one.versions[0].value for one in states if one.versions}


@pytest.fixture
def path(tmp_path):
    """A full backup and three increments."""
    for number in range(1, 5):
        add(tmp_path / "b", [state(b"k", b"%d" % number), state(b"k%d" % number, b"v")])
    return tmp_path / "b"


def file(path, number):
    return path / f"{number:08}.backup"


def usable(run, path, option="--verify"):
    done = run("backup", str(path), option, "--json")
    assert done.status == (4 if done.object["problems"] else 0)
    return [one["number"] for one in done.object["backups"] if one["problem"] is None]


def test_every_backup_has_the_last_state_of_each_key_also_after_a_prune(run, tmp_path):
    random, model, models = Random(1), {}, {}
    for number in range(1, 9):
        if full := number == 6:
            model = {}
        states = [state(b"%d" % random.randrange(150), random.choice([None, random.randbytes(3)])) for _ in range(300)]
        add(tmp_path, states, full=full)
        model |= {one.stored_key: one.versions and one.versions[0].value for one in states}
        models[number] = {key: value for key, value in model.items() if value}
    for keep, pruned in (9, 0), (6, 2), (3, 3), (1, 2):
        assert run("backup", str(tmp_path), "--prune", "--keep", str(keep), "--json").object == {"pruned": pruned}
        kept = list(models)[-keep:]
        assert usable(run, tmp_path) == kept == list(Backups(Directory(tmp_path)).sizes())
        assert [values(tmp_path, number) for number in kept] == [models[number] for number in kept]


def test_a_merge_forgets_deleted_and_expired_keys_but_no_fencing_token(run, tmp_path):
    fenced, later = state(ATOMIC_PREFIX + b"f", version=9, fence=7), state(b"later", b"v", end=from_ms(NOW_MS + 99))
    add(tmp_path, [state(b"gone", b"v"), state(b"expired", b"v", end=from_ms(NOW_MS)), later])
    add(tmp_path, [state(b"gone"), fenced])
    assert run("backup", str(tmp_path), "--prune", "--keep", "1").status == 0
    assert sorted(latest(tmp_path, 2)) == [later, fenced]


def test_any_flipped_byte_and_any_truncation_is_noticed(path):
    whole = file(path, 2).read_bytes()
    for at in range(len(whole)):
        for harmed in whole[:at], whole[:at] + bytes([whole[at] ^ 0x10]) + whole[at + 1 :]:
            file(path, 2).write_bytes(harmed)
            with pytest.raises(BackupError, match="00000002"):
                latest(path, 3)


@pytest.mark.parametrize("lost", [[1], [2], [4], [2, 3], [3, 4]])
def test_a_missing_file_is_named_and_spoils_only_what_depends_on_it(run, path, lost):
    for number in lost:
        file(path, number).unlink()
    assert usable(run, path, "--list") == list(range(1, lost[0]))
    done = run("restore", str(path), "--at", "127.0.0.1:1")
    assert (done.status, f"{lost[-1]:08}.backup is missing" in done.err) == (4, True)


def test_a_renamed_file_and_one_of_another_directory_are_noticed(run, path, tmp_path):
    for _ in range(3):
        add(tmp_path / "other", [])
    for wrong, left in (file(path, 2), [1, 2]), (file(tmp_path / "other", 3), [1, 2]):
        shutil.copy(wrong, file(path, 3))
        assert usable(run, path) == left


def test_without_its_index_a_restore_must_name_the_backup(run, path):
    (path / "index").write_bytes(b"dynafast backup 1\nnonsense")
    assert usable(run, path) == [1, 2, 3, 4]
    assert "add --to 4" in run("restore", str(path), "--at", "127.0.0.1:1").err


def forge(path, number, payload=None, **fields):
    """Replace a backup by a file whose checksums are right."""

    def block(data):
        return MARK + struct.pack(">IQ", len(data), xxhash.xxh3_64_intdigest(data)) + data

    summary = Summary(number, b"id", None, "c1", b"", NOW_MS, keys=int(payload is not None))._asdict() | fields
    start = b"dynafast backup 2\n" + (b"" if payload is None else block(payload))
    file(path, number).write_bytes(start + block(zlib.compress(dumps(summary))) + struct.pack(">Q", len(start)))


def test_malformed_files_are_refused_whatever_their_checksums(run, path):
    row = [b"key", [[1, b"value", 0]], 0, 0, False]
    rows = [row[:1], ["key", *row[1:]], [b"", *row[1:]], [*row[:2], -1, 0, False], [*row[:2], None, 0, False], 7]
    rows += [[b"key", values, 0, 0, False] for values in ([[1, None, 0]], [[1, b""]], [[1, b"", 1.5]], None)]
    payloads = [b"plain", zlib.compress(dumps({})), zstd.compress(b"no page"), zlib.compress(dumps([row]))[:-1]]
    cases = [{"payload": one} for one in [*payloads, *(zlib.compress(dumps([row])) for row in rows)]]
    cases += [{"time_ms": "noon"}, {"time_ms": 2**63}, {"keys": -1}, {"keys": 1}, {"cluster": "\x1b"}, {"lag_ms": -1}]
    for case in cases:
        forge(path, 4, **case)
        assert usable(run, path) == [1, 2, 3], case
    forge(path, 4, zlib.compress(dumps([row])))
    assert usable(run, path) == [1, 2, 3, 4]


def verify_within(path, memory):
    return subprocess.run(
        [sys.executable, "-m", "dynafast", "backup", str(path), "--verify"],
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_AS, (memory, memory)),
        capture_output=True,
        check=False,
    )


def test_a_block_that_would_fill_the_memory_is_refused(path):
    packer, mib = zlib.compressobj(wbits=-15), bytes(1 << 20)
    piece = packer.compress(mib) + packer.flush(zlib.Z_FULL_FLUSH)
    forge(path, 3, b"\x78\xda" + piece * 4096)
    packer = zstd.ZstdCompressor()
    first, piece = (packer.compress(mib, packer.FLUSH_BLOCK) for _ in range(2))
    forge(path, 4, first + piece * 4096 + packer.flush())
    done = verify_within(path, 1 << 29)
    assert (done.returncode, done.stderr.count(b"is corrupt at byte")) == (4, 2), done.stderr


def test_a_corrupt_block_length_needs_no_memory(path):
    """The second file is long enough to have as many bytes as its first block claims."""
    for number, hole in (3, 0), (4, 255 << 20):
        data = bytearray(file(path, number).read_bytes())
        struct.pack_into(">I", data, data.index(MARK) + len(MARK), 250 << 20)
        summary = data.rindex(MARK)
        with file(path, number).open("wb") as opened:
            opened.write(data[:summary])
            opened.seek(summary + hole)
            opened.write(data[summary:-8] + struct.pack(">Q", summary + hole))
    done = verify_within(path, 200 << 20)
    assert (done.returncode, done.stderr.count(b"is corrupt at byte")) == (4, 2), done.stderr


def test_a_marker_spoils_the_listing_until_the_repaired_file_is_read(run, path):
    whole = file(path, 2).read_bytes()
    file(path, 2).write_bytes(whole.replace(MARK, bytes(len(MARK)), 1))
    assert usable(run, path, "--list") == [1, 2, 3, 4]
    assert usable(run, path) == [1]
    file(path, 2).write_bytes(whole)
    assert usable(run, path, "--list") == [1]
    assert values(path, 4)[b"k"] == b"4"
    assert usable(run, path, "--list") == [1, 2, 3, 4]


def test_a_reader_that_cannot_leave_a_marker_asks_for_a_full_backup(run, path, monkeypatch):
    def read_only(*_):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    file(path, 2).write_bytes(file(path, 2).read_bytes().replace(MARK, bytes(len(MARK)), 1))
    monkeypatch.setattr(Directory, "replacing", read_only)
    done = run("backup", str(path), "--verify")
    assert (done.status, "is corrupt" in done.err, "--full" in done.err) == (4, True, True)


def test_a_large_block_that_does_not_compress_is_read_back(tmp_path):
    large = State(b"key", [Version(0, 0, time, b"", os.urandom(6 << 20)) for time in range(3)])
    add(tmp_path, [large])
    assert latest(tmp_path, 1) == [large]


def test_a_key_with_large_siblings_is_read_back(tmp_path):
    large = State(b"key", [Version(0, 0, time, b"", bytes(8 << 20)) for time in range(3)])
    add(tmp_path, [large])
    assert latest(tmp_path, 1) == [large]


def test_backups_are_for_their_owner_only(path):
    assert {one.stat().st_mode & 0o077 for one in [path, *path.iterdir()]} == {0}


@pytest.mark.parametrize(("code", "works"), [(errno.EINVAL, True), (errno.EIO, False)])
def test_a_directory_that_cannot_be_synced_is_used_unless_its_disk_fails(run, path, monkeypatch, code, works):
    def fsync(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "fsync", fsync)
    assert (run("backup", str(path), "--prune", "--keep", "2").status == 0) == works


@pytest.mark.parametrize(
    "url", ["s3://id:secret@bucket/a", "s3:/id:secret@bucket", "https://id:secret@host/", "s3://bucket?key=secret"]
)
def test_a_url_with_credentials_is_refused_and_not_shown(run, url):
    done = run("backup", url, "--list")
    assert (done.status, "s3://BUCKET/PREFIX" in done.err, "secret" in done.err) == (2, True, False)


def test_a_later_format_is_refused(run, path):
    (path / "index").write_bytes(b"dynafast backup 3\n")
    for options in ["--list"], ["--prune", "--keep", "1"]:
        assert "install a later release" in run("backup", str(path), *options).err


def test_a_prune_deletes_nothing_unless_the_oldest_that_it_keeps_is_intact(run, path):
    add(path, [state(b"k", b"in a full backup")], full=True)
    for number, keep in (2, "2"), (5, "1"):
        with file(path, number).open("r+b") as opened:
            opened.seek(40)
            opened.write(b"rot")
        assert "nothing was pruned" in run("backup", str(path), "--prune", "--keep", keep).err
    assert list(Backups(Directory(path)).sizes()) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("steps", range(4))
def test_a_prune_that_is_interrupted_at_any_step_can_be_repeated(run, path, monkeypatch, steps):
    left = iter(range(steps))

    def interruptible(method):
        def call(self, *arguments, **options):
            if not options and next(left, None) is None:
                raise KeyboardInterrupt
            return method(self, *arguments, **options)

        return call

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", interruptible(Path.replace))
        patch.setattr(Path, "unlink", interruptible(Path.unlink))
        assert run("backup", str(path), "--prune", "--keep", "2").status == 130
    assert usable(run, path) == ([1, 2, 3, 4] if steps < 2 else [3, 4])
    assert run("backup", str(path), "--prune", "--keep", "2").status == 0
    assert (list(Backups(Directory(path)).sizes()), len(values(path, 4))) == ([3, 4], 5)


def test_on_a_full_disk_a_prune_works_unless_it_must_merge(run, path, monkeypatch):
    add(path, [], full=True)
    opened = os.open

    def full(name, *arguments, **options):
        if str(name).endswith(".partial"):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return opened(name, *arguments, **options)

    monkeypatch.setattr(os, "open", full)
    assert "No space left" in run("backup", str(path), "--prune", "--keep", "2").err
    assert usable(run, path) == [1, 2, 3, 4, 5]
    assert run("backup", str(path), "--prune", "--keep", "1").status == 0
    assert usable(run, path) == [5]


def test_a_prune_gives_way_to_a_backup_and_to_a_restore(run, path):
    with Directory(path).writing():
        assert "another backup" in run("backup", str(path), "--prune", "--keep", "1").err
        assert usable(run, path) == [1, 2, 3, 4]
    with Directory(path).reading():
        assert "prune later" in run("backup", str(path), "--prune", "--keep", "1").err
    assert usable(run, path) == [1, 2, 3, 4]


@pytest.mark.parametrize(
    "words",
    [
        "backup --list --verify",
        "backup --prune",
        "backup --list --every 1h",
        "backup --every 0",
        "backup --keep 0",
        "restore --table shop --prefix s",
    ],
)
def test_bad_options_are_refused(run, path, words):
    assert run(*words.split(), str(path), "--at", "127.0.0.1:1").status == 2
