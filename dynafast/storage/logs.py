"""Checks RocksDB's logs (write-ahead logs and manifests) for damage before RocksDB opens them.

RocksDB (9.8) refuses a log with a wrong checksum. But it does not notice three other kinds of damage:

* A record has a type that only reused logs have, in a log that is not reused. RocksDB then loops for ever (its issue
  13333), in every recovery mode, and holds the interpreter's lock. One flipped bit is enough.
* The length of a record points past the end of the file. RocksDB takes the record for one that a power cut has torn,
  and drops it together with all whole records behind it.
* There are zeros where a record should start. RocksDB skips them and all records up to the end of the block.

Each of these would hang the node, or lose acknowledged writes without a word. So this module refuses such a log.

Conversely, RocksDB refuses a WAL whose last record is torn and followed by zeros. That is what a power cut leaves when
the file's size has reached the disk and its last bytes have not. `check_log` finds where to cut such a tail off.
"""

from collections.abc import Iterator
from functools import cache
from pathlib import Path

from dynafast.errors import CorruptRecordError

_BLOCK_SIZE = 32 * 1024
_HEADER_SIZE = 7  # checksum (4 bytes), length (2), both little-endian, type (1); no record crosses the end of a block
_SECTOR_SIZE = 512
_ZEROS_MIN = 8  # fewer at the end of a log may well belong to its last record, unless they fill a sector's beginning
_WHOLE, _FIRST, _MIDDLE, _LAST = _KINDS = range(1, 5)  # a record, or a part of one; type 0 is never written
_KINDS_OF_REUSED_LOGS = frozenset({5, 6, 7, 8, 11})  # the store never lets RocksDB reuse a log
_CASTAGNOLI = 0x82F63B78  # the polynomial of CRC-32C


def check_log(path: Path) -> int | None:
    """Return where a tail of zeros begins, including the record that it has torn; None if the log has no such tail.

    RocksDB itself checks the checksums of whole records. Cost: about 0.2 µs for each record; up to some seconds if the
    log ends with a torn record.

    Raises:
        CorruptRecordError: the log has one of the three kinds of damage above.
    """
    start, zeros, last = 0, None, (0, b"")  # `last`: the last block that holds data, and its offset
    with path.open("rb") as log:
        while block := log.read(_BLOCK_SIZE):
            end = 0
            if zeros is None:
                end = _walk_block(block, f"{path.name}, block at {start}")
                last = (start, block) if end else last
                if block[end + 4 : end + _HEADER_SIZE] == bytes(3):  # length and type are zero: only zeros may follow
                    zeros = start + end
                    end += 4  # the log may be torn within the checksum
            start += len(block)
            if zeros is not None and block.count(0, end) < len(block) - end:
                raise CorruptRecordError(f"{path.name}: zeros and then more data before byte {start}")
    torn = _torn_record(last[1])
    return zeros if torn is None else last[0] + torn


def _torn_record(block: bytes) -> int | None:
    """Return the offset of a record that fails its checksum and within which the block's final zeros begin."""
    boundary = len(block.rstrip(b"\0"))
    if len(block) - boundary < _ZEROS_MIN:
        boundary = -(-boundary // _SECTOR_SIZE) * _SECTOR_SIZE
    offset = 0
    while offset < boundary < len(block):
        end = offset + _HEADER_SIZE + int.from_bytes(block[offset + 4 : offset + 6], "little")
        if end > boundary:
            kept = int.from_bytes(block[offset : offset + 4], "little")
            whole = offset + _HEADER_SIZE <= end <= len(block) and any(block[offset:end])
            if not whole or kept == _masked_checksum(block[offset + 6 : end]):
                return None
            return None if _holds_a_record(block, offset + _HEADER_SIZE) else offset  # else its length is corrupt
        offset = end
    return None


def records(log: bytes) -> Iterator[bytes]:
    """Yield the complete records of a log that is not corrupt. It may begin at any block, and its end may be torn."""
    record = None
    for start in range(0, len(log), _BLOCK_SIZE):
        block, offset = log[start : start + _BLOCK_SIZE], 0
        while offset + _HEADER_SIZE <= len(block):
            kind, length = block[offset + 6], block[offset + 4] | block[offset + 5] << 8
            offset += _HEADER_SIZE + length
            if kind in (_WHOLE, _FIRST):
                record = b""
            if record is None or offset > len(block):
                continue
            record += block[offset - length : offset]
            if kind in (_WHOLE, _LAST):
                yield record
                record = None


def last_blocks(path: Path, count: int) -> bytes:
    """Return the last *count* blocks of a log."""
    with path.open("rb") as log:
        last = path.stat().st_size // _BLOCK_SIZE
        log.seek(max(0, last + 1 - count) * _BLOCK_SIZE)
        return log.read()


def framed(record: bytes, size: int) -> bytes:
    """Return the bytes that append *record* to a log of *size* bytes."""
    result, begun = b"", False
    while True:
        space = _BLOCK_SIZE - (size + len(result)) % _BLOCK_SIZE - _HEADER_SIZE
        if space < 0:
            result += bytes(space + _HEADER_SIZE)
            continue
        part, record = record[:space], record[space:]
        body = bytes([(_MIDDLE if record else _LAST) if begun else (_FIRST if record else _WHOLE)]) + part
        result += _masked_checksum(body).to_bytes(4, "little") + len(part).to_bytes(2, "little") + body
        if not record:
            return result
        begun = True


def _walk_block(block: bytes, place: str) -> int:
    """Return where the whole records of a block end: at a torn record, at zeros, or at less than a header."""
    offset, last = 0, len(block) - _HEADER_SIZE
    while offset <= last:
        kind = block[offset + 6]
        length = block[offset + 4] | block[offset + 5] << 8
        if kind in _KINDS_OF_REUSED_LOGS:
            raise CorruptRecordError(f"{place}: a record has the type {kind}, which only reused logs have")
        if kind == 0 and length == 0:
            break
        if offset + _HEADER_SIZE + length > len(block):
            if _holds_a_record(block, offset + _HEADER_SIZE):
                raise CorruptRecordError(f"{place}: the record at {offset} is shorter than its header says")
            break
        offset += _HEADER_SIZE + length
    return offset


def _holds_a_record(block: bytes, offset: int) -> bool:
    """Return whether there is a whole record anywhere in *block* from *offset* on, where a torn one seems to be."""
    for start in range(offset, len(block) - _HEADER_SIZE):
        end = start + _HEADER_SIZE + (block[start + 4] | block[start + 5] << 8)
        if block[start + 6] in _KINDS and end <= len(block):
            kept = int.from_bytes(block[start : start + 4], "little")
            if kept == _masked_checksum(block[start + 6 : end]):
                return True
    return False


def _masked_checksum(data: bytes) -> int:
    """Return the CRC-32C of *data* in the masked form that RocksDB writes into its logs."""
    table = _checksum_table()
    checksum = 0xFFFFFFFF
    for byte in data:
        checksum = table[(checksum ^ byte) & 0xFF] ^ checksum >> 8
    checksum ^= 0xFFFFFFFF
    return ((checksum >> 15 | checksum << 17) + 0xA282EAD8) & 0xFFFFFFFF


@cache
def _checksum_table() -> list[int]:
    table = []
    for entry in range(256):
        for _ in range(8):
            entry = entry >> 1 ^ (_CASTAGNOLI if entry & 1 else 0)
        table.append(entry)
    return table
