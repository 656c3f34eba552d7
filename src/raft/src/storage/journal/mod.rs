//! Stores numbered records on disk, for a log that grows at the tail and is released from the head.
//!
//! ```text
//!  00000001.log   | frame | frame | … | continued |     a frame is one write: records, cuts, releases, notes
//!  00000002.log   | frame | frame | marker |  remains of an earlier use
//!                                 ▲ the next write
//! ```
//!
//! Files are reused once none of their contents are needed. Overwriting existing blocks requires no block allocation,
//! so a sync takes half the time, and less than half the CPU time, of a sync after a write that extends the file.
//! Writes are sequential, and each is durable before the next begins. A crash can therefore tear only the last frame,
//! which was never acknowledged. After each sync, and before the write returns, an unsynced marker records that the
//! frame is durable. An unreadable frame that is followed by another frame or by its marker is corruption, and the
//! journal fails to open, because a node that dropped an acknowledged record could help elect a leader that lacks it.
//!
//! The journal also stores notes, which are a few small named values. Each file starts with all notes and a list of the
//! records that are in other files. Records in older files that this list omits are no longer needed. One note can
//! change without a sync: the marker holds its newest value, and every frame repeats it.
//!
//! RocksDB was rejected for the log. It writes the data twice, once for durability and once sorted. When it reuses its
//! log files, it cannot distinguish a torn last record from corruption (`recycle_log_file_num` excludes every strict
//! recovery mode). It also deletes 64 MiB files, and on a file system mounted with `discard`, syncs wait while the
//! freed blocks are reported to the disk.

#[cfg(test)]
pub mod damage;
mod frame;
mod index;
mod marker;
mod replay;
mod segment;
mod tail;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard},
};

pub use self::frame::{Frame, MetadataKey};
use self::{
    frame::{FrameChange, FrameHeader, FrameKind, SealedFrame},
    index::{FrameLocation, JournalIndex},
    replay::{SegmentEnd, replay},
    segment::Segment,
    tail::Tail,
};
use super::error::StorageError;
use raftq_common::{os::disk::usable_disk_space, sync::Mutex};

/// A new file is started when a frame would grow the current file beyond this size. A larger frame gets a dedicated
/// file. Tests use a small limit so that every node reuses files.
const SEGMENT_BYTES: u64 = if cfg!(test) { 64 << 10 } else { 16 << 20 };
const SEGMENT_SUFFIX: &str = "log";
/// The maximum number of free files kept for reuse, which is about what one purge releases. Their total size is also
/// limited to the free disk space divided by [`FREE_SPACE_DIVISOR`].
const FREE_FILES_MAX: u64 = 12;
const FREE_SPACE_DIVISOR: u64 = 8;

pub struct Journal {
    path: PathBuf,
    index: Mutex<JournalIndex>,
    position: Mutex<WritePosition>,
    tail: Arc<Tail>,
}

/// Where and how the next frame is written.
struct WritePosition {
    /// See [`FrameHeader::journal`].
    journal: u64,
    tail: Arc<Tail>,
    /// The current file. `None` if nothing was ever written.
    segment: Option<Arc<Segment>>,
    offset: u64,
    /// The offset of the last frame.
    last_frame_offset: u64,
    /// The number of frames in the current file.
    frames: u64,
    /// All files. A file with no other references is free.
    files: Vec<Arc<Segment>>,
    /// Whether the frames that were read at startup are known to be durable.
    is_recovery_synced: bool,
    /// Set by a failed write. The state of the disk is then unknown, so all later writes fail too.
    failure: Option<String>,
}

impl Journal {
    /// The size of every write is a multiple of this block size.
    pub const BLOCK_BYTES: u64 = frame::BLOCK as u64;

    /// Opens the journal and reads every frame, so that corruption is detected at startup. An empty directory is an
    /// empty journal. Nothing is written before [`Journal::sync_recovered`] or the first write.
    ///
    /// # Errors
    /// A synced frame is corrupt, a file is missing, or the format is unsupported.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        fs::create_dir_all(path).map_err(|e| StorageError::from_io(path, &e))?;
        let (position, index) = replay(path)?;
        let tail = Arc::clone(&position.tail);
        Ok(Self { path: path.to_path_buf(), index: Mutex::new(index), position: Mutex::new(position), tail })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The number of the first record that was not released.
    pub fn first(&self) -> u64 {
        self.index().first()
    }

