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

impl Marker {
    pub fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(BLOCK);
        block.extend_from_slice(&MAGIC);
        block.resize(BODY_OFFSET, 0);
        let (key, value) = self.note.as_ref().map_or((0, &[][..]), |(key, value)| (key.0, value));
        for number in [self.journal, self.segment, self.frames, self.synced_frames, key, value.len() as u64] {
            block.extend_from_slice(&number.to_le_bytes());
        }
        block.extend_from_slice(value);
        assert!(block.len() <= BLOCK, "a note is small");
        block.resize(BLOCK, 0);
        let checksum = xxh3_64(&block[BODY_OFFSET..]);
        block[CHECKSUM_OFFSET..BODY_OFFSET].copy_from_slice(&checksum.to_le_bytes());
        block
    }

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
