"""A backup's file that passes a limit counts as corrupt, and is refused under caps on memory and time."""

import resource
import struct
import subprocess
import sys

import pytest
import xxhash

from dynafast._ext.states import StatePage
from dynafast.copies import blocks
from dynafast.copies.backups import files
from dynafast.copies.backups.files import Summary
from dynafast.protocol.limits import KEY_MAX
from dynafast.protocol.standby import CURSOR_MAX

SUMMARY = Summary(1, bytes(16), None, "ab", b"", 1, keys=1)
MEMORY_MAX = 900 * 1024 * 1024


def siblings(count):
    """Return a page whose one state has so many empty values."""
    return b"\x82\x01\x9a" + struct.pack(">I", 4 + 3 * count) + b"\x41k\0\0\0" + b"\0\x40\0" * count


def write(directory, page, summary=SUMMARY):
    payload = blocks.zstd.compress(page, 1)
    with (directory / files.file_name(1)).open("wb") as file:
        writer = files.Writer(file)
        head = blocks.MARK + struct.pack(">IQ", len(payload), xxhash.xxh3_64_intdigest(payload))
        writer.size += file.write(head + payload)
        writer.keys = 1
        writer.finish(summary)
    with (directory / files.INDEX).open("wb") as file:
        files.write_index(file, 1, 1)


def verify(directory):
    def cap():
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX, MEMORY_MAX))
        resource.setrlimit(resource.RLIMIT_CPU, (10, 10))

    words = [sys.executable, "-m", "dynafast", "backup", directory, "--verify"]
    return subprocess.run(words, capture_output=True, text=True, check=False, preexec_fn=cap)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux caps the memory of a process")
@pytest.mark.parametrize(
    ("page", "fields", "status"),
    [
        pytest.param(lambda: siblings(blocks.ELEMENTS_MAX - 1), {"cursor": bytes(CURSOR_MAX)}, 0, id="at the limits"),
        pytest.param(lambda: siblings(50_000_000), {}, 4, id="values"),
        pytest.param(
            lambda: b"\x9a" + struct.pack(">I", 60_000_000) + b"\x01" + bytes(240_000_000), {}, 4, id="states"
        ),
        pytest.param(lambda: bytes(blocks.BLOCK_MAX + 32 * 1024 * 1024), {}, 4, id="bytes"),
        pytest.param(lambda: siblings(1), {"cursor": bytes(CURSOR_MAX + 1)}, 4, id="cursor"),
        pytest.param(lambda: siblings(1), {"prefix": bytes(KEY_MAX + 1)}, 4, id="prefix"),
    ],
)
def test_a_file_beyond_a_limit_is_corrupt(tmp_path, page, fields, status):
    write(tmp_path, page(), SUMMARY._replace(**fields))
    done = verify(tmp_path)
    assert (done.returncode, "is corrupt" in done.stderr) == (status, bool(status)), done.stderr


def test_the_densest_page_that_a_backup_writes_is_within_the_limit():
    page = StatePage.of_rows((b"%d" % number, 0, 0, 0, [(0, b"", 0)] * 64) for number in range(20_000))
    for part in page.parts(files.PAGE_COUNT, files.PAGE_SIZE):
        assert len(StatePage(part.data, blocks.ELEMENTS_MAX)) == len(part)
