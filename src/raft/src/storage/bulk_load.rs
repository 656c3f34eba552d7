//! Bulk-loads the sorted rows of a snapshot into an empty store. The loader writes SST files, which RocksDB ingests
//! unchanged. Loading through memtables would write each row three times, and compactions would stall the store's
//! writers for minutes.
//!
//! Ingestion uses hard links. If the file system does not support them, RocksDB copies the files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rocksdb::{IngestExternalFileOptions, SstFileWriter};

use super::{
    error::StorageError,
    store::{ColumnFamilySpec, Store},
};

/// The approximate number of row bytes per file.
const FILE_BYTES: usize = 32 << 20;

pub struct BulkLoader<'a> {
    store: &'a Store,
    file: Option<PendingSstFile<'a>>,
    files: u64,
    /// Whether the file system supports hard links. `None` until the first attempt.
    has_links: Option<bool>,
}

/// A file that is being written.
struct PendingSstFile<'a> {
    family: ColumnFamilySpec,
    path: PathBuf,
    writer: SstFileWriter<'a>,
    bytes: usize,
}

impl<'a> BulkLoader<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        Self { store, file: None, files: 0, has_links: None }
    }

    /// Adds a row. Rows must arrive one family at a time, sorted by key.
    ///
    /// # Errors
    /// The disk failed, or the rows are not in order.
    pub fn put(&mut self, family: ColumnFamilySpec, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        if self.file.as_ref().is_some_and(|file| file.family != family || file.bytes >= FILE_BYTES) {
            self.ingest_file()?;
        }
        let mut file = match self.file.take() {
            Some(file) => file,
            None => self.begin(family)?,
        };
        file.bytes += key.len() + value.len();
        file.writer.put(key, value).map_err(|e| self.store.error(&e))?;
        self.file = Some(file);
        Ok(())
    }

    /// Completes the load. Every row is then in the store, and on disk.
    pub fn finish(mut self) -> Result<(), StorageError> {
        self.ingest_file()
    }

    fn begin(&mut self, family: ColumnFamilySpec) -> Result<PendingSstFile<'a>, StorageError> {
        self.files += 1;
        let path = self.store.path().join(format!("loading-{}", self.files));
        let writer = SstFileWriter::create(self.store.options());
        writer.open(&path).map_err(|e| self.store.error(&e))?;
        Ok(PendingSstFile { family, path, writer, bytes: 0 })
    }

    fn ingest_file(&mut self) -> Result<(), StorageError> {
        let Some(mut file) = self.file.take() else { return Ok(()) };
        #[cfg(test)]
        super::fault::count_write();
        file.writer.finish().map_err(|e| self.store.error(&e))?;

        let mut options = IngestExternalFileOptions::default();
        let has_links = *self.has_links.get_or_insert_with(|| supports_hard_links(&file.path));
        options.set_move_files(has_links);
        let family = self.store.handle(file.family);
        let ingested = self.store.db().ingest_external_file_cf_opts(family, &options, vec![&file.path]);
        ingested.map_err(|e| self.store.error(&e))?;

        // Without hard links, RocksDB has copied the file instead of moving it.
        if has_links { Ok(()) } else { fs::remove_file(&file.path).map_err(|e| StorageError::from_io(&file.path, &e)) }
    }
}

fn supports_hard_links(file: &Path) -> bool {
    let link = file.with_extension("link");
    fs::hard_link(file, &link).and_then(|()| fs::remove_file(&link)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;

    const ONE: ColumnFamilySpec = ColumnFamilySpec::new("one");
    const OTHER: ColumnFamilySpec = ColumnFamilySpec::new("other");
    const ROWS: u32 = 50_000;
    const VALUE: [u8; 1000] = [7; 1000];

    #[test]
    fn loaded_store_supports_reads_and_writes() {
        fills_a_store(None);
    }

    #[test]
    fn loader_copies_when_hard_links_are_unavailable() {
        fills_a_store(Some(false));
    }

    fn fills_a_store(has_links: Option<bool>) {
        let directory = tempfile::tempdir().unwrap();
        let open = || Store::open(directory.path(), &[ONE, OTHER]).unwrap();
        let store = open();

        let mut loader = store.loader();
        loader.has_links = has_links;
        for family in [ONE, OTHER] {
            for number in 0..ROWS {
                loader.put(family, &number.to_be_bytes(), &VALUE).unwrap();
            }
        }
        loader.finish().expect("takes over");

        let mut batch = Batch::new();
        batch.put(ONE, 7_u32.to_be_bytes(), b"newer");
        batch.delete(OTHER, 0_u32.to_be_bytes());
        store.write(batch).unwrap();
        store.flush().unwrap();
        drop(store);

        let store = open();
        let count = |family| {
            let mut rows = 0;
            store
                .scan(family, &[], &[], &mut |_, _| {
                    rows += 1;
                    true
                })
                .unwrap();
            rows
        };

        assert_eq!(count(ONE), ROWS);
        assert_eq!(count(OTHER), ROWS - 1);
        assert_eq!(store.get(ONE, &7_u32.to_be_bytes()).unwrap().as_deref(), Some(&b"newer"[..]));
        assert_eq!(store.get(OTHER, &(ROWS - 1).to_be_bytes()).unwrap().as_deref(), Some(&VALUE[..]));

        let left: Vec<_> =
            std::fs::read_dir(directory.path()).unwrap().flatten().map(|file| file.file_name()).collect();
        assert!(left.iter().all(|name| !name.to_string_lossy().starts_with("loading")), "{left:?}");
    }

    #[test]
    fn loader_rejects_rows_out_of_order() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), &[ONE]).unwrap();
        let mut loader = store.loader();
        loader.put(ONE, b"b", b"").unwrap();
        assert!(loader.put(ONE, b"a", b"").is_err());
    }
}
