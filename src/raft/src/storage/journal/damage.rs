//! Damages the end of a closed journal in the ways that hardware does, for tests.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use super::{
    Frame, Journal,
    frame::{BLOCK, FrameKind},
};

/// Discards the marker, as a power failure can. With `torn_bytes` above 0, the power failed during the next write, of
/// which that many bytes reached the disk.
pub fn lose_power(journal: &Path, torn_bytes: usize) {
    let journal = Journal::open(journal).expect("the journal opens");
    let position = journal.position.lock();
    let segment = position.segment.as_ref().expect("the journal was written");
    let mut next = Frame::default();
    next.record(journal.index().next(), |bytes| bytes.resize(bytes.len() + torn_bytes, 0xa5));
    let next = next.seal(position.header(segment, position.frames, FrameKind::Changes));
    let mut left = next.blocks()[..torn_bytes].to_vec();
    left.resize(torn_bytes.max(1).next_multiple_of(BLOCK), 0);
    open(segment.path()).write_all_at(&left, position.offset).expect("the file is writable");
}

/// A byte of a journal's last frame.
pub struct LastFrameByte {
    file: PathBuf,
    offset: u64,
}

impl LastFrameByte {
    /// `position` wraps around at the end of the frame.
    pub fn find(journal: &Path, position: u64) -> Self {
        let journal = Journal::open(journal).expect("the journal opens");
        let end = journal.position.lock();
        let file = end.segment.as_ref().expect("the journal was written").path().to_owned();
        Self { file, offset: end.last_frame_offset + position % (end.offset - end.last_frame_offset) }
    }

    /// Inverts the byte. A second call repairs it.
    pub fn invert(&self) {
        let file = open(&self.file);
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.offset).expect("the file is readable");
        file.write_all_at(&[!byte[0]], self.offset).expect("the file is writable");
    }
}

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).expect("the file opens")
}
