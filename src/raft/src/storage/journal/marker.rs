//! A marker is an unsynced block after the last frame, which the next frame overwrites. It survives the death of the
//! process, and usually a power failure, but nothing depends on that.
//!
//! ```text
//! | magic | zeros | checksum | journal | segment | frames | synced frames | note key | note bytes | note | zeros |
//! | 4     | 4     | 8        | 8       | 8       | 8      | 8             | 8        | 8          |      |       |
//! ```
//!
//! Numbers are little-endian, and the checksum covers the rest of the block. Versions without markers take the block
//! for the end of the journal, because it matches neither the magic nor the field offsets of a frame.

use xxhash_rust::xxh3::xxh3_64;

use super::frame::{BLOCK, MetadataKey, read_u64};

const MAGIC: [u8; 4] = *b"rqmk";
const CHECKSUM_OFFSET: usize = 8;
const BODY_OFFSET: usize = CHECKSUM_OFFSET + size_of::<u64>();
const NOTE_OFFSET: usize = BODY_OFFSET + 6 * size_of::<u64>();

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    pub journal: u64,
    pub segment: u64,
    /// The number of frames before the marker in its segment.
    pub frames: u64,
    /// How many of those frames were synced, and may therefore have been acknowledged.
    pub synced_frames: u64,
    /// The newest value of the unsynced note.
    pub note: Option<(MetadataKey, Vec<u8>)>,
}

/// Encodes markers into one reused block. Every entry writes two markers, which consist mostly of zeros.
pub struct MarkerEncoder {
    block: [u8; BLOCK],
    /// The block contains only zeros from this offset on.
    note_end: usize,
}

impl Default for MarkerEncoder {
    fn default() -> Self {
        let mut block = [0; BLOCK];
        block[..MAGIC.len()].copy_from_slice(&MAGIC);
        Self { block, note_end: NOTE_OFFSET }
    }
}

impl MarkerEncoder {
    pub fn encode(&mut self, marker: &Marker) -> &[u8; BLOCK] {
        let (key, value) = marker.note.as_ref().map_or((0, &[][..]), |(key, value)| (key.0, value));
        let numbers = [marker.journal, marker.segment, marker.frames, marker.synced_frames, key, value.len() as u64];
        self.block[BODY_OFFSET..NOTE_OFFSET].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());

        // The previous note may have been longer.
        self.block[NOTE_OFFSET..self.note_end].fill(0);
        self.note_end = NOTE_OFFSET + value.len();
        assert!(self.note_end <= BLOCK, "a note is small");
        self.block[NOTE_OFFSET..self.note_end].copy_from_slice(value);

        let checksum = xxh3_64(&self.block[BODY_OFFSET..]);
        self.block[CHECKSUM_OFFSET..BODY_OFFSET].copy_from_slice(&checksum.to_le_bytes());
        &self.block
    }
}

impl Marker {
    /// Returns `None` unless the block is an intact marker.
    pub fn parse(block: &[u8; BLOCK]) -> Option<Self> {
        let mut body = &block[BODY_OFFSET..];
        if !block.starts_with(&MAGIC) || block[CHECKSUM_OFFSET..BODY_OFFSET] != xxh3_64(body).to_le_bytes() {
            return None;
        }
        let [journal, segment, frames, synced_frames, key, bytes] = [(); 6].map(|()| read_u64(&mut body));
        let value = body.get(..usize::try_from(bytes).ok()?)?;
        let note = (!value.is_empty()).then(|| (MetadataKey(key), value.to_vec()));
        Some(Self { journal, segment, frames, synced_frames, note })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encode_after_longer_note_leaves_no_remains() {
        let mut encoder = MarkerEncoder::default();
        for note_bytes in [40, 7, 0, 12] {
            let note = (note_bytes > 0).then(|| (MetadataKey(5), vec![0xff; note_bytes]));
            let marker = Marker { journal: 1, segment: 2, frames: 4, synced_frames: 3, note };

            let block = encoder.encode(&marker);
            assert_eq!(block, MarkerEncoder::default().encode(&marker));
            assert_eq!(Marker::parse(block), Some(marker));
        }
    }
}
