//! Replays a journal at startup. The newest file lists its own records and the records in other files. Because files
//! are reused, stale frames can follow the newest frame.
//!
//! | Finding | Meaning |
//! |---|---|
//! | an unreadable frame or start of a file, followed by newer frames or by a marker that reports it as synced | corruption |
//! | any other unreadable frame | a torn write: the journal ends before that frame |
//! | a file that is shorter than its frames record, and ends on a frame boundary | corruption: the file was truncated |
//! | no newer file, although the last frame is marked as continued | corruption |
//! | a missing record | corruption |
//! | records that no newer file refers to | no longer needed |

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    SEGMENT_SUFFIX, WritePosition,
    frame::{self, BLOCK, BlockContent, FrameChange, FrameHeader, FrameKind, MetadataKey},
    index::JournalIndex,
    marker::Marker,
    segment::Segment,
    tail::Tail,
};
use crate::storage::error::StorageError;

/// The end of the frames in a file.
#[derive(Default)]
pub struct SegmentEnd {
    pub offset: u64,
    /// The offset of the last frame.
    pub last: u64,
    pub frames: u64,
    /// The largest file size recorded in the frames.
    pub file_bytes: u64,
    /// Whether the journal continues in another file.
    pub continued: bool,
}

pub fn find_end(segment: &Arc<Segment>, journal: u64) -> Result<SegmentEnd, StorageError> {
    replay_segment(segment, journal, &mut JournalIndex::default())
}

pub fn replay(path: &Path) -> Result<(WritePosition, JournalIndex), StorageError> {
    // This file identifies a RocksDB directory, whose log files are named like journal files.
    if path.join("CURRENT").exists() {
        return Err(StorageError::OlderFormat { path: path.to_path_buf() });
    }
    let (mut files, mut journal) = (Vec::new(), 0);
    for file in paths(path).map_err(|error| StorageError::from_io(path, &error))? {
        let mut segment = Segment::open(&file).map_err(|error| StorageError::from_io(&file, &error))?;
        if let Some(first) = read_first_frame(&segment)? {
            if journal != 0 && journal != first.journal {
                return Err(StorageError::corrupt(&file, "it belongs to another log"));
            }
            (segment.number, journal) = (first.segment, first.journal);
        }
        files.push(Arc::new(segment));
    }
    let mut index = JournalIndex::default();
    let newest = files.iter().max_by_key(|segment| segment.number).filter(|segment| segment.number > 0).map(Arc::clone);
    let Some(newest) = newest else {
        // The very first write is a single block, so nothing is readable if a crash tore it. Data beyond that block
        // means that the first write was acknowledged.
        for segment in &files {
            if segment.has_data_after(BLOCK as u64).map_err(|error| StorageError::from_io(segment.path(), &error))? {
                return Err(corrupt_error(segment, 0));
            }
        }
        return Ok((WritePosition::new(files), index));
    };
    let end = replay_segment(&newest, journal, &mut index)?;
    let SegmentEnd { offset, last, frames, continued, .. } = end;
    if continued {
        return Err(StorageError::corrupt(newest.path(), "the next log file is missing or corrupt"));
    }
    check_format(&newest, offset)?;
    check_length(&newest, &end)?;
    // Search after the end of the newest file, and in files whose first frame is unreadable.
    let unread = files.iter().filter(|segment| segment.number == 0).map(|segment| (segment, 0));
    for (segment, end) in unread.chain([(&newest, offset)]) {
        if has_later_write(segment, end, journal, (newest.number, frames))? {
            return Err(corrupt_error(segment, end));
        }
    }
    for part in index.take_external_ranges() {
        let segment = files.iter().find(|segment| segment.number == part.segment);
        let segment =
            segment.ok_or_else(|| StorageError::corrupt(path, "a log file is missing or has a corrupt header"))?;
        let mut own = JournalIndex::default();
        let end = replay_segment(segment, journal, &mut own)?;
        if end.offset <= part.offset {
            return Err(corrupt_error(segment, end.offset));
        }
        index.adopt(own, &part.records);
    }
    if let Some(number) = index.first_missing() {
        return Err(StorageError::corrupt(path, &format!("record {number} is missing")));
    }
    warn_if_torn(&newest, journal, &end)?;
    let note = read_unsynced_note(&newest, journal, &end)?;
    if let Some((key, value)) = &note {
        index.apply_frame(&newest, last, &[FrameChange::Metadata(*key, value)]);
    }
    let written = WritePosition {
        tail: Arc::new(Tail::with_note(note)),
        journal,
        segment: Some(newest),
        offset,
        last,
        frames,
        is_settled: false,
        ..WritePosition::new(files)
    };
    Ok((written, index))
}

fn paths(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let is_numbered =
        |path: &PathBuf| path.file_stem().is_some_and(|name| name.to_string_lossy().parse::<u64>().is_ok());
    paths.retain(|path| path.extension().is_some_and(|extension| extension == SEGMENT_SUFFIX) && is_numbered(path));
    paths.sort();
    Ok(paths)
}

/// The first frame that was written since the file was last reused. `None` if there is none, or if a crash tore it.
fn read_first_frame(segment: &Segment) -> Result<Option<FrameHeader>, StorageError> {
    check_format(segment, 0)?;
    let read = segment.read(0).map_err(|error| StorageError::from_io(segment.path(), &error))?;
    Ok(read.map(|frame| frame.header))
}

