//! RocksDB's settings for the state store.

use nix::sys::resource::{Resource, getrlimit};
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, LogLevel, Options};

use super::{reserve::DiskReserve, store::ColumnFamilySpec};
use crate::cache_size;

const MIB: usize = 1 << 20;
/// A family can fill this many write buffers before writes wait for a flush.
const WRITE_BUFFERS: usize = 4;
/// A file is marked for compaction if a window of this many consecutive entries contains `DELETIONS_MAX` deletions.
const DELETIONS_WINDOW: usize = 8192;
const DELETIONS_MAX: usize = 4096;
/// A file of history is marked for compaction if this share of its entries are deletions.
const HISTORY_DELETIONS_RATIO: f64 = 0.8;
/// History is deleted by scanning it. Compared with the default of 4 KiB, this size makes scans a quarter cheaper and
/// compactions a fifth cheaper.
const HISTORY_BLOCK_BYTES: usize = 16 << 10;
/// History is compacted less often than by default, so that short-lived rows are deleted before they are rewritten.
/// Every additional file slows down scans, and RocksDB throttles writes at 20 files.
const HISTORY_LEVEL_0_FILES: i32 = 12;
/// How long data that only a released snapshot needed can remain, unless its file is rewritten for another reason.
const STALE_DATA_LIFETIME_S: u64 = 24 * 3600;
/// Files are synced in chunks of this size while they are written. Direct I/O was rejected because it increased tail
/// latency.
const CHUNK_BYTES: u64 = 1 << 20;
/// Limits for RocksDB's own information log, which helps to explain a failure afterwards.
const INFO_LOG_FILES: usize = 4;
const INFO_LOG_BYTES: usize = 4 * MIB;

/// If the open file limit is below this value, the store uses an eighth of the limit, but at least [`FILES_MIN`].
const LOW_FILE_LIMIT: u64 = 8_192;
const FILES_MIN: i32 = 32;

/// The options of one family.
pub(super) fn family_options(options: &Options, family: ColumnFamilySpec) -> Options {
    let mut options = options.clone();
    // Retention deletes from the front. Files with many deletions are compacted soon, so that scans need not read past
    // them and their space is freed. History waits for the regular compaction while new rows replace the deleted ones.
    if family.has_history {
        options.add_compact_on_deletion_collector_factory(0, 0, HISTORY_DELETIONS_RATIO);
        options.set_level_zero_file_num_compaction_trigger(HISTORY_LEVEL_0_FILES);
        options = with_raw_option(&options, &format!("block_based_table_factory={{block_size={HISTORY_BLOCK_BYTES}}}"));
    } else {
        options.add_compact_on_deletion_collector_factory(DELETIONS_WINDOW, DELETIONS_MAX, 0.0);
    }

    if let Some(run_bytes) = family.run_bytes {
        options = with_raw_option(
            &options,
            &format!("memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.{run_bytes}"),
        );
    }
    if !family.filtered {
        options = with_raw_option(&options, "block_based_table_factory={filter_policy=nullptr}");
    }
    options
}

/// Sets an option for which the Rust library has no method.
pub(super) fn with_raw_option(options: &Options, setting: &str) -> Options {
    options.clone().get_options_from_string(setting).expect("RocksDB knows its own option")
}

/// The number of files that the store can keep open: unlimited, unless the process has a low open file limit.
fn max_open_files() -> i32 {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(LOW_FILE_LIMIT, |(soft, _)| soft);
    if limit >= LOW_FILE_LIMIT { -1 } else { i32::try_from(limit / 8).unwrap_or(i32::MAX).max(FILES_MIN) }
}

/// Flushes are atomic across all families, so the store holds only complete batches after a crash.
pub(super) fn options(reserve: DiskReserve) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // Values are small, and raftq links no compression library. The default depends on how RocksDB was built.
    options.set_compression_type(DBCompressionType::None);
    options.set_max_background_jobs(2);
    // Each store has a single writer, so its memtables do not need to support concurrent writes.
    options.set_allow_concurrent_memtable_write(false);

    options.set_keep_log_file_num(INFO_LOG_FILES);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_log_level(LogLevel::Warn);
    options.set_max_open_files(max_open_files());
    options.set_block_based_table_factory(&table_options());

    // Without incremental syncs, a flush would finish by writing tens of megabytes, which would delay the log's next
    // sync.
    options.set_bytes_per_sync(CHUNK_BYTES);
    let mut options = with_raw_option(&options, "strict_bytes_per_sync=true");
    options.set_atomic_flush(true);

    // Memory blocks that are returned to the kernel after each use were rejected: they save 50 to 90 MB under load, but
    // cost 800 kernel instructions per job.
    let buffer_bytes = cache_size::write_buffer_bytes();
    options.set_db_write_buffer_size(buffer_bytes);
    options.set_write_buffer_size((reserve.memtable_bytes() as usize).min(buffer_bytes / WRITE_BUFFERS));
    options.set_max_write_buffer_number(WRITE_BUFFERS as i32);
    options.set_max_bytes_for_level_base(reserve.level_bytes());
    options.set_max_compaction_bytes(reserve.level_bytes());
    options.set_target_file_size_base(reserve.file_bytes());

    // Every read pins a snapshot. When a snapshot is released, RocksDB rewrites each older file in the bottommost level
    // to drop the data that the snapshot retained. The leader reads for every entry, so without a delay these
    // compactions would run constantly.
    with_raw_option(&options, &format!("bottommost_file_compaction_delay={STALE_DATA_LIFETIME_S}"))
}

fn table_options() -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(cache_size::block_bytes()));
    table.set_bloom_filter(10.0, false);

    // Keep indexes and filters in the block cache, or their memory would grow with every archived job. They are
    // partitioned because they take hundreds of kilobytes per file. Without partitions, every read among ten million
    // archived jobs would load some into the cache and evict others.
    table.set_cache_index_and_filter_blocks(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::storage::{ColumnFamilySpec, Store};

    /// Debug builds can use a prebuilt RocksDB that compresses by default, and release builds could not read its files.
    #[test]
    fn open_with_any_library_disables_compression_in_every_family() {
        const FAMILIES: &[ColumnFamilySpec] =
            &[ColumnFamilySpec::new("plain"), ColumnFamilySpec::new("history").with_history()];
        let directory = tempfile::tempdir().expect("a directory can be created");
        drop(Store::open(directory.path(), FAMILIES).expect("the store opens"));

        let paths = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
        let newest = paths.filter(|path| path.to_string_lossy().contains("/OPTIONS-")).max();
        let settings = fs::read_to_string(newest.expect("RocksDB records its options")).unwrap();

        // RocksDB adds the family `default`.
        let families = FAMILIES.len() + 1;
        for expected in ["compression=kNoCompression", "bottommost_compression=kDisableCompressionOption"] {
            let count = settings.lines().filter(|line| line.trim() == expected).count();
            assert_eq!(count, families, "{expected} in {settings}");
        }
    }
}
