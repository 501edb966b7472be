"""RocksDB's settings for a node: all that differ from RocksDB's defaults, with their reasons.

The sizes suit several nodes on one small machine. With them RocksDB takes some 10 MB of memory in an idle node, and
less than 100 MB in a busy one.
"""

from rocksdict import (
    BlockBasedIndexType,
    BlockBasedOptions,
    Cache,
    DBCompressionType,
    DBRecoveryMode,
    Env,
    Options,
    WriteOptions,
)

from dynafast.storage.descriptors import for_store
from dynafast.storage.interface import Family

_MIB = 1024 * 1024
_CACHE_SIZE = 8 * _MIB  # for blocks of all families; the system's page cache has the others, still compressed
_BLOB_SIZE_MIN = 4096  # smaller values stay in the tables


def database_options() -> Options:
    """Return the options of the whole database, and of its default column family, which stays empty."""
    options = Options(raw_mode=True)
    options.create_if_missing(create_if_missing=True)
    options.create_missing_column_families(create_missing_cfs=True)
    # A power cut can leave half a record at the end of a log. That record was never synced, so it may be dropped. If
    # anything else in a log cannot be read, the database must not open. RocksDB's default, point_in_time, would open it
    # without all records after the damage, also synced and acknowledged ones, and would not report that.
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    # Column families that are seldom written keep old logs alive. Above this size of all logs, RocksDB flushes those
    # families. So there is less to replay, the database opens quickly, and expired values leave the disk soon.
    options.set_max_total_wal_size(20 * _MIB)
    # Compactions wait for the processor, not requests. Nodes on one machine often compact at the same time.
    background = Env()
    background.lower_thread_pool_cpu_priority()  # only compactions: flushes have threads of their own
    options.set_env(background)
    options.set_max_background_jobs(2)  # one flush and one compaction, for several nodes on two cores
    options.set_max_open_files(for_store())
    options.set_max_file_opening_threads(2)
    options.set_bytes_per_sync(1 * _MIB)  # write tables to the disk as they grow, so that no burst delays an fsync
    options.set_avoid_unnecessary_blocking_io(True)  # delete files in the background, not during a read
    options.set_allow_concurrent_memtable_write(False)  # only one thread writes, and the simple insert is faster
    options.set_keep_log_file_num(3)  # these are RocksDB's text logs
    options.set_max_log_file_size(1 * _MIB)
    options.set_stats_dump_period_sec(0)  # nobody reads the statistics
    options.set_stats_persist_period_sec(0)
    return options


def family_options() -> dict[str, Options]:
    """Return the options of each column family. All families share one block cache."""
    table = BlockBasedOptions()
    table.set_block_cache(Cache(_CACHE_SIZE))
    # Keep index and filter blocks in the cache too. Otherwise their memory would grow with the data, without a limit.
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    # Cut them into small blocks. As whole blocks, those of some million records do not fit into the cache, and each
    # read would load a megabyte of them: with 6 million records, a get took 217 µs instead of 19.
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_metadata_block_size(4096)
    table.set_pin_top_level_index_and_filter(True)
    # 10 bits per key give 1 % false positives. A put reads first, and for a new key the filter makes that read cheap.
    table.set_bloom_filter(10, block_based=False)
    return {family.value: _one_family(family, table) for family in Family}


def _one_family(family: Family, table: BlockBasedOptions) -> Options:
    options = Options(raw_mode=True)
    options.set_block_based_table_factory(table)
    options.set_compression_type(DBCompressionType.lz4())
    options.set_max_write_buffer_number(4)  # three may wait for the disk before writes are refused
    if family is not Family.OBJECTS:
        options.set_write_buffer_size(4 * _MIB)
        return options
    options.set_write_buffer_size(12 * _MIB)
    # Most keys that are looked for are not in the write buffer. A filter spares the search there, which is a tenth of
    # what the store takes for a put of a new key, or for a get from a table.
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(0.02)
    # Values that have ended take room until the new tables are merged into the first level below them. So this happens
    # after three tables, not four, and that level is half as large as usual, so that each merge rewrites less.
    options.set_level_zero_file_num_compaction_trigger(3)
    options.set_max_bytes_for_level_base(128 * _MIB)
    # Values of some KB are written once, to files of their own, and compaction moves only keys and pointers. At 2000
    # puts of 20 KB a second, the p99.9 of a put was 4 ms instead of 24 ms (2 cores, 0.7 GB of objects).
    options.set_enable_blob_files(True)
    options.set_min_blob_size(_BLOB_SIZE_MIN)
    options.set_blob_compression_type(DBCompressionType.lz4())
    options.set_blob_file_size(64 * _MIB)
    options.set_enable_blob_gc(True)
    options.set_blob_gc_force_threshold(0.5)  # rewrite the oldest blob files once half of them is overwritten
    return options


def write_options() -> WriteOptions:
    """Return the options of all writes: they are not synced, and fail where RocksDB would block the thread."""
    options = WriteOptions()
    options.no_slowdown = True  # a write that blocks would hold the interpreter's lock, and so stop the whole node
    return options
