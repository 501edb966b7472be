"""RocksDB's settings for a node: all that differ from RocksDB's defaults, with their reasons.

Memory sizes come from the node's budget (`dynafast.storage.budget`).
"""

from pathlib import Path

from rocksdict import BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options, SliceTransform, WriteOptions

from dynafast.storage.budget import MEMTABLES, Budget
from dynafast.storage.descriptors import for_store
from dynafast.storage.interface import POSITION_SIZE, Family

COMPACTIONS_MAX = 3  # that RocksDB runs at the same time

_BASE_OPTIONS = Path(__file__).with_name("base_options")
_MIB = 1024 * 1024
_BLOCK_SIZE = 4096  # RocksDB's default
_WINDOW_BITS = -14  # the same

_BLOB_SIZE_MIN = 4096  # smaller values stay in the tables: docs/internals/rocksdb.md says why

# Cuts the index and the filter of new SST files into small blocks. That adds 2 µs to a lookup. But whole ones that do
# not fit into the block cache make each lookup load a megabyte: 217 µs instead of 19.
PARTITIONED_INDEXES = {"block_based_table_factory": "{index_type=kTwoLevelIndexSearch;partition_filters=true}"}


def indexes_fit(cache_size: int, keys: int, size: int) -> bool:
    """Return whether the whole indexes and filters of *keys* in SST files of *size* bytes fit half a block cache."""
    filters = keys * 11 // 4  # with 10 bits for a key, and as many for its position
    return filters + size // 100 < cache_size // 2


def database_options(budget: Budget) -> Options:
    """Return the options of the whole database, and of its default column family, which stays empty."""
    options, _ = Options.load_latest(str(_BASE_OPTIONS))
    options.create_if_missing(create_if_missing=True)
    options.create_missing_column_families(create_missing_cfs=True)
    # A power cut can leave half a record at the end of a log. That record was never synced, so it may be dropped. If
    # anything else in a log cannot be read, the database must not open. RocksDB's default, point_in_time, would open it
    # without all records after the damage, also synced and acknowledged ones, and would not report that.
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    # Column families that are seldom written keep old logs alive. Above this size of all logs, RocksDB flushes those
    # families. So there is less to replay, the database opens quickly, and expired values leave the disk soon.
    options.set_max_total_wal_size(2 * budget.memtable)
    # After a full disk, RocksDB resumes only with as much free space as the largest memtable of any family.
    options.set_write_buffer_size(budget.memtable)
    # One flush and one compaction, and up to two more compactions when they fall behind. They run at normal priority:
    # at a lower one they starve on a busy machine.
    options.set_max_background_jobs(1 + COMPACTIONS_MAX)
    options.set_max_open_files(for_store())
    # Further threads would start with each reopening, and RocksDB aborts the process if the system refuses one.
    options.set_max_file_opening_threads(1)
    # Tables and blob files reach the disk as they grow, so that no burst delays an fsync. This build of RocksDB lacks
    # sync_file_range, so it does that only with strict_bytes_per_sync, which the base options set.
    options.set_bytes_per_sync(1 * _MIB)
    options.set_avoid_unnecessary_blocking_io(True)  # delete files in the background, not during a read
    options.set_keep_log_file_num(3)  # these are RocksDB's text logs
    options.set_max_log_file_size(1 * _MIB)
    options.set_stats_dump_period_sec(0)  # nobody reads the statistics
    return options


def block_cache(budget: Budget) -> Cache:
    """Return an empty block cache."""
    # The shards of the LRU cache are too small for whole filters, which would evict each other.
    return Cache.new_hyper_clock_cache(budget.block_cache, _BLOCK_SIZE)


def family_options(budget: Budget, blocks: Cache | None = None) -> dict[str, Options]:
    """Return the options of each column family. All families share the block cache *blocks*, or a new one."""
    table = BlockBasedOptions()
    table.set_block_cache(block_cache(budget) if blocks is None else blocks)
    # Keep index and filter blocks in the cache too. Otherwise their memory would grow with the data, without a limit.
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    # 10 bits per key give 1 % false positives. A put reads first, and for a new key the filter makes that read cheap.
    table.set_bloom_filter(10, block_based=False)
    return {family.value: _one_family(family, table, budget) for family in Family}


def _one_family(family: Family, table: BlockBasedOptions, budget: Budget) -> Options:
    options = Options(raw_mode=True)
    options.set_block_based_table_factory(table)
    # The last level holds nine tenths of a large store. Data above it is rewritten too soon to be worth compressing.
    options.set_compression_type(DBCompressionType.none())
    options.set_bottommost_compression_type(DBCompressionType.lz4())
    # RocksDB's own stalls are the last resort, far beyond the backlog at which `dynafast.storage.throttle` acts.
    options.set_max_write_buffer_number(MEMTABLES + 2)
    options.set_level_zero_slowdown_writes_trigger(64)
    options.set_level_zero_stop_writes_trigger(96)
    options.set_soft_pending_compaction_bytes_limit(0)
    options.set_hard_pending_compaction_bytes_limit(0)
    options.set_target_file_size_base(budget.within_disk(64 * _MIB, 512, _MIB // 8))
    options.set_max_compaction_bytes(budget.compaction)
    if family in (Family.HINTS, Family.META):
        # Hints and the expiry index are mostly keys, and requests seldom read them. LZ4 only finds repeats, of which
        # random keys have none. Zstandard also halves their hexadecimal digits, and does that best at its level 1.
        options.set_bottommost_compression_type(DBCompressionType.zstd())
        options.set_bottommost_compression_options(_WINDOW_BITS, 1, 0, 0, True)
    if family is not Family.OBJECTS:
        options.set_write_buffer_size(budget.small_memtable)
        options.set_max_bytes_for_level_base(
            budget.within_disk(256 * _MIB, 128)
        )  # the feed's log and hints can be large
        return options
    options.set_write_buffer_size(budget.memtable)
    # Filters hold positions beside whole keys, so a range skips the files that lack its key. Iterators must therefore
    # get their options from `dynafast._ext.storage.scanning`.
    options.set_prefix_extractor(SliceTransform.create_fixed_prefix(POSITION_SIZE))
    # Most keys that are looked for are not in the write buffer. A filter spares the search there, which is a tenth of
    # what the store takes for a put of a new key, or for a get from a table.
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(0.02)
    # A range seeks past the old versions of a busy item in the memtable. Stepping over each costs a cache miss.
    options.set_max_sequential_skip_in_iterations(2)
    # Keys are hashed, so each merge of level 0 rewrites all of the level below. Up to this size that is the only level.
    options.set_max_bytes_for_level_base(budget.within_disk(16 * budget.memtable, 32))
    options.set_level_zero_file_num_compaction_trigger(budget.level0_trigger)
    # Values of some KB are written once, to files of their own, and compaction moves only keys and pointers. At 2000
    # puts of 20 KB a second, the p99.9 of a put was 4 ms instead of 24 ms (2 cores, 0.7 GB of objects).
    options.set_enable_blob_files(True)
    options.set_min_blob_size(_BLOB_SIZE_MIN)
    options.set_blob_compression_type(DBCompressionType.lz4())
    options.set_blob_file_size(budget.within_disk(64 * _MIB, 128))
    options.set_enable_blob_gc(True)
    options.set_blob_gc_age_cutoff(0.0)  # until `dynafast.storage.blobs` finds garbage
    return options


def write_options() -> WriteOptions:
    """Return the options of all writes: they are not synced, and fail where RocksDB would block the thread."""
    options = WriteOptions()
    options.no_slowdown = True  # a write that blocks would hold the interpreter's lock, and so stop the whole node
    return options
