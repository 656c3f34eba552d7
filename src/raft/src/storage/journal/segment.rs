//! A segment is one use of a journal file. The file is reused once none of its contents are needed.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use super::frame::{BLOCK, BlockContent, FrameHeader, FrameId, SealedFrame};
use crate::storage::{error::StorageError, file_id::FileId};

/// A file grows in steps of this size, so that most writes go to existing blocks even during its first use. A sync
/// is faster if it does not have to update the file's metadata.
const GROWTH_BYTES: usize = 128 << 10;
static GROWTH_ZEROS: [u8; GROWTH_BYTES] = [0; GROWTH_BYTES];

pub struct Segment {
    file: File,
    path: PathBuf,
    id: FileId,
    /// The cached file size. Querying the file system would make it update the timestamp on the next write, which adds
    /// a metadata write to each sync.
    bytes: AtomicU64,
    /// The file size at the last sync, which is known to be durable.
    synced_bytes: AtomicU64,
    /// The segment number, or 0 for an unused file.
    pub number: u64,
}

impl Segment {
    /// Opens the file, creating it if necessary.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let bytes = AtomicU64::new(file.metadata()?.len());
        let id = FileId::from_path(path)?;
        Ok(Self { file, path: path.to_path_buf(), id, bytes, synced_bytes: AtomicU64::new(0), number: 0 })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds this file's path to an error.
    pub fn io_error(&self, error: &io::Error) -> StorageError {
        StorageError::from_io(&self.path, error)
    }

    /// Checks that the open file is still at its path, and was not truncated.
    pub fn verify_file(&self) -> Result<(), StorageError> {
        self.id.verify(&self.path, self.synced_bytes())
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes.load(Ordering::Relaxed)
    }

    /// Writes a frame. It is on disk when this returns.
    pub fn write(&self, offset: u64, frame: &SealedFrame) -> io::Result<()> {
        self.write_unsynced(offset, frame)?;
        self.sync()
    }

    /// Writes a frame, and leaves at least one block after it for a marker.
    pub fn write_unsynced(&self, offset: u64, frame: &SealedFrame) -> io::Result<()> {
        #[cfg(test)]
        super::tests::crash(&self.file, offset, frame.blocks())?;

        // A signal can kill the process between two blocks. The first block goes last, so that the marker that it
        // replaces stays intact until the frame is complete.
        let (first, rest) = frame.blocks().split_at(BLOCK);
        self.file.write_all_at(rest, offset + BLOCK as u64)?;
        self.file.write_all_at(first, offset)?;

        // Writing zeros allocates the blocks now. Only setting the length would leave that to later syncs.
        let end = offset + frame.blocks().len() as u64;
        if end >= self.bytes() {
            self.file.write_all_at(&GROWTH_ZEROS, end)?;
            self.bytes.store(end + GROWTH_BYTES as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.synced_bytes.store(self.bytes(), Ordering::Relaxed);
        Ok(())
    }

    pub fn write_marker(&self, offset: u64, marker: &[u8; BLOCK]) -> io::Result<()> {
        self.file.write_all_at(marker, offset)
    }

    /// Zeroes the first block, so that the file no longer starts with a frame.
    pub fn zero_first_block(&self) -> io::Result<()> {
        self.file.write_all_at(&[0; BLOCK], 0)?;
        self.file.sync_data()
    }

    /// Whether there are bytes other than zero after `offset`.
    pub fn has_data_after(&self, offset: u64) -> io::Result<bool> {
        let mut blocks = vec![0; usize::try_from(self.bytes().saturating_sub(offset)).expect("a file fits in memory")];
        self.file.read_exact_at(&mut blocks, offset)?;
        Ok(blocks.iter().any(|byte| *byte != 0))
    }

    /// The block at `offset`, or `None` beyond the end of the file.
    pub fn read_block(&self, offset: u64) -> io::Result<Option<[u8; BLOCK]>> {
        let mut block = [0; BLOCK];
        match self.file.read_exact_at(&mut block, offset) {
            Ok(()) => Ok(Some(block)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Parses the header at `offset`. Finds nothing if the block is beyond the end of the file.
    pub fn read_header(&self, offset: u64) -> io::Result<BlockContent> {
        Ok(self.read_block(offset)?.map_or(BlockContent::Nothing, |block| FrameHeader::parse(&block)))
    }

    /// Whether the block at `offset` contains at least a partial header of `frame`.
    pub fn has_partial_header(&self, offset: u64, frame: FrameId) -> io::Result<bool> {
        Ok(self.read_block(offset)?.is_some_and(|block| FrameHeader::matches_partial(&block, frame)))
    }

    /// The frame at `offset`, if it is complete.
    pub fn read(&self, offset: u64) -> io::Result<Option<SealedFrame>> {
        let BlockContent::Frame(header) = self.read_header(offset)? else { return Ok(None) };
        // The header is not verified yet, so its length must be checked before allocating that much.
        if offset + header.disk_bytes() as u64 > self.bytes() {
            return Ok(None);
        }

        let mut blocks = vec![0; header.disk_bytes()];
        self.file.read_exact_at(&mut blocks, offset)?;
        Ok(SealedFrame::verify(header, blocks))
    }
}
