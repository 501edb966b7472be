"""The blocks of which exports and backups consist. Each can be checked by itself.

A block is `MARK`, the length of its payload (4 bytes, big-endian), the XXH3-64 of its payload (8 bytes), and the
payload. That is a page of states, compressed with zstd, or any other CBOR item, compressed with zlib.

May not: trust a file, whatever its checksums.
"""

import os
import struct
import zlib
from collections.abc import Iterator
from compression import zstd
from typing import Any, BinaryIO

import xxhash

from dynafast._ext.codec import dumps, loads
from dynafast._ext.states import StatePage
from dynafast.errors import TooLargeError

MARK = b"\xffDFBLOCK"
LEVEL = 1  # a higher one takes much longer and saves little
BLOCK_MAX = 256 * 1024 * 1024  # bytes, compressed or not
ELEMENTS_MAX = 1_000_000  # states and values of a page, which is also the codec's limit for any other item
PIECE_SIZE = 16 * 1024 * 1024  # a larger block is measured before it is kept
CHECK_SIZE = 1024 * 1024  # of one read, while the checksum of such a block is computed

_ZSTD = b"\x28\xb5\x2f\xfd"  # begins each frame, and no stream of zlib
_HEAD = struct.Struct(f">{len(MARK)}sIQ")


def write_block(file: BinaryIO, item: object) -> int:
    """Write a `StatePage` or a CBOR item as one block, and return its size."""
    data = item.data if isinstance(item, StatePage) else dumps(item)
    payload = zstd.compress(data, LEVEL) if isinstance(item, StatePage) else zlib.compress(data, LEVEL)
    if max(len(data), len(payload)) > BLOCK_MAX:
        raise TooLargeError(f"the siblings of a key exceed {BLOCK_MAX >> 20} MiB: resolve them", {"limit": BLOCK_MAX})
    file.write(_HEAD.pack(MARK, len(payload), xxhash.xxh3_64_intdigest(payload)))
    file.write(payload)
    return _HEAD.size + len(payload)


def read_block(file: BinaryIO) -> Any:
    """Return the page or the item of the next block; None if it is corrupt or there is none."""
    mark, size, checksum = _HEAD.unpack(file.read(_HEAD.size).ljust(_HEAD.size, b"\0"))
    if mark != MARK or size > BLOCK_MAX or (payload := _read_payload(file, size, checksum)) is None:
        return None
    is_page = payload.startswith(_ZSTD)
    try:
        pieces = _pieces(payload, zstd.ZstdDecompressor() if is_page else zlib.decompressobj())
        data = next(pieces)
        if sum(map(len, pieces)):
            data = zstd.decompress(payload) if is_page else zlib.decompress(payload)
        return StatePage(data, ELEMENTS_MAX) if is_page else loads(data)
    except ValueError, zlib.error, zstd.ZstdError:
        return None


def _read_payload(file: BinaryIO, size: int, checksum: int) -> bytes | None:
    """Return the next bytes if they have the checksum. *size* may be corrupt, so a large one is checked in pieces."""
    if size > PIECE_SIZE:
        digest, left = xxhash.xxh3_64(), size
        while piece := file.read(min(left, CHECK_SIZE)):
            digest.update(piece)
            left -= len(piece)
        if left or digest.intdigest() != checksum:
            return None
        file.seek(-size, os.SEEK_CUR)
    payload = file.read(size)
    return payload if len(payload) == size and xxhash.xxh3_64_intdigest(payload) == checksum else None


def _pieces(payload: bytes, stream: Any) -> Iterator[bytes]:
    for _ in range(BLOCK_MAX // PIECE_SIZE + 1):
        yield stream.decompress(payload, PIECE_SIZE)
        if stream.eof:
            break
        payload = getattr(stream, "unconsumed_tail", b"")  # zstd keeps its input itself
    if not stream.eof or stream.unused_data:
        raise ValueError("the block is too large, or not one compressed stream")
