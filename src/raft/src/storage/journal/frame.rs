//! A frame is one write to the journal. Its header shows whether the frame is complete, and to which segment (use of
//! the file) it belongs.
//!
//! ```text
//! | magic | version | journal | segment | number | file bytes | kind | body bytes | checksum | body | zeros to a whole block |
//! | 4     | 4       | 8       | 8       | 8      | 8          | 4    | 4          | 8        |                               |
//! ```
//!
//! Numbers are little-endian. The checksum covers the header before it and everything after it, zeros included.

use std::ops::Range;

use xxhash_rust::xxh3::Xxh3;

/// Writes are block-aligned and padded to full blocks. A write therefore never touches a block with acknowledged data,
/// and the kernel does not have to read a block before writing it.
pub const BLOCK: usize = 4096;
const MAGIC: [u8; 4] = *b"rqlg";
pub const VERSION: u32 = 1;
/// Higher versions will never be used, so they indicate corruption.
const VERSION_MAX: u32 = 255;
/// The offset of the checksum in the header.
const CHECKSUM_OFFSET: usize = 48;
pub const HEADER_BYTES: usize = CHECKSUM_OFFSET + size_of::<u64>();

// The first byte of each encoded `FrameChange`.
const TAG_RECORD: u8 = 0;
const TAG_TRUNCATE: u8 = 1;
const TAG_RELEASE: u8 = 2;
const TAG_METADATA: u8 = 3;
const TAG_SET_NEXT: u8 = 4;
const TAG_EXTERNAL_RANGE: u8 = 5;

/// The fields of a [`FrameHeader`] that distinguish its frame from stale frames at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameId {
    pub journal: u64,
    pub segment: u64,
    pub number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// A random ID shared by all frames of a journal, so that client data in a job cannot be mistaken for a frame.
    pub journal: u64,
    /// The segment number, which identifies this use of the file. Frames from earlier uses are ignored.
    pub segment: u64,
    /// The number of preceding frames in this segment.
    pub number: u64,
    /// The durable file size when the frame was written. A shorter file was truncated.
    pub file_bytes: u64,
    pub kind: FrameKind,
    pub body_bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum FrameKind {
    Changes = 0,
    /// The journal continues in another file.
    Continued = 1,
}

/// The key of a small value that is stored alongside the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataKey(pub u64);

/// One change in a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameChange<'a> {
    /// Appends a record, after removing existing records with this or a higher number.
    Record(u64, &'a [u8]),
    /// Removes the records with this or a higher number.
    Truncate(u64),
    /// Releases the records below this number: they are no longer needed.
    Release(u64),
    /// Replaces the value of a note.
    Metadata(MetadataKey, &'a [u8]),
    /// Sets the number of the next record.
    SetNext(u64),
    /// Refers to earlier records that are in another file.
    ExternalRange(RecordRange),
}

/// Records that are in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRange {
    /// The segment number of the file.
    pub segment: u64,
    pub records: Range<u64>,
    /// The offset of the frame with the last of these records.
    pub offset: u64,
}

/// Changes that are written atomically.
pub struct Frame {
    /// Space for the header, then the body.
    bytes: Vec<u8>,
}

impl Default for Frame {
    fn default() -> Self {
        // A sealed frame fills at least one block.
        let mut bytes = Vec::with_capacity(BLOCK);
        bytes.resize(HEADER_BYTES, 0);
        Self { bytes }
    }
}

impl Frame {
    pub fn record(&mut self, number: u64, write: impl FnOnce(&mut Vec<u8>)) {
        self.change(TAG_RECORD, number);
        self.value(write);
    }

    pub fn truncate(&mut self, from: u64) {
        self.change(TAG_TRUNCATE, from);
    }

    pub fn release(&mut self, below: u64) {
        self.change(TAG_RELEASE, below);
    }

    pub fn set_metadata(&mut self, note: MetadataKey, value: &[u8]) {
        self.change(TAG_METADATA, note.0);
        self.value(|bytes| bytes.extend_from_slice(value));
    }

    pub fn set_next(&mut self, number: u64) {
        self.change(TAG_SET_NEXT, number);
    }

