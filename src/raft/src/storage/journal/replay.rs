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
    frame::{self, BLOCK, BlockContent, FrameChange, FrameHeader, FrameId, FrameKind, MetadataKey},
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
    pub last_frame_offset: u64,
    pub frames: u64,
    /// The largest file size recorded in the frames.
    pub file_bytes: u64,
    /// Whether the journal continues in another file.
    pub continued: bool,
}

/// The files in a journal's directory.
struct JournalFiles {
    /// The journal's ID, or 0 if no file starts with a readable frame.
    journal: u64,
    files: Vec<Arc<Segment>>,
}

impl SegmentEnd {
    /// The ID that a frame after this end would have.
    fn next_frame(&self, journal: u64, segment: &Segment) -> FrameId {
        FrameId { journal, segment: segment.number, number: self.frames }
    }
}

pub fn find_end(segment: &Arc<Segment>, journal: u64) -> Result<SegmentEnd, StorageError> {
    replay_segment(segment, journal, &mut JournalIndex::default())
}

/// Rebuilds the index and finds the position of the next write, without changing any file.
pub fn replay(path: &Path) -> Result<(WritePosition, JournalIndex), StorageError> {
    let JournalFiles { journal, files } = open_files(path)?;
    let mut index = JournalIndex::default();
    let newest = files.iter().max_by_key(|segment| segment.number).filter(|segment| segment.number > 0).map(Arc::clone);
    let Some(newest) = newest else {
        check_never_written(&files)?;
        return Ok((WritePosition::new(files), index));
    };

    // The newest file comes first, because it says which records of the older files are still needed.
    let end = replay_segment(&newest, journal, &mut index)?;
    check_end_of_journal(&files, &newest, journal, &end)?;
    index_older_files(path, &files, journal, &mut index)?;
    warn_if_torn(&newest, journal, &end)?;

    // The marker was written after the last frame, so its note replaces the frame's.
    let note = read_unsynced_note(&newest, journal, &end)?;
    if let Some((key, value)) = &note {
        index.apply_frame(&newest, end.last_frame_offset, &[FrameChange::Metadata(*key, value)]);
    }

    let position = WritePosition {
        tail: Arc::new(Tail::with_note(note)),
        journal,
        segment: Some(newest),
        offset: end.offset,
        last_frame_offset: end.last_frame_offset,
        frames: end.frames,
        is_recovery_synced: false,
        ..WritePosition::new(files)
    };
    Ok((position, index))
}

/// Opens every file and reads its segment number. File names say nothing about the order, because files are reused.
fn open_files(path: &Path) -> Result<JournalFiles, StorageError> {
    // This file identifies a RocksDB directory, whose log files are named like journal files.
    if path.join("CURRENT").exists() {
        return Err(StorageError::OlderFormat { path: path.to_path_buf() });
    }

    let mut files = Vec::new();
    let mut journal = 0;
    for file in paths(path).map_err(|error| StorageError::from_io(path, &error))? {
        let mut segment = Segment::open(&file).map_err(|error| StorageError::from_io(&file, &error))?;
        if let Some(first) = read_first_frame(&segment)? {
            if journal != 0 && journal != first.journal {
                return Err(StorageError::corrupt(&file, "it belongs to another log"));
            }
            segment.number = first.segment;
            journal = first.journal;
        }
        files.push(Arc::new(segment));
    }
    Ok(JournalFiles { journal, files })
}

/// The very first write is a single block, so nothing is readable if a crash tore it. Data beyond that block means that
/// the first write was acknowledged.
fn check_never_written(files: &[Arc<Segment>]) -> Result<(), StorageError> {
    for segment in files {
        if segment.has_data_after(BLOCK as u64).map_err(|error| segment.io_error(&error))? {
            return Err(corrupt_error(segment, 0));
        }
    }
    Ok(())
}

/// Checks that replay stopped at the true end of the journal, and not at damage that hides synced frames.
fn check_end_of_journal(
    files: &[Arc<Segment>],
    newest: &Arc<Segment>,
    journal: u64,
    end: &SegmentEnd,
) -> Result<(), StorageError> {
    if end.continued {
        return Err(StorageError::corrupt(newest.path(), "the next log file is missing or corrupt"));
    }
    check_format(newest, end.offset)?;
    check_length(newest, end)?;

    // Later writes can be in a file whose first frame is unreadable, or after the end of the newest file.
    let unreadable_files = files.iter().filter(|segment| segment.number == 0).map(|segment| (segment, 0));
    for (segment, offset) in unreadable_files.chain([(newest, end.offset)]) {
        if has_later_write(segment, offset, end.next_frame(journal, newest))? {
            return Err(corrupt_error(segment, offset));
        }
    }
    Ok(())
}

