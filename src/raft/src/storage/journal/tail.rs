//! The end of the journal, where each frame replaces the previous [`Marker`] and is followed by the next.
//!
//! The tail has its own lock, which is never held during a sync. Updating the unsynced note therefore does not wait for
//! the disk.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use super::{
    frame::{Frame, FrameHeader, MetadataKey, SealedFrame},
    marker::Marker,
    segment::Segment,
};

#[derive(Default)]
pub struct Tail(Mutex<TailState>);

#[derive(Default)]
struct TailState {
    /// The file and offset of the marker. `None` until this process has written a frame.
    place: Option<(Arc<Segment>, u64)>,
    marker: Marker,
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
        (segment, offset): (&Arc<Segment>, u64),
        mut frame: Frame,
        header: FrameHeader,
    ) -> io::Result<SealedFrame> {
        let mut tail = self.lock();
        let note = tail.marker.note.clone();
        if let Some((key, value)) = &note {
            frame.set_metadata(*key, value);
        }
        let frame = frame.seal(header);
        segment.write_unsynced(offset, &frame)?;
        tail.place = Some((Arc::clone(segment), offset + frame.header.disk_bytes() as u64));
        let FrameHeader { journal, number, .. } = header;
        tail.marker =
            Marker { journal, segment: segment.number, frames: number + 1, synced_frames: number, note: note.clone() };
        drop(tail);

        segment.sync()?;

        let mut tail = self.lock();
        (tail.marker.synced_frames, tail.synced_note) = (number + 1, note);
        tail.write_marker()?;
        Ok(frame)
    }

    pub fn set_note(&self, key: MetadataKey, value: Vec<u8>) -> io::Result<()> {
        let (mut tail, note) = (self.lock(), Some((key, value)));
        if tail.marker.note == note {
            return Ok(());
        }
        tail.marker.note = note;
        tail.write_marker()
    }

    pub fn is_note_synced(&self) -> bool {
        let tail = self.lock();
        tail.marker.note == tail.synced_note
    }

    fn lock(&self) -> MutexGuard<'_, TailState> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

impl TailState {
    fn write_marker(&self) -> io::Result<()> {
        self.place.as_ref().map_or(Ok(()), |(segment, offset)| segment.write_marker(*offset, &self.marker))
    }
}
