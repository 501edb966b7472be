"""Reads a file without an end as an import does, under caps on memory and CPU time, and prints the refusal.

Arguments: the name of a reader, the MiB that it may take, the file's beginning, and the text that then repeats.
"""

import io
import resource
import sys
from collections import deque
from pathlib import Path

from dynafast import BadRequestError
from dynafast.copies.formats import lines, s3
from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.formats.table import Layout, Table
from dynafast.copies.formats.typed import TypedReader

CPU_MAX_S = 30
DOUBTS = Doubts([], print)
READERS = {
    "export": lambda source: lines.read_rows(source, None, DOUBTS),
    "json": lambda source: lines.read_rows(source, "id", DOUBTS),
    "csv": lambda source: Table(source, "id", Layout()).rows(DOUBTS),
    "typed": lambda source: TypedReader("things", DOUBTS).items(source),
    "description": s3.all_objects,
}


class Endless(io.RawIOBase):
    def __init__(self, start, piece):
        self._start = start
        self._piece = piece
        self._at = 0

    def readable(self):
        return True

    def seekable(self):
        return True

    def seek(self, offset, whence=io.SEEK_SET):
        self._at = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: 1 << 60}[whence]
        return self._at

    def readinto(self, buffer):
        phase = max(0, self._at - len(self._start)) % len(self._piece)
        repeats = self._piece[phase:] + self._piece * (len(buffer) // len(self._piece) + 1)
        buffer[:] = (self._start[self._at :] + repeats)[: len(buffer)]
        self._at += len(buffer)
        return len(buffer)


def main(reader, mib, start, piece):
    used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (used + (int(mib) << 20),) * 2)
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_MAX_S,) * 2)
    source = SourceFile(io.BufferedReader(Endless(start.encode(), piece.encode()), 1 << 16), Path("endless"))
    try:
        deque(READERS[reader](source), maxlen=0)
    except BadRequestError as error:
        print(error)


if __name__ == "__main__":
    main(*sys.argv[1:])
