"""Recognises Redis's URLs and files. Only a Redis server reads the files, so the advice is to serve them."""

import gzip
import re
import zlib
from contextlib import suppress
from pathlib import Path

from dynafast.text.advice import command_line

PORT = 6390  # in the advice; not Redis's default, which a real server may have

_URL = re.compile(r"(?:(redis|valkey)(s?)|unix)://", re.IGNORECASE)
_RDB = re.compile(rb"(REDIS\d{4}|VALKEY\d{3})[\xf0-\xff]")
_AOF = re.compile(rb"(#TS:\d+\r\n)?\*\d+\r\n\$\d+\r\n")
_MANIFEST = re.compile(rb"(#.*\n)*file \S+ seq \d+ type [bih]")


def redis_url(text: str) -> str | None:
    """Return *text* with a scheme that redis-py knows; None if it is no URL of a Redis or Valkey server."""
    match = _URL.match(text)
    if match is None:
        return None
    return (f"redis{match[2].lower()}://" if match[1] else "unix://") + text[match.end() :]


def serving_advice(path: Path) -> str | None:
    """Return how to import an RDB file, an AOF file or an AOF directory; None if *path* is none of these."""
    head, packed = _head(path)
    directory = path if path.is_dir() else path.parent
    if not (path.is_dir() or _RDB.match(head) or _AOF.match(head) or _MANIFEST.match(head)):
        return None
    name = path.name.removesuffix(".gz") if packed else path.name
    # Since Redis 7, an AOF is a directory with a manifest and several files, of which the first may be an RDB file.
    manifests = [
        each
        for each in sorted(directory.glob("*.manifest"))
        if _MANIFEST.match(_head(each)[0]) and (path.is_dir() or name.startswith(each.stem))
    ]
    if manifests:
        path, directory = directory, directory.resolve().parent
        what = "an append-only directory (AOF)"
        options = ["--appendonly", "yes", "--appenddirname", path.resolve().name, "--appendfilename", manifests[0].stem]
    elif path.is_dir():
        return None
    elif _AOF.match(head) or name.endswith(".aof"):
        what, options = "an append-only file (AOF)", ["--appendonly", "yes", "--appendfilename", name]
    else:
        what, options = "a snapshot (RDB)", ["--dbfilename", name]
    program = "valkey-server" if head.startswith(b"VALKEY") else "redis-server"
    command = [program, "--bind", "127.0.0.1", "--port", str(PORT), "--save", "", "--dir", str(directory.resolve())]
    first = "Unpack it with gunzip. " if packed else ""
    first += "Work on a copy, since Redis may rewrite it. " if "AOF" in what else ""
    return (
        f"{str(path)!r} is {what} of Redis, which dynafast imports through a server. {first}Serve it, then import:\n"
        f"{command_line(*command, *options)}\n{command_line('dynafast', 'import', f'redis://127.0.0.1:{PORT}')}"
    )


def _head(path: Path) -> tuple[bytes, bool]:
    """Return the first bytes of a regular file, and whether it is gzipped."""
    with suppress(OSError, EOFError, zlib.error):
        if path.is_file():  # reading from a pipe would consume it
            with path.open("rb") as file:
                head = file.read(256)
            if not head.startswith(b"\x1f\x8b"):
                return head, False
            with gzip.open(path) as unpacked:
                return unpacked.read(256), True
    return b"", False
