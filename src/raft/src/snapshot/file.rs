//! The file format of a snapshot: checksummed frames.
//!
//! ```text
//! "RAFTQSNP" | frame(header) | frame(rows)* | frame() | frame(trailer)
//! frame   = u32 length | u32 crc32c of the content | content
//! rows    = ( u8 family | u32 key length | u32 value length | key | value )*      about a MiB a frame
//! trailer = rows written, and a hash over all of them
//! ```
//!
//! Numbers are little-endian. The rows and the header come from the same pinned view of the state store. If the header
//! recorded index 1000 and the rows were at index 1400, a follower would apply 400 entries twice. A file is read
//! completely, and every checksum is verified, before the file replaces anything.

use std::io::{self, BufReader, BufWriter, Read, Write};

use raftq_types::codec::{self, CodecError, Format};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    state::{
        replica::{AppliedPosition, AppliedPositionV1},
        rows::{self, FAMILIES},
    },
    storage::{ClusterId, ColumnFamilySpec, StoreSnapshot},
    types::SnapshotMeta,
};

const MAGIC: &[u8; 8] = b"RAFTQSNP";
/// A frame is closed by the row that fills it to this size. A row can have any size.
const FRAME_BYTES: usize = 1 << 20;
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    pub cluster: ClusterId,
    pub applied: AppliedPosition,
}

/// The layout before there were feature levels.
#[derive(Deserialize)]
struct SnapshotHeaderV1 {
    cluster: ClusterId,
    applied: AppliedPositionV1,
}

impl From<SnapshotHeaderV1> for SnapshotHeader {
    fn from(old: SnapshotHeaderV1) -> Self {
        Self { cluster: old.cluster, applied: old.applied.into() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTrailer {
    pub rows: u64,
    pub hash: u128,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("invalid snapshot: {0}")]
    Corrupt(String),
    #[error("the snapshot was written by a newer version of raftq ({0}); use that version")]
    NewerFormat(String),
    #[error("the snapshot belongs to cluster {found}, but this is cluster {wanted}")]
    ClusterMismatch { found: ClusterId, wanted: ClusterId },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SnapshotHeader {
    pub fn meta(&self) -> SnapshotMeta {
        self.applied.meta()
    }
}

/// Writes the pinned view to `out`. The caller syncs the file.
pub fn write(out: impl Write, cluster: ClusterId, pinned: &StoreSnapshot) -> Result<SnapshotHeader, SnapshotError> {
    let header = SnapshotHeader { cluster, applied: read_applied_position(pinned)? };
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    out.write_all(MAGIC)?;
    write_frame(&mut out, &codec::encode(Format::SNAPSHOT, &header))?;

    // The number of rows is not known in advance, so an empty frame marks their end.
    let trailer = write_rows(&mut out, pinned)?;
    write_frame(&mut out, &[])?;
    write_frame(&mut out, &codec::encode(Format::TRAILER, &trailer))?;
    out.flush()?;
    Ok(header)
}

/// Reads a snapshot in a single sequential pass.
pub struct SnapshotDecoder<R>(BufReader<CountingReader<R>>);

impl<R: Read> SnapshotDecoder<R> {
    pub fn new(input: R) -> Self {
        Self(BufReader::with_capacity(BUFFER_BYTES, CountingReader { input, bytes: 0 }))
    }

    /// Reads the header. Must be called first.
    pub fn header(&mut self) -> Result<SnapshotHeader, SnapshotError> {
        read_header(&mut self.0)
    }

    /// Reads all rows that follow the header. The rows are fully verified only when this returns successfully.
    pub fn rows(&mut self, visit: RowVisitor<'_>) -> Result<SnapshotTrailer, SnapshotError> {
        read_rows(&mut self.0, visit)
    }

    /// The number of bytes read so far; at the end, the size of the snapshot.
    pub fn bytes(&self) -> u64 {
        self.0.get_ref().bytes
    }
}

struct CountingReader<R> {
    input: R,
    bytes: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.bytes += read as u64;
        Ok(read)
    }
}

fn read_rows(input: &mut impl Read, visit: RowVisitor<'_>) -> Result<SnapshotTrailer, SnapshotError> {
    let mut hasher = Xxh3::new();
    let mut rows = 0;
    loop {
        let frame = read_frame(input)?;
        if frame.is_empty() {
            break;
        }
        rows += read_frame_rows(&frame, &mut hasher, visit)?;
    }

    // A frame's checksum cannot reveal a missing or reordered frame, but the trailer does.
    let trailer: SnapshotTrailer = codec::decode(Format::TRAILER, &read_frame(input)?).map_err(decode_error)?;
    let found = SnapshotTrailer { rows, hash: hasher.digest128() };
    if found != trailer {
        return Err(corrupt_error(format!("it has {} rows, but its trailer specifies {}", found.rows, trailer.rows)));
    }
    if input.read(&mut [0])? != 0 {
        return Err(corrupt_error("it has trailing bytes"));
    }
    Ok(trailer)
}

fn read_applied_position(pinned: &StoreSnapshot) -> Result<AppliedPosition, SnapshotError> {
    let bytes = pinned.get(rows::META, crate::state::replica::APPLIED_KEY).map_err(io::Error::from)?;
    let applied = bytes.map(|bytes| AppliedPosition::decode(&bytes)).transpose();
    Ok(applied.map_err(io::Error::other)?.unwrap_or_default())
}

/// Whether a row belongs in a snapshot. Only the disk's own identity is excluded.
fn is_replicated_row(family: ColumnFamilySpec, key: &[u8]) -> bool {
    family != rows::META || key == crate::state::replica::APPLIED_KEY
}

fn write_rows(out: &mut impl Write, pinned: &StoreSnapshot) -> Result<SnapshotTrailer, SnapshotError> {
    let mut frame = Vec::with_capacity(FRAME_BYTES * 2);
    let mut hasher = Xxh3::new();
    let mut rows = 0;

    for (number, &family) in FAMILIES.iter().enumerate() {
        let number = u8::try_from(number).expect("there are fewer than 256 families");

        // The callback can only stop the scan, so its error is kept here.
        let mut write_error = None;
        let scan_result = pinned.scan_all(family, &mut |key, value| {
            if is_replicated_row(family, key) {
                put_row(&mut frame, number, key, value);
                rows += 1;
            }
            if frame.len() >= FRAME_BYTES {
                hasher.update(&frame);
                write_error = write_frame(out, &frame).err();
                frame.clear();
            }
            write_error.is_none()
        });

        scan_result.map_err(io::Error::from)?;
        if let Some(error) = write_error {
            return Err(error.into());
        }
    }

    // The reader would mistake an empty frame for the end of the rows.
    if !frame.is_empty() {
        hasher.update(&frame);
        write_frame(out, &frame)?;
    }
    Ok(SnapshotTrailer { rows, hash: hasher.digest128() })
}

fn put_row(frame: &mut Vec<u8>, family: u8, key: &[u8], value: &[u8]) {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("rows are far below 4 GiB").to_le_bytes();
    frame.push(family);
    frame.extend_from_slice(&length(key));
    frame.extend_from_slice(&length(value));
    frame.extend_from_slice(key);
    frame.extend_from_slice(value);
}

fn read_frame_rows(mut frame: &[u8], hasher: &mut Xxh3, visit: RowVisitor<'_>) -> Result<u64, SnapshotError> {
    hasher.update(frame);
    let mut rows = 0;
    while !frame.is_empty() {
        let (EncodedRow { family, key, value }, rest) =
            take_row(frame).ok_or_else(|| corrupt_error("a row is truncated"))?;
        let family =
            FAMILIES.get(usize::from(family)).ok_or_else(|| corrupt_error("a row has an unknown column family"))?;
        visit(*family, key, value)?;
        rows += 1;
        frame = rest;
    }
    Ok(rows)
}

type RowVisitor<'a> = &'a mut dyn FnMut(ColumnFamilySpec, &[u8], &[u8]) -> Result<(), SnapshotError>;

struct EncodedRow<'a> {
    /// An index into [`FAMILIES`].
    family: u8,
    key: &'a [u8],
    value: &'a [u8],
}

fn take_row(frame: &[u8]) -> Option<(EncodedRow<'_>, &[u8])> {
    let (&family, rest) = frame.split_first()?;
    let (key_length, rest) = rest.split_first_chunk::<4>()?;
    let (value_length, rest) = rest.split_first_chunk::<4>()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_length) as usize)?;
    Some((EncodedRow { family, key, value }, rest))
}

