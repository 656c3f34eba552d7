//! The end of the journal, where each frame replaces the previous [`Marker`] and is followed by the next.
//!
//! The tail has its own lock, which is never held during a sync. Updating the unsynced note therefore does not wait for
//! the disk.

use std::{io, sync::Arc};

use raftq_common::sync::Mutex;

use super::{
    frame::{Frame, FrameHeader, MetadataKey, SealedFrame},
    marker::{Marker, MarkerEncoder},
    segment::Segment,
};

#[derive(Default)]
pub struct Tail(Mutex<TailState>);

#[derive(Default)]
struct TailState {
    /// The file and offset of the marker. `None` until this process has written a frame.
    marker_location: Option<(Arc<Segment>, u64)>,
    marker: Marker,
    encoder: MarkerEncoder,
    /// The note that the last synced frame carried.
    synced_note: Option<(MetadataKey, Vec<u8>)>,
}

impl Tail {
    /// Continues with the note of the marker that was found at startup.
    pub fn with_note(note: Option<(MetadataKey, Vec<u8>)>) -> Self {
        Self(Mutex::new(TailState { marker: Marker { note, ..Marker::default() }, ..TailState::default() }))
    }

    /// Adds the note to the frame, writes and syncs the frame, and then marks it as synced.
    pub fn append(
        &self,
        segment: &Arc<Segment>,
        offset: u64,
        mut frame: Frame,
        header: FrameHeader,
    ) -> io::Result<SealedFrame> {
        // The frame overwrites the marker. The lock keeps `set_note` from writing a marker over the frame in turn.
        let mut tail = self.0.lock();
        let note = tail.marker.note.clone();
        if let Some((key, value)) = &note {
            frame.set_metadata(*key, value);
        }
        let frame = frame.seal(header);
        segment.write_unsynced(offset, &frame)?;

        // A note that is set during the sync goes after the frame, in a marker that does not yet call it synced.
        tail.marker_location = Some((Arc::clone(segment), offset + frame.header.disk_bytes() as u64));
        let FrameHeader { journal, number, .. } = header;
        tail.marker =
            Marker { journal, segment: segment.number, frames: number + 1, synced_frames: number, note: note.clone() };
        drop(tail);

        segment.sync()?;

        // Once this marker is written, replay treats damage to the frame as corruption instead of a torn write.
        let mut tail = self.0.lock();
        tail.marker.synced_frames = number + 1;
        tail.synced_note = note;
        tail.write_marker()?;
        Ok(frame)
    }

    pub fn set_note(&self, key: MetadataKey, value: Vec<u8>) -> io::Result<()> {
        let note = Some((key, value));
        let mut tail = self.0.lock();
        if tail.marker.note == note {
            return Ok(());
        }
        tail.marker.note = note;
        tail.write_marker()
    }

    pub fn is_note_synced(&self) -> bool {
        let tail = self.0.lock();
        tail.marker.note == tail.synced_note
    }
}

impl TailState {
    fn write_marker(&mut self) -> io::Result<()> {
        let Some((segment, offset)) = &self.marker_location else { return Ok(()) };
        segment.write_marker(*offset, self.encoder.encode(&self.marker))
    }
}