/// Rejects a frame with a newer format version, which would otherwise look like a torn write.
fn check_format(segment: &Segment, offset: u64) -> Result<(), StorageError> {
    match segment.read_header(offset).map_err(|error| StorageError::from_io(segment.path(), &error))? {
        BlockContent::NewerFormat { version } => {
            let what = format!("log format {version}; this version supports up to {}", frame::VERSION);
            Err(StorageError::NewerFormat { path: segment.path().to_path_buf(), what })
        }
        BlockContent::Frame(_) | BlockContent::Nothing => Ok(()),
    }
}

/// Rejects a truncated file, because a crash never shortens a file. Truncation is tolerated if no frame is missing,
/// which is the case when the last frame is followed by a block that does not start the next frame.
fn check_length(segment: &Segment, end: &SegmentEnd) -> Result<(), StorageError> {
    let next = segment.read_header(end.offset).map_err(|error| StorageError::from_io(segment.path(), &error))?;
    let is_next =
        matches!(next, BlockContent::Frame(next) if (next.segment, next.number) == (segment.number, end.frames));
    if segment.bytes() >= end.file_bytes || (segment.bytes() >= end.offset + BLOCK as u64 && !is_next) {
        return Ok(());
    }
    let cut = format!(
        "it shrank from {} to {} bytes, so the most recent writes are missing",
        end.file_bytes,
        segment.bytes()
    );
    Err(StorageError::corrupt(segment.path(), &cut))
}

/// Warns if the log ends with a partial frame. The cause is a crash during a write, unless corruption coincided with
/// the loss of the marker.
fn warn_if_torn(segment: &Segment, journal: u64, end: &SegmentEnd) -> Result<(), StorageError> {
    let next = (journal, segment.number, end.frames);
    let is_torn =
        segment.has_partial_header(end.offset, next).map_err(|error| StorageError::from_io(segment.path(), &error))?;
    if is_torn {
        tracing::warn!(
            path = %segment.path().display(),
            offset = end.offset,
            "skipping the last log record, which is incomplete because of a crash during the write"
        );
    }
    Ok(())
}

/// Applies the frames of a file to the index, stopping at the first frame that is not part of this segment.
fn replay_segment(segment: &Arc<Segment>, journal: u64, index: &mut JournalIndex) -> Result<SegmentEnd, StorageError> {
    let failed = |error: io::Error| StorageError::from_io(segment.path(), &error);
    let mut end = SegmentEnd::default();
    while let Some(frame) = segment.read(end.offset).map_err(failed)? {
        let header = frame.header;
        if (header.journal, header.segment, header.number) != (journal, segment.number, end.frames) {
            break;
        }
        if header.kind == FrameKind::Continued {
            end.continued = true;
            break;
        }
        index.apply_frame(segment, end.offset, &frame.changes().ok_or_else(|| corrupt_error(segment, end.offset))?);
        end.file_bytes = end.file_bytes.max(header.file_bytes);
        end.last = end.offset;
        end.offset += header.disk_bytes() as u64;
        end.frames += 1;
    }
    Ok(end)
}

/// Whether a block after `offset` proves that synced frames are missing. Replay has read `frames` frames of the segment
/// `newest`.
fn has_later_write(
    segment: &Segment,
    offset: u64,
    journal: u64,
    (newest, frames): (u64, u64),
) -> Result<bool, StorageError> {
    let is_later_marker = |marker: Marker| {
        let synced = (marker.segment, marker.synced_frames);
        marker.journal == journal && marker.synced_frames > 0 && synced > (newest, frames)
    };
    let search = || -> io::Result<bool> {
        for at in (offset + BLOCK as u64..segment.bytes()).step_by(BLOCK) {
            let Some(block) = segment.read_block(at)? else { break };
            let is_later = match FrameHeader::parse(&block) {
                BlockContent::Frame(header) => {
                    header.journal == journal && header.segment >= newest && segment.read(at)?.is_some()
                }
                BlockContent::NewerFormat { .. } | BlockContent::Nothing => {
                    Marker::parse(&block).is_some_and(is_later_marker)
                }
            };
            if is_later {
                return Ok(true);
            }
        }
        Ok(false)
    };
    search().map_err(|error| StorageError::from_io(segment.path(), &error))
}

/// Returns the note stored in the marker after the last frame. Markers at other positions are stale.
fn read_unsynced_note(
    segment: &Segment,
    journal: u64,
    end: &SegmentEnd,
) -> Result<Option<(MetadataKey, Vec<u8>)>, StorageError> {
    let block = segment.read_block(end.offset).map_err(|error| StorageError::from_io(segment.path(), &error))?;
    let marker = block.as_ref().and_then(Marker::parse);
    let is_current =
        |marker: &Marker| (marker.journal, marker.segment, marker.frames) == (journal, segment.number, end.frames);
    Ok(marker.filter(is_current).and_then(|marker| marker.note))
}

pub fn corrupt_error(segment: &Segment, offset: u64) -> StorageError {
    StorageError::corrupt(segment.path(), &format!("cannot read the record at byte {offset}"))
}
