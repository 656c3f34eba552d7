//! Computes the digests of inputs, and remembers those of large files between submissions.
//!
//! The cache only saves time. An entry is valid while the file's inode, size and times are the same. Those include the
//! change time, which no program can set back.

use std::{
    collections::HashMap,
    fs::{self, File, Metadata},
    io::{self, Read, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use raftq_common::clock::Clock;
use walkdir::WalkDir;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::writers::Writers;

/// Reading a smaller file costs about as much as reading its entry in the cache.
const CACHED_BYTES_MIN: u64 = 256 << 10;
const BUFFER_BYTES: usize = 256 << 10;
/// A second write within one tick of the file system's clock would leave the times as they are.
const CLOCK_TICK_MS: u64 = 20;
const COARSE_CLOCK_TICK_MS: u64 = 2000;
/// Directories that change when their neighbors are merely used.
const IGNORED_NAMES: [&str; 2] = [".git", "__pycache__"];

pub struct Digests {
    cache: Option<PathBuf>,
    /// The paths that this submission has read.
    known: HashMap<Arc<str>, Arc<str>>,
    buffer: Vec<u8>,
}

pub fn cache_directory() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(named.or_else(|| Some(std::env::home_dir()?.join(".cache")))?.join("raftq/digests"))
}

/// Such a link has no content. Editors use one as a lock.
fn is_dangling_link(error: &walkdir::Error) -> bool {
    error.io_error().is_some_and(|cause| cause.kind() == io::ErrorKind::NotFound)
        && error.path().is_some_and(Path::is_symlink)
}

impl Digests {
    pub fn new(cache: Option<PathBuf>) -> Self {
        Self { cache, known: HashMap::new(), buffer: vec![0; BUFFER_BYTES] }
    }

    pub fn of_file(&mut self, path: &Arc<str>) -> io::Result<Arc<str>> {
        self.memoize(path, Self::read_file)
    }

    /// The digest of a directory covers the names and contents of its files, except for those that jobs write.
    pub fn of_input(&mut self, path: &Arc<str>, writers: &Writers) -> io::Result<Arc<str>> {
        self.memoize(path, |digests, file| match file.metadata() {
            Ok(metadata) if metadata.is_dir() => digests.read_directory(file, writers),
            // The jobs that write into this directory have yet to create it.
            Err(error) if error.kind() == io::ErrorKind::NotFound && writers.has_files_in(path) => {
                Ok(Xxh3::new().digest())
            }
            _ => digests.read_file(file),
        })
    }

    fn memoize(
        &mut self,
        path: &Arc<str>,
        read: impl FnOnce(&mut Self, &Path) -> io::Result<u64>,
    ) -> io::Result<Arc<str>> {
        if let Some(digest) = self.known.get(path) {
            return Ok(digest.clone());
        }
        let digest: Arc<str> = format!("{:016x}", read(self, Path::new(&**path))?).into();
        self.known.insert(path.clone(), digest.clone());
        Ok(digest)
    }

    fn read_directory(&mut self, directory: &Path, writers: &Writers) -> io::Result<u64> {
        let is_source = |entry: &walkdir::DirEntry| {
            let is_ignored = IGNORED_NAMES.iter().any(|name| entry.file_name() == *name);
            !is_ignored && !writers.is_written(&entry.path().to_string_lossy())
        };

        let mut hasher = Xxh3::new();
        let entries = WalkDir::new(directory).min_depth(1).follow_links(true).sort_by_file_name();
        for entry in entries.into_iter().filter_entry(is_source) {
            if entry.as_ref().is_err_and(is_dangling_link) {
                continue;
            }
            let entry = entry.map_err(|error| io::Error::other(error.to_string()))?;
            let path = entry.path();
            if entry.file_type().is_file() {
                let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
                hasher.update(path.strip_prefix(directory).unwrap_or(path).as_os_str().as_bytes());
                hasher.update(&[0]);
                hasher.update(&self.read_file(path).map_err(named)?.to_le_bytes());
            }
        }
        Ok(hasher.digest())
    }

    fn read_file(&mut self, path: &Path) -> io::Result<u64> {
        // Opening a FIFO would block.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("expected a regular file or a directory"));
        }

        // NFS refreshes a file's attributes when it is opened.
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let entry = self.cache.as_ref().filter(|_| metadata.len() >= CACHED_BYTES_MIN);
        let Some(entry) = entry.map(|cache| cache.join(format!("{:032x}", xxh3_128(path.as_os_str().as_bytes()))))
        else {
            return self.hash(file);
        };

        let stamp = stamp(&metadata);
        let cached = fs::read_to_string(&entry).ok().and_then(|text| text.strip_prefix(&stamp)?.parse().ok());
        if let Some(digest) = cached {
            return Ok(digest);
        }

        let is_settled = is_settled(&metadata, Clock::system().wall_ms());
        let digest = self.hash(file)?;
        if is_settled {
            write_entry(&entry, &format!("{stamp}{digest}")).ok();
        }
        Ok(digest)
    }

    fn hash(&mut self, mut file: File) -> io::Result<u64> {
        let mut hasher = Xxh3::new();
        loop {
            match file.read(&mut self.buffer) {
                Ok(0) => return Ok(hasher.digest()),
                Ok(count) => hasher.update(&self.buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn stamp(file: &Metadata) -> String {
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
    format!("{} {} {times:?} ", file.ino(), file.len())
}

/// Returns whether any further write would change the file's stamp.
fn is_settled(file: &Metadata, now_ms: u64) -> bool {
    let changed_at_ms = file.ctime().unsigned_abs() * 1000 + file.ctime_nsec().unsigned_abs() / 1_000_000;
    let tick_ms = if file.ctime_nsec() == 0 { COARSE_CLOCK_TICK_MS } else { CLOCK_TICK_MS };
    changed_at_ms + tick_ms <= now_ms
}

/// Replaces the entry atomically, because submissions can run at the same time.
fn write_entry(entry: &Path, text: &str) -> io::Result<()> {
    let directory = entry.parent().unwrap_or(entry);
    fs::create_dir_all(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.persist(entry)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_directory_ignores_a_dangling_link() {
        let directory = tempfile::tempdir().unwrap();
        let writers = Writers::of_files(std::iter::empty());
        let read = || Digests::new(None).read_directory(directory.path(), &writers).unwrap();
        fs::write(directory.path().join("a"), "1").unwrap();
        let digest = read();

        std::os::unix::fs::symlink("missing", directory.path().join(".#a")).unwrap();
        assert_eq!(read(), digest);
    }

    #[test]
    fn read_large_file_uses_the_cache_until_the_file_changes() {
        let directory = tempfile::tempdir().unwrap();
        let cache = directory.path().join("cache");
        let path = directory.path().join("large");
        let read = || Digests::new(Some(cache.clone())).read_file(&path).unwrap();
        fs::write(&path, vec![1; CACHED_BYTES_MIN as usize]).unwrap();
        let metadata = path.metadata().unwrap();
        while !cache.exists() {
            read();
        }

        // No reading of the file could produce this digest.
        let entry = fs::read_dir(&cache).unwrap().next().unwrap().unwrap().path();
        fs::write(entry, format!("{}7", stamp(&metadata))).unwrap();
        assert_eq!(read(), 7);

        let content = vec![2; CACHED_BYTES_MIN as usize];
        fs::write(&path, &content).unwrap();
        File::options().write(true).open(&path).unwrap().set_modified(metadata.modified().unwrap()).unwrap();
        assert_eq!(read(), xxhash_rust::xxh3::xxh3_64(&content));
    }
}