    /// The last value of this note. The value of the unsynced note is current only until it is first set.
    pub fn metadata(&self, note: MetadataKey) -> Option<Vec<u8>> {
        self.index().metadata().get(&note).cloned()
    }

    /// Writes a frame. When this returns, the whole frame is on disk and its records can be read.
    ///
    /// # Errors
    /// The disk failed. Its contents are then unknown, so the caller must stop.
    pub fn write(&self, frame: Frame) -> Result<(), StorageError> {
        if frame.is_empty() {
            return Ok(());
        }
        self.with_position(|position| {
            position.sync_recovered(&self.path)?;
            position.write(frame, &self.path, &self.index)
        })
    }

    /// Sets the unsynced note, without waiting for the disk. The value survives the death of the process, and a power
    /// failure once another frame is written. A journal has only one such note.
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn set_unsynced_metadata(&self, note: MetadataKey, value: Vec<u8>) -> Result<(), StorageError> {
        self.tail.set_note(note, value).map_err(|error| StorageError::from_io(&self.path, &error))
    }

    /// Makes the unsynced note durable, unless a frame already has its current value.
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn sync_metadata(&self) -> Result<(), StorageError> {
        self.with_position(|position| {
            if position.tail.is_note_synced() {
                return Ok(());
            }

            // Every frame repeats the note, so an empty one is enough.
            position.sync_recovered(&self.path)?;
            position.write(Frame::default(), &self.path, &self.index)
        })
    }

    /// Makes everything that was read at startup durable. Call this before relying on that data.
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn sync_recovered(&self) -> Result<(), StorageError> {
        self.with_position(|position| position.sync_recovered(&self.path))
    }

    /// Appends an empty frame before a period without writes. Unlike a marker, it survives a power failure, so
    /// corruption of the last frame with data cannot be mistaken for a torn write.
    ///
    /// # Errors
    /// As [`Journal::write`].
    pub fn close(&self) -> Result<(), StorageError> {
        #[cfg(test)]
        if super::fault::crashes_on_close(&self.path) {
            return Ok(());
        }
        self.with_position(|position| {
            if position.segment.is_some() { position.append(Frame::default()).map(drop) } else { Ok(()) }
        })
    }

    /// Checks that a restart would find the files that this journal writes to.
    ///
    /// # Errors
    /// A file was deleted, replaced or truncated.
    pub fn verify_files(&self) -> Result<(), StorageError> {
        // The lock keeps the journal from removing a spare file during the check.
        let position = self.position.lock();
        position.files.iter().try_for_each(|segment| segment.verify_file())
    }

    /// Runs a write under the lock, unless an earlier write has failed.
    fn with_position(
        &self,
        write: impl FnOnce(&mut WritePosition) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut position = self.position.lock();
        if let Some(reason) = &position.failure {
            return Err(StorageError::Io { path: self.path.clone(), reason: reason.clone() });
        }
        write(&mut position).inspect_err(|error| position.failure = Some(error.to_string()))
    }