/// Adds the records that the newest file refers to, and checks that none is missing.
fn index_older_files(
    path: &Path,
    files: &[Arc<Segment>],
    journal: u64,
    index: &mut JournalIndex,
) -> Result<(), StorageError> {
    for range in index.take_external_ranges() {
        let Some(segment) = files.iter().find(|segment| segment.number == range.segment) else {
            return Err(StorageError::corrupt(path, "a log file is missing or has a corrupt header"));
        };

        // The file gets a separate index, because its notes and some of its records are outdated.
        let mut file_index = JournalIndex::default();
        let end = replay_segment(segment, journal, &mut file_index)?;
        if end.offset <= range.offset {
            return Err(corrupt_error(segment, end.offset));
        }
        index.adopt(file_index, &range.records);
    }

    if let Some(number) = index.first_missing() {
        return Err(StorageError::corrupt(path, &format!("record {number} is missing")));
    }
    Ok(())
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
    let frame = segment.read(0).map_err(|error| segment.io_error(&error))?;
    Ok(frame.map(|frame| frame.header))
}

/// Rejects a frame with a newer format version, which would otherwise look like a torn write.
fn check_format(segment: &Segment, offset: u64) -> Result<(), StorageError> {
    match segment.read_header(offset).map_err(|error| segment.io_error(&error))? {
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
    let next = segment.read_header(end.offset).map_err(|error| segment.io_error(&error))?;
    let is_next =
        matches!(next, BlockContent::Frame(next) if (next.segment, next.number) == (segment.number, end.frames));
    if segment.bytes() >= end.file_bytes || (segment.bytes() >= end.offset + BLOCK as u64 && !is_next) {
        return Ok(());
    }

    let reason = format!(
        "it shrank from {} to {} bytes, so the most recent writes are missing",
        end.file_bytes,
        segment.bytes()
    );
    Err(StorageError::corrupt(segment.path(), &reason))
}

/// Warns if the log ends with a partial frame. The cause is a crash during a write, unless corruption coincided with
/// the loss of the marker.
fn warn_if_torn(segment: &Segment, journal: u64, end: &SegmentEnd) -> Result<(), StorageError> {
    let next = end.next_frame(journal, segment);
    let is_torn = segment.has_partial_header(end.offset, next).map_err(|error| segment.io_error(&error))?;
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
    let mut end = SegmentEnd::default();
    while let Some(frame) = segment.read(end.offset).map_err(|error| segment.io_error(&error))? {
        let header = frame.header;
        if header.id() != end.next_frame(journal, segment) {
            break;
        }
        if header.kind == FrameKind::Continued {
            end.continued = true;
            break;
        }

        index.apply_frame(segment, end.offset, &frame.changes().ok_or_else(|| corrupt_error(segment, end.offset))?);
        end.file_bytes = end.file_bytes.max(header.file_bytes);
        end.last_frame_offset = end.offset;
        end.offset += header.disk_bytes() as u64;
        end.frames += 1;
    }
    Ok(end)
}

/// Whether a block after `offset` proves that the frame `missing`, which replay did not find, was synced.
fn has_later_write(segment: &Segment, offset: u64, missing: FrameId) -> Result<bool, StorageError> {
    for block_offset in (offset + BLOCK as u64..segment.bytes()).step_by(BLOCK) {
        let Some(block) = segment.read_block(block_offset).map_err(|error| segment.io_error(&error))? else { break };
        let is_later = match FrameHeader::parse(&block) {
            // A frame is written only after its predecessor is durable.
            BlockContent::Frame(header) => {
                header.journal == missing.journal
                    && header.segment >= missing.segment
                    && segment.read(block_offset).map_err(|error| segment.io_error(&error))?.is_some()
            }
            BlockContent::NewerFormat { .. } | BlockContent::Nothing => {
                Marker::parse(&block).is_some_and(|marker| reports_as_synced(&marker, missing))
            }
        };
        if is_later {
            return Ok(true);
        }
    }
    Ok(false)
}

fn reports_as_synced(marker: &Marker, frame: FrameId) -> bool {
    marker.journal == frame.journal
        && marker.synced_frames > 0
        && (marker.segment, marker.synced_frames) > (frame.segment, frame.number)
}

/// Returns the note stored in the marker after the last frame. Markers at other positions are stale.
fn read_unsynced_note(
    segment: &Segment,
    journal: u64,
    end: &SegmentEnd,
) -> Result<Option<(MetadataKey, Vec<u8>)>, StorageError> {
    let block = segment.read_block(end.offset).map_err(|error| segment.io_error(&error))?;
    let marker = block.as_ref().and_then(Marker::parse);
    let is_current =
        |marker: &Marker| (marker.journal, marker.segment, marker.frames) == (journal, segment.number, end.frames);
    Ok(marker.filter(is_current).and_then(|marker| marker.note))
}

pub fn corrupt_error(segment: &Segment, offset: u64) -> StorageError {
    StorageError::corrupt(segment.path(), &format!("cannot read the record at byte {offset}"))
}