    pub fn add_external_range(&mut self, range: &RecordRange) {
        self.change(TAG_EXTERNAL_RANGE, range.segment);
        for number in [range.records.start, range.records.end, range.offset] {
            self.bytes.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn change(&mut self, tag: u8, number: u64) {
        self.bytes.push(tag);
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    fn value(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        // The value is encoded in place to avoid a copy, so its length is known only afterward.
        let length_offset = self.bytes.len();
        self.bytes.extend_from_slice(&[0; size_of::<u32>()]);
        let value_offset = self.bytes.len();
        write(&mut self.bytes);

        let length = self.bytes.len() - value_offset;
        let length = u32::try_from(length).expect("a record is at most as large as the codec allows");
        self.bytes[length_offset..value_offset].copy_from_slice(&length.to_le_bytes());
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER_BYTES
    }

    /// The size of the header and the changes, before padding to full blocks.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Completes the frame with `header`, and fills in the body size and the checksum.
    pub fn seal(self, header: FrameHeader) -> SealedFrame {
        let mut blocks = self.bytes;
        let body_bytes = u32::try_from(blocks.len() - HEADER_BYTES).expect("the writer keeps frames far below 4 GiB");
        let header = FrameHeader { body_bytes, ..header };
        blocks.resize(header.disk_bytes(), 0);
        blocks[..CHECKSUM_OFFSET].copy_from_slice(&header.encode());

        // The checksum comes last, because it covers the header and the padding.
        let sum = checksum(&blocks);
        blocks[CHECKSUM_OFFSET..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
        SealedFrame { header, blocks }
    }
}

/// A complete frame, as it is on disk.
pub struct SealedFrame {
    pub header: FrameHeader,
    blocks: Vec<u8>,
}

impl SealedFrame {
    /// The frame with this header, if the checksum matches. `blocks` must have the length that the header states.
    pub fn verify(header: FrameHeader, blocks: Vec<u8>) -> Option<Self> {
        let is_intact = blocks[CHECKSUM_OFFSET..HEADER_BYTES] == checksum(&blocks).to_le_bytes();
        is_intact.then_some(Self { header, blocks })
    }

    pub fn blocks(&self) -> &[u8] {
        &self.blocks
    }

    /// Decodes the changes in order. Returns `None` for a malformed body, which this code never writes.
    pub fn changes(&self) -> Option<Vec<FrameChange<'_>>> {
        let mut body = &self.blocks[HEADER_BYTES..HEADER_BYTES + self.header.body_bytes as usize];
        let mut changes = Vec::new();
        while let [tag, rest @ ..] = body {
            if rest.len() < size_of::<u64>() {
                return None;
            }
            body = rest;
            let number = read_u64(&mut body);

            changes.push(match *tag {
                TAG_RECORD => FrameChange::Record(number, read_value(&mut body)?),
                TAG_TRUNCATE => FrameChange::Truncate(number),
                TAG_RELEASE => FrameChange::Release(number),
                TAG_METADATA => FrameChange::Metadata(MetadataKey(number), read_value(&mut body)?),
                TAG_SET_NEXT => FrameChange::SetNext(number),
                TAG_EXTERNAL_RANGE if body.len() >= 3 * size_of::<u64>() => {
                    let records = read_u64(&mut body)..read_u64(&mut body);
                    FrameChange::ExternalRange(RecordRange { segment: number, records, offset: read_u64(&mut body) })
                }
                _ => return None,
            });
        }
        Some(changes)
    }
}

/// The result of parsing the start of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockContent {
    Frame(FrameHeader),
    NewerFormat { version: u32 },
    Nothing,
}

impl FrameHeader {
    pub fn id(&self) -> FrameId {
        FrameId { journal: self.journal, segment: self.segment, number: self.number }
    }

    fn encode(self) -> [u8; CHECKSUM_OFFSET] {
        let mut bytes = [0; CHECKSUM_OFFSET];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4..8].copy_from_slice(&VERSION.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.journal.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.segment.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.number.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.file_bytes.to_le_bytes());
        bytes[40..44].copy_from_slice(&(self.kind as u32).to_le_bytes());
        bytes[44..].copy_from_slice(&self.body_bytes.to_le_bytes());
        bytes
    }

    /// Reads a header. It does not check whether the frame is complete; [`SealedFrame::verify`] does.
    pub fn parse(block: &[u8]) -> BlockContent {
        let Some(rest) = block.strip_prefix(&MAGIC).filter(|rest| rest.len() >= HEADER_BYTES - MAGIC.len()) else {
            return BlockContent::Nothing;
        };

        let mut fields = rest;
        let version = read_u32(&mut fields);
        match version {
            VERSION => {}
            ..=VERSION_MAX => return BlockContent::NewerFormat { version },
            _ => return BlockContent::Nothing,
        }

        let journal = read_u64(&mut fields);
        let segment = read_u64(&mut fields);
        let number = read_u64(&mut fields);
        let file_bytes = read_u64(&mut fields);
        let kind = match read_u32(&mut fields) {
            0 => FrameKind::Changes,
            1 => FrameKind::Continued,
            _ => return BlockContent::Nothing,
        };
        BlockContent::Frame(Self { journal, segment, number, file_bytes, kind, body_bytes: read_u32(&mut fields) })
    }

    /// Whether a block starts with at least a partial header of this frame. Frames from earlier uses of the file have
    /// the same journal ID and can have the same frame number, so the segment number must match too.
    pub fn matches_partial(block: &[u8], id: FrameId) -> bool {
        let has_journal = block[8..16] == id.journal.to_le_bytes();
        let has_segment = block[16..24] == id.segment.to_le_bytes();
        let has_number = block[24..32] == id.number.to_le_bytes();
        has_segment && (has_journal || has_number && block.starts_with(&MAGIC))
    }

    /// The size of the frame on disk.
    pub fn disk_bytes(&self) -> usize {
        (HEADER_BYTES + self.body_bytes as usize).next_multiple_of(BLOCK)
    }
}

fn checksum(frame: &[u8]) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(&frame[..CHECKSUM_OFFSET]);
    hasher.update(&frame[HEADER_BYTES..]);
    hasher.digest()
}

fn read_value<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    if bytes.len() < size_of::<u32>() {
        return None;
    }
    let length = read_u32(bytes) as usize;
    let (value, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(value)
}

/// Reads a number. The caller has checked the length.
fn read_u32(bytes: &mut &[u8]) -> u32 {
    let (number, rest) = bytes.split_first_chunk().expect("the caller has checked the length");
    *bytes = rest;
    u32::from_le_bytes(*number)
}

pub fn read_u64(bytes: &mut &[u8]) -> u64 {
    let (number, rest) = bytes.split_first_chunk().expect("the caller has checked the length");
    *bytes = rest;
    u64::from_le_bytes(*number)
}
