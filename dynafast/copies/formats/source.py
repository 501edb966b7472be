"""Opens a file for import: undoes gzip, and detects the format and the text encoding."""

import codecs
import gzip
import io
import json
import re
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, TextIO, cast

from dynafast.copies.archive import FAMILY
from dynafast.errors import BadRequestError, ConfigError

FORMATS = {".jsonl": "jsonl", ".ndjson": "jsonl", ".json": "json", ".csv": "csv", ".tsv": "tsv", ".tab": "tsv"}
GZIP_ERRORS = (gzip.BadGzipFile, EOFError, zlib.error)
HEAD_SIZE = 4096  # bytes from which the format is detected

# Decoders read ahead, so their exceptions cannot name a line. They leave a lone surrogate in place of invalid bytes,
# which valid text never contains, and the parser reports it when it gets there.
INVALID = "\udfff"
_MARK_INVALID = "dynafast.mark-invalid"
codecs.register_error(_MARK_INVALID, lambda error: (INVALID, cast(UnicodeDecodeError, error).end))

_SPREADSHEET = "save the sheet as CSV (UTF-8), and import that"
_UNSUPPORTED = {
    rb"PK(\x03\x04|\x05\x06)": f"a spreadsheet (.xlsx, .ods) or a ZIP archive: extract an archive; {_SPREADSHEET}",
    rb"\xd0\xcf\x11\xe0": f"an Excel workbook: {_SPREADSHEET}",
    rb"(\xef\xbb\xbf)?\s*<(?i:\?xml|!doctype|html|table)\b": f"an XML or HTML document: {_SPREADSHEET}",
    rb"BZh[1-9]1AY&SY|\xfd7zXZ|\x28\xb5\x2f\xfd|7z\xbc\xaf|\x1f\x8b": "compressed: decompress it first",
    rb".{257}ustar(\x00|  \x00)": "a tar archive: extract it first",
    rb"PAR1\x15|SQLite format 3\x00|%PDF-": "in a binary format: convert it to CSV or JSON Lines first",
}
_JSON_START = re.compile(r'\s*(\[\s*)?\{\s*["}]')


class SourceFile:
    """A file that is read several times, each time from its start.

    Args:
        file: open for reading in binary mode, and seekable.
        path: its name.
        encoding: the text encoding that the user has named; None: the Unicode encoding that the first bytes show.

    Attributes:
        is_export: whether it is an export in the binary format.

    Raises:
        ConfigError: the file is of a known type that cannot be imported, or contradicts *encoding*.
    """

    def __init__(self, file: BinaryIO, path: Path, encoding: str | None = None) -> None:
        self._file, self._path = file, path
        self._size = max(1, file.seek(0, io.SEEK_END))
        file.seek(0)
        self._compressed = file.read(2) == b"\x1f\x8b"
        with self.binary() as content:
            self._head = content.read(HEAD_SIZE)
        self.is_export = self._head.startswith(FAMILY)
        for pattern, what in _UNSUPPORTED.items():
            if not self.is_export and re.match(pattern, self._head, re.DOTALL):
                raise ConfigError(f"{str(path)!r} is {what}")
        self._encoding = encoding or json.detect_encoding(self._head)
        if self._head.startswith(codecs.BOM_UTF8) and self._encoding != "utf-8-sig":
            raise ConfigError(f"{str(path)!r} begins with the byte order mark of UTF-8: leave out --encoding")

    def head(self) -> str:
        """Return the beginning of the text."""
        return self._head.decode(self._encoding, errors="replace")

    def is_blank(self) -> bool:
        """Return whether the file is short, and has nothing but white space."""
        return len(self._head) < HEAD_SIZE and not self.head().strip()

    def detect_format(self) -> str | None:
        """Return the format that the content or else the name indicates; None if neither does."""
        if _JSON_START.match(self.head()):
            return "json"
        return FORMATS.get(Path(self._path.name.lower().removesuffix(".gz")).suffix)

    def fraction_read(self) -> float:
        """Return how much of the file the current pass has read, from 0 to 1."""
        return self._file.tell() / self._size

    @contextmanager
    def binary(self) -> Iterator[BinaryIO]:
        """Start a pass over the uncompressed bytes."""
        self._file.seek(0)
        if not self._compressed:
            yield self._file
            return
        try:
            with gzip.GzipFile(fileobj=self._file, mode="rb") as content:
                yield cast(BinaryIO, content)
        except GZIP_ERRORS as error:
            raise BadRequestError(f"the gzip file is truncated or corrupt ({error}): copy it again") from error

    @contextmanager
    def text(self, *, newline: str | None) -> Iterator[TextIO]:
        """Start a pass over the text, in which `INVALID` stands for bytes that the encoding does not allow."""
        with self.binary() as content:
            text = io.TextIOWrapper(content, self._encoding, _MARK_INVALID, newline)
            try:
                yield text
            except UnicodeError as error:
                raise self.encoding_error(1) from error
            finally:
                if not content.closed:
                    text.detach()  # keeps the file open for the next pass

    def encoding_error(self, line: int) -> BadRequestError:
        """Return the error for a line that contains `INVALID`."""
        name = self._encoding.removesuffix("-sig").upper()
        return BadRequestError(
            f"line {line}: the text is not valid {name}. Save the file as UTF-8, or name its encoding with --encoding"
            " (Excel on Western European Windows writes cp1252; UTF-16 without a byte order mark is usually utf-16-le)"
        )
