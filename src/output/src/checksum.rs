//! Verifies closed segments against the checksums in their names.
//!
//! A checksum covers a whole segment, but readers request small pieces. The first read therefore verifies the whole
//! segment and caches a checksum for each chunk. Later reads verify only the chunks that they return. Caching just the
//! result would serve bytes that were corrupted after the first read.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use raftq_common::sync::Mutex;

use super::layout::{ChangeTime, Segment, SegmentSeal};

const CHUNK_BYTES: u64 = 64 << 10;
const DEFAULT_CACHED_SEGMENTS_MAX: usize = 4096;
/// The memory of one cached result, with its path and the checksums of a segment of the default size.
pub const CACHED_SEGMENT_BYTES: usize = 512;

#[derive(Debug)]
pub struct SegmentVerifier {
    cache: Mutex<HashMap<PathBuf, Verification>>,
    cached_max: AtomicUsize,
}

#[derive(Clone, Debug)]
struct Verification {
    /// The result applies only while the file has this change time.
    changed: ChangeTime,
    /// The checksum of each chunk, or `None` if the segment is corrupt.
    chunks: Option<Arc<[u32]>>,
}

impl Default for SegmentVerifier {
    fn default() -> Self {
        Self { cache: Mutex::default(), cached_max: AtomicUsize::new(DEFAULT_CACHED_SEGMENTS_MAX) }
    }
}

impl SegmentVerifier {
    pub fn set_cached_max(&self, segments: usize) {
        self.cached_max.store(segments, Ordering::Relaxed);
    }

    /// Whether the segment is known to be corrupt. Does not read the file.
    pub fn is_corrupt(&self, segment: &Segment) -> bool {
        let Some(seal) = segment.name.seal else { return false };
        seal.bytes != segment.usage.length || self.cached(segment).is_some_and(|cached| cached.chunks.is_none())
    }

    /// Reads the segment unless a result is cached. Afterward, [`Self::is_corrupt`] is accurate.
    pub fn verify(&self, segment: &Segment) -> io::Result<()> {
        segment.name.seal.map_or(Ok(()), |seal| self.chunks(segment, seal).map(drop))
    }

    /// Reads `length` bytes at position `start` of the file. Returns `None` if the segment is corrupt.
    pub fn read(&self, segment: &Segment, start: u64, length: u64) -> io::Result<Option<Bytes>> {
        let Some(seal) = segment.name.seal else { return read_at(&segment.path, start, length).map(Some) };
        let Some(chunks) = self.chunks(segment, seal)? else { return Ok(None) };

        // A checksum covers a whole chunk, so the read extends to the chunk boundaries.
        let first = start / CHUNK_BYTES;
        let from = first * CHUNK_BYTES;
        let to = (start + length).next_multiple_of(CHUNK_BYTES).min(seal.bytes);
        let bytes = read_at(&segment.path, from, to - from).inspect_err(|_| self.invalidate(segment))?;

        let mut pairs = bytes.chunks(CHUNK_BYTES as usize).zip(&chunks[first as usize..]);
        if !pairs.all(|(chunk, crc)| crc32c::crc32c(chunk) == *crc) {
            self.cache_result(segment, None);
            return Ok(None);
        }

        let skipped = (start - from) as usize;
        Ok(Some(bytes.slice(skipped..skipped + length as usize)))
    }

    pub fn invalidate(&self, segment: &Segment) {
        self.cache.lock().remove(&segment.path);
    }

    fn chunks(&self, segment: &Segment, seal: SegmentSeal) -> io::Result<Option<Arc<[u32]>>> {
        if let Some(cached) = self.cached(segment) {
            return Ok(cached.chunks);
        }
        let mut chunks: Option<Arc<[u32]>> = None;
        if seal.bytes == segment.usage.length {
            let (crc, of_chunks) = checksums(&segment.path, seal.bytes)?;
            chunks = (crc == seal.crc).then(|| Arc::from(of_chunks));
        }
        self.cache_result(segment, chunks.clone());
        Ok(chunks)
    }

    fn cached(&self, segment: &Segment) -> Option<Verification> {
        self.cache.lock().get(&segment.path).filter(|cached| cached.changed == segment.changed).cloned()
    }

    fn cache_result(&self, segment: &Segment, chunks: Option<Arc<[u32]>>) {
        if chunks.is_none() {
            tracing::warn!(file = %segment.path.display(), "output file is corrupt and is treated as missing");
        }
        let mut cache = self.cache.lock();
        let cached_max = self.cached_max.load(Ordering::Relaxed);
        if cache.len() >= cached_max {
            // Corrupt segments stay known until they are repaired, unless there are too many.
            cache.retain(|_, cached| cached.chunks.is_none());
            if cache.len() > cached_max / 2 {
                cache.clear();
            }
        }
        cache.insert(segment.path.clone(), Verification { changed: segment.changed, chunks });
    }
}

/// The checksum of the first `length` bytes of a file, and the checksum of each chunk.
pub fn checksums(path: &Path, length: u64) -> io::Result<(u32, Vec<u32>)> {
    let file = File::open(path)?;
    let mut buffer = vec![0; CHUNK_BYTES.min(length) as usize];
    let mut crc = 0;
    let mut chunks = Vec::new();
    for start in (0..length).step_by(CHUNK_BYTES as usize) {
        let chunk = &mut buffer[..CHUNK_BYTES.min(length - start) as usize];
        file.read_exact_at(chunk, start)?;
        crc = crc32c::crc32c_append(crc, chunk);
        chunks.push(crc32c::crc32c(chunk));
    }
    Ok((crc, chunks))
}

fn read_at(path: &Path, start: u64, length: u64) -> io::Result<Bytes> {
    let mut bytes = vec![0; length as usize];
    File::open(path)?.read_exact_at(&mut bytes, start)?;
    Ok(bytes.into())
}
