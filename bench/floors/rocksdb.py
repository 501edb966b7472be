"""What a record costs in RocksDB through rocksdict, with no node around it."""

import random
import time
from collections.abc import Callable, Sequence
from functools import partial
from tempfile import TemporaryDirectory
from typing import NamedTuple

from rocksdict import Options, Rdict, WriteBatch, WriteOptions

BATCH_COUNT = 50
KEY_SIZE = 24
# A value of 100 bytes with its version.
RECORD_SIZE = 160


class RecordCosts(NamedTuple):
    """Microseconds of the calling thread for one record. Writes leave out the log, which the floor's server has."""

    write_alone: float
    write_in_batch: float
    read_in_order: float
    delete_in_batch: float


def _write(database: Rdict, rows: Sequence[tuple[bytes, bytes | None]], batch_count: int) -> None:
    options = WriteOptions()
    options.disable_wal = True
    for first in range(0, len(rows), batch_count):
        batch = WriteBatch(raw_mode=True)
        for key, record in rows[first : first + batch_count]:
            if record is None:
                batch.delete(key)
            else:
                batch.put(key, record)
        database.write(batch, options)


def _read_all(database: Rdict) -> None:
    iterator = database.iter()
    iterator.seek_to_first()
    while iterator.valid():
        iterator.key()
        iterator.value()
        iterator.next()


def measure(records: int) -> RecordCosts:
    """Write so many records with random keys, read them from an SST file, and delete them."""

    def cost_us(work: Callable[[], None]) -> float:
        begun_ns = time.thread_time_ns()
        work()
        return (time.thread_time_ns() - begun_ns) / records / 1000

    rows = [(random.randbytes(KEY_SIZE), random.randbytes(RECORD_SIZE)) for _ in range(records)]
    with TemporaryDirectory() as directory:
        database = Rdict(directory, Options(raw_mode=True))
        try:
            alone = cost_us(partial(_write, database, rows, 1))
            database.flush()
            in_batch = cost_us(partial(_write, database, rows, BATCH_COUNT))
            database.compact_range(None, None)
            read = cost_us(partial(_read_all, database))
            delete = cost_us(partial(_write, database, [(key, None) for key, _ in sorted(rows)], BATCH_COUNT))
        finally:
            database.close()
    return RecordCosts(alone, in_batch, read, delete)