    /// Passes the records in `from..to` to `visit`, in order, until `visit` returns false.
    ///
    /// # Errors
    /// A frame is unreadable or corrupt.
    pub fn read(&self, from: u64, to: u64, visit: &mut dyn FnMut(u64, &[u8]) -> bool) -> Result<(), StorageError> {
        // Look up all frames first. The references prevent their files from being reused, so records that are released
        // or truncated concurrently remain readable.
        let locations = self.index().locations(from..to);

        for location in locations {
            let segment = &location.segment;
            let corrupt_error = || replay::corrupt_error(segment, location.offset);
            let frame = segment.read(location.offset).map_err(|error| segment.io_error(&error))?;
            let frame = frame.ok_or_else(corrupt_error)?;

            for (number, value) in records(&frame, &location).ok_or_else(corrupt_error)? {
                if (from..to).contains(&number) && !visit(number, value) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn index(&self) -> MutexGuard<'_, JournalIndex> {
        self.index.lock()
    }
}

/// The records of the frame at `location`. If a number occurs twice, the later record wins.
fn records<'a>(frame: &'a SealedFrame, location: &FrameLocation) -> Option<Vec<(u64, &'a [u8])>> {
    let mut records: Vec<(u64, &[u8])> = Vec::new();
    for change in frame.changes()? {
        if let FrameChange::Record(number, value) = change {
            records.truncate(records.partition_point(|&(previous, _)| previous < number));
            records.push((number, value));
        }
    }

    // Later frames may have truncated or released some of them.
    records.retain(|(number, _)| location.records.contains(number));
    Some(records)
}

impl WritePosition {
    /// The position in a journal that has never been written.
    fn new(files: Vec<Arc<Segment>>) -> Self {
        Self {
            journal: rand::random_range(1..=u64::MAX),
            tail: Arc::default(),
            segment: None,
            offset: 0,
            last_frame_offset: 0,
            frames: 0,
            files,
            is_recovery_synced: true,
            failure: None,
        }
    }

    /// Makes everything that was read at startup durable, and completes what a crash has interrupted.
    fn sync_recovered(&mut self, path: &Path) -> Result<(), StorageError> {
        let Some(newest) = self.segment.as_ref().filter(|_| !self.is_recovery_synced) else { return Ok(()) };
        let io_error = |error: io::Error| StorageError::from_io(path, &error);

        // If the last frame's sync failed, the frame is readable but not on disk, although the kernel considers it
        // written. Only writing it again makes it durable.
        let last_frame = newest.read(self.last_frame_offset).map_err(io_error)?;
        let last_frame = last_frame.ok_or_else(|| replay::corrupt_error(newest, self.last_frame_offset))?;
        newest.write(self.last_frame_offset, &last_frame).map_err(io_error)?;

        // A file that replay considered unused may begin with a torn frame, which must never become readable.
        for segment in self.files.iter().filter(|segment| segment.number == 0) {
            segment.zero_first_block().map_err(io_error)?;
        }
        sync_directory(path).map_err(io_error)?;

        // The crash may have occurred before the previous file was marked as continued.
        if self.frames == 1
            && let Some(previous) = self.files.iter().find(|segment| segment.number + 1 == newest.number)
            && let SegmentEnd { offset, frames, continued: false, .. } = replay::find_end(previous, self.journal)?
        {
            previous.write(offset, &self.continuation_frame(previous, frames)).map_err(io_error)?;
        }

        // Without this empty frame, another crash during the next write could complete a torn frame by overwriting only
        // part of it. The frame also takes over the note of the marker that it overwrites.
        self.is_recovery_synced = true;
        self.append(Frame::default()).map(drop)
    }

    fn write(&mut self, frame: Frame, path: &Path, index: &Mutex<JournalIndex>) -> Result<(), StorageError> {
        if self.segment.is_none() || self.offset + frame.len() as u64 > SEGMENT_BYTES {
            let first_frame = initial_frame(&index.lock());
            self.begin_segment(path, first_frame)?;
        }

        let offset = self.offset;
        let frame = self.append(frame)?;

        // The index changes only after the sync, so readers never find a frame that is not durable. For the same
        // reason, a file becomes free only once its release is durable.
        let segment = self.segment.as_ref().expect("every journal that is written has a current file");
        let changes = frame.changes().expect("a frame that was just sealed can be read");
        index.lock().apply_frame(segment, offset, &changes);
        if changes.iter().any(|change| matches!(change, FrameChange::Release(_))) {
            self.remove_surplus(path).map_err(|error| StorageError::from_io(path, &error))?;
        }
        Ok(())
    }