fn read_header(input: &mut impl Read) -> Result<SnapshotHeader, SnapshotError> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).map_err(|_| corrupt_error("it is too short to be a raftq backup file"))?;
    if &magic != MAGIC {
        return Err(corrupt_error("not a raftq backup file"));
    }
    codec::decode_or_older::<SnapshotHeader, SnapshotHeaderV1>(Format::SNAPSHOT, &read_frame(input)?)
        .map_err(decode_error)
}

fn write_frame(out: &mut impl Write, content: &[u8]) -> io::Result<()> {
    let length = u32::try_from(content.len()).expect("frames are far below 4 GiB");
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&crc32c::crc32c(content).to_le_bytes())?;
    out.write_all(content)
}

fn read_frame(input: &mut impl Read) -> Result<Vec<u8>, SnapshotError> {
    let length = read_u32(input)? as usize;
    let checksum = read_u32(input)?;

    // Limit the preallocation, because a corrupt length can have any value.
    let mut content = Vec::with_capacity(length.min(2 * FRAME_BYTES));
    input.take(length as u64).read_to_end(&mut content)?;

    if content.len() < length {
        return Err(corrupt_error("it is truncated"));
    }
    if crc32c::crc32c(&content) != checksum {
        return Err(corrupt_error("a checksum does not match"));
    }
    Ok(content)
}

fn read_u32(input: &mut impl Read) -> Result<u32, SnapshotError> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes).map_err(|_| corrupt_error("it is truncated"))?;
    Ok(u32::from_le_bytes(bytes))
}

fn decode_error(error: CodecError) -> SnapshotError {
    match error {
        CodecError::Newer { .. } => SnapshotError::NewerFormat(error.to_string()),
        CodecError::Empty { .. } | CodecError::Malformed { .. } => corrupt_error(error.to_string()),
    }
}

fn corrupt_error(reason: impl Into<String>) -> SnapshotError {
    SnapshotError::Corrupt(reason.into())
}
