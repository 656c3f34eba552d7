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
const SUM_AT: usize = 48;
pub const HEADER: usize = SUM_AT + size_of::<u64>();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// A random ID shared by all frames of a journal, so that client data in a job cannot be mistaken for a frame.
    pub journal: u64,
    /// The segment number, which identifies this use of the file. Frames from earlier uses are ignored.
    pub segment: u64,
    /// The number of preceding frames in this segment.
    pub number: u64,
    /// The durable file size when the frame was written. A shorter file was truncated.
    pub file_bytes: u64,
    pub kind: Kind,
    pub body_bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Kind {
    Changes = 0,
    /// The journal continues in another file.
    Continued = 1,
}

/// The key of a small value that is stored alongside the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note(pub u64);

/// One change in a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Appends a record, after removing existing records with this or a higher number.
    Record(u64, &'a [u8]),
    /// Removes the records with this or a higher number.
    Cut(u64),
    /// Releases the records below this number: they are no longer needed.
    Release(u64),
    /// Replaces the value of a note.
    Note(Note, &'a [u8]),
    /// Sets the number of the next record.
    Next(u64),
    /// Refers to earlier records that are in another file.
    Elsewhere(Part),
}

/// Records that are in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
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
        Self { bytes: vec![0; HEADER] }
    }
}

impl Frame {
    pub fn record(&mut self, number: u64, write: impl FnOnce(&mut Vec<u8>)) {
        self.change(0, number);
        self.value(write);
    }

    pub fn cut(&mut self, from: u64) {
        self.change(1, from);
    }

    pub fn release(&mut self, below: u64) {
        self.change(2, below);
    }

    pub fn note(&mut self, note: Note, value: &[u8]) {
        self.change(3, note.0);
        self.value(|bytes| bytes.extend_from_slice(value));
    }

    pub fn next(&mut self, number: u64) {
        self.change(4, number);
    }

    pub fn elsewhere(&mut self, part: &Part) {
        self.change(5, part.segment);
        for number in [part.records.start, part.records.end, part.offset] {
            self.bytes.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn change(&mut self, kind: u8, number: u64) {
        self.bytes.push(kind);
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    fn value(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(&[0; size_of::<u32>()]);
        write(&mut self.bytes);
        let length = self.bytes.len() - at - size_of::<u32>();
        let length = u32::try_from(length).expect("a record is at most as large as the codec allows");
        self.bytes[at..at + size_of::<u32>()].copy_from_slice(&length.to_le_bytes());
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER
    }

    /// The size of the header and the changes, before padding to full blocks.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Completes the frame with `header`, and fills in the body size and the checksum.
    pub fn seal(self, header: Header) -> Sealed {
        let mut blocks = self.bytes;
        let body_bytes = u32::try_from(blocks.len() - HEADER).expect("the writer keeps frames far below 4 GiB");
        let header = Header { body_bytes, ..header };
        blocks.resize(header.disk_bytes(), 0);
        blocks[..SUM_AT].copy_from_slice(&header.encode());
        let sum = checksum(&blocks);
        blocks[SUM_AT..HEADER].copy_from_slice(&sum.to_le_bytes());
        Sealed { header, blocks }
    }
}

/// A complete frame, as it is on disk.
pub struct Sealed {
    pub header: Header,
    blocks: Vec<u8>,
}

impl Sealed {
    /// The frame with this header, if the checksum matches. `blocks` must have the length that the header states.
    pub fn of(header: Header, blocks: Vec<u8>) -> Option<Self> {
        let is_whole = blocks[SUM_AT..HEADER] == checksum(&blocks).to_le_bytes();
        is_whole.then_some(Self { header, blocks })
    }

    pub fn blocks(&self) -> &[u8] {
        &self.blocks
    }

    /// Decodes the changes in order. Returns `None` for a malformed body, which this code never writes.
    pub fn changes(&self) -> Option<Vec<Change<'_>>> {
        let mut body = &self.blocks[HEADER..HEADER + self.header.body_bytes as usize];
        let mut changes = Vec::new();
        while let [kind, rest @ ..] = body {
            if rest.len() < size_of::<u64>() {
                return None;
            }
            body = rest;
            let number = u64_of(&mut body);
            changes.push(match kind {
                0 => Change::Record(number, value_of(&mut body)?),
                1 => Change::Cut(number),
                2 => Change::Release(number),
                3 => Change::Note(Note(number), value_of(&mut body)?),
                4 => Change::Next(number),
                5 if body.len() >= 3 * size_of::<u64>() => {
                    let records = u64_of(&mut body)..u64_of(&mut body);
                    Change::Elsewhere(Part { segment: number, records, offset: u64_of(&mut body) })
                }
                _ => return None,
            });
        }
        Some(changes)
    }
}

/// The result of parsing the start of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Frame(Header),
    Newer { version: u32 },
    Nothing,
}

impl Header {
    fn encode(self) -> [u8; SUM_AT] {
        let mut bytes = [0; SUM_AT];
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

    /// Reads a header. It does not check whether the frame is complete; [`Sealed::of`] does.
    pub fn find(block: &[u8]) -> Found {
        let Some(rest) = block.strip_prefix(&MAGIC).filter(|rest| rest.len() >= HEADER - MAGIC.len()) else {
            return Found::Nothing;
        };
        let mut at = rest;
        let version = u32_of(&mut at);
        match version {
            VERSION => {}
            ..=VERSION_MAX => return Found::Newer { version },
            _ => return Found::Nothing,
        }
        let (journal, segment) = (u64_of(&mut at), u64_of(&mut at));
        let (number, file_bytes) = (u64_of(&mut at), u64_of(&mut at));
        let kind = match u32_of(&mut at) {
            0 => Kind::Changes,
            1 => Kind::Continued,
            _ => return Found::Nothing,
        };
        Found::Frame(Self { journal, segment, number, file_bytes, kind, body_bytes: u32_of(&mut at) })
    }

    /// Whether a block starts with at least a partial header of this frame. Frames from earlier uses of the file have
    /// the same journal ID and can have the same frame number, so the segment number must match too.
    pub fn resembles(block: &[u8], (journal, segment, number): (u64, u64, u64)) -> bool {
        let is_at = |at: usize, value: u64| block[at..at + size_of::<u64>()] == value.to_le_bytes();
        is_at(16, segment) && (is_at(8, journal) || is_at(24, number) && block.starts_with(&MAGIC))
    }

    /// The size of the frame on disk.
    pub fn disk_bytes(&self) -> usize {
        (HEADER + self.body_bytes as usize).next_multiple_of(BLOCK)
    }
}

fn checksum(frame: &[u8]) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(&frame[..SUM_AT]);
    hasher.update(&frame[HEADER..]);
    hasher.digest()
}

fn value_of<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    if bytes.len() < size_of::<u32>() {
        return None;
    }
    let length = u32_of(bytes) as usize;
    let (value, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(value)
}

/// Reads a number. The caller has checked the length.
fn u32_of(bytes: &mut &[u8]) -> u32 {
    let (number, rest) = bytes.split_first_chunk().expect("the caller has checked the length");
    *bytes = rest;
    u32::from_le_bytes(*number)
}

fn u64_of(bytes: &mut &[u8]) -> u64 {
    let (number, rest) = bytes.split_first_chunk().expect("the caller has checked the length");
    *bytes = rest;
    u64::from_le_bytes(*number)
}