    fn append(&mut self, frame: Frame) -> Result<SealedFrame, StorageError> {
        #[cfg(test)]
        super::fault::count_write();
        let segment = self.segment.as_ref().expect("every journal that is written has a current file");
        #[cfg(test)]
        super::fault::inject_fault(segment.path()).map_err(|error| segment.io_error(&error))?;

        let header = self.header(segment, self.frames, FrameKind::Changes);
        let frame = self.tail.append(segment, self.offset, frame, header).map_err(|error| segment.io_error(&error))?;

        self.last_frame_offset = self.offset;

        self.offset += frame.header.disk_bytes() as u64;
        self.frames += 1;
        Ok(frame)
    }

    /// Switches to another file. The previous file is marked as continued only after the new file is durable, so a
    /// crash in between does not move the end of the journal.
    fn begin_segment(&mut self, path: &Path, first_frame: Frame) -> Result<(), StorageError> {
        let io_error = |error: io::Error| StorageError::from_io(path, &error);
        let number = self.segment.as_ref().map_or(0, |segment| segment.number) + 1;
        let mut segment = self.free_segment(path).map_err(io_error)?;
        segment.number = number;
        let segment = Arc::new(segment);
        self.files.push(Arc::clone(&segment));

        let previous = self.segment.replace(segment);
        let previous_end = std::mem::take(&mut self.offset);
        let previous_frames = std::mem::take(&mut self.frames);
        self.append(first_frame)?;
        // Syncing a new file does not make its name durable.
        sync_directory(path).map_err(io_error)?;

        let Some(previous) = previous else { return Ok(()) };
        previous.write(previous_end, &self.continuation_frame(&previous, previous_frames)).map_err(io_error)
    }

    /// The final frame of a file, which marks that the journal continues in another file.
    fn continuation_frame(&self, segment: &Segment, frames: u64) -> SealedFrame {
        Frame::default().seal(self.header(segment, frames, FrameKind::Continued))
    }

    fn header(&self, segment: &Segment, number: u64, kind: FrameKind) -> FrameHeader {
        let file_bytes = segment.synced_bytes();
        FrameHeader { journal: self.journal, segment: segment.number, number, file_bytes, kind, body_bytes: 0 }
    }

    /// Returns a free file, or creates one.
    fn free_segment(&mut self, path: &Path) -> io::Result<Segment> {
        let mut free = self.take_free();
        let segment = free.pop();
        self.files.extend(free.into_iter().map(Arc::new));
        if let Some(segment) = segment {
            return Ok(segment);
        }

        let names = (1_u64..).map(|number| path.join(format!("{number:08}.{SEGMENT_SUFFIX}")));
        let mut unused = names.filter(|name| self.files.iter().all(|segment| segment.path() != name));
        Segment::open(&unused.next().expect("there are more numbers than files"))
    }

    /// Takes the files that neither the index, the tail nor a reader refers to.
    fn take_free(&mut self) -> Vec<Segment> {
        let mut free = Vec::new();
        for segment in std::mem::take(&mut self.files) {
            match Arc::try_unwrap(segment) {
                Ok(segment) => free.push(segment),
                Err(used) => self.files.push(used),
            }
        }
        free
    }

    /// Removes free files beyond the limits of [`FREE_FILES_MAX`] and [`FREE_SPACE_DIVISOR`].
    fn remove_surplus(&mut self, path: &Path) -> io::Result<()> {
        let affordable_segments = usable_disk_space(path)?.free / FREE_SPACE_DIVISOR / SEGMENT_BYTES;
        let free_files_max = FREE_FILES_MAX.min(affordable_segments) as usize;

        let mut free = self.take_free();
        for surplus in free.split_off(free.len().min(free_files_max)) {
            fs::remove_file(surplus.path())?;
        }
        self.files.extend(free.into_iter().map(Arc::new));
        Ok(())
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The first frame of each file. It summarizes the index, so that replay can start with the newest file.
fn initial_frame(index: &JournalIndex) -> Frame {
    let mut frame = Frame::default();
    frame.release(index.first());
    index.ranges().iter().for_each(|range| frame.add_external_range(range));
    frame.set_next(index.next());
    index.metadata().iter().for_each(|(note, value)| frame.set_metadata(*note, value));
    frame
}
