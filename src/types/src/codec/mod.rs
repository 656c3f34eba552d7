//! The binary format of the log, rows, snapshots, peer messages and messages to the supervisor.
//!
//! ```text
//! | format byte | bincode 2, standard configuration, serde mode |
//! ```
//!
//! bincode is not self-describing, so every value starts with a format byte, and a node rejects an unknown format
//! instead of misreading it. Two rules keep old bytes readable. Enum variants are only appended. A struct gains fields
//! through `extension`, or gets a new format byte ([`Format::version`]) and a decoder for the old layout.

pub mod extension;
#[cfg(test)]
mod tests;

use bincode::{
    BorrowDecode,
    config::{self, Configuration},
    de::{
        Decoder, DecoderImpl,
        read::{Reader, SliceReader},
    },
    enc::write::{SizeWriter, Writer},
    error::{DecodeError, EncodeError},
    serde::BorrowCompat,
};
use serde::{Serialize, de::DeserializeOwned};

const CONFIG: Configuration = config::standard();
/// The compile-time limit of the decoder, of which each call leaves only the share that its input justifies.
const DECODER_LIMIT: usize = usize::MAX / 2;
/// bincode charges an integer at its size in memory, so one byte of input can account for a whole `u128`.
const DECODED_BYTES_PER_BYTE: usize = size_of::<u128>();
/// A request with a small job fits without reallocating.
const PART_BYTES: usize = 512;
/// The spare capacity that is reserved after a string longer than this.
const SPARE_BYTES: usize = 4 << 10;

/// The kind of a value and the version of its layout. A format has no maximum size, because a node must be able to read
/// whatever it wrote. The size of input from other nodes is limited where the input is received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    pub name: &'static str,
    pub version: u8,
}

impl Format {
    pub const ENTRY: Self = Self { name: "entry", version: 1 };
    pub const LOG: Self = Self { name: "log record", version: 1 };
    pub const ROW: Self = Self { name: "row", version: 1 };
    pub const META: Self = Self { name: "store record", version: 1 };
    pub const PEER: Self = Self { name: "peer message", version: 1 };
    pub const POSITION: Self = Self { name: "position", version: 2 };
    pub const SNAPSHOT: Self = Self { name: "snapshot header", version: 2 };
    pub const TRAILER: Self = Self { name: "snapshot trailer", version: 1 };
    pub const ANSWERS: Self = Self { name: "answers", version: 1 };
    pub const SUPERVISOR: Self = Self { name: "message of the supervisor", version: 1 };
}

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the {what} is empty; its format byte is missing")]
    Empty { what: &'static str },
    #[error("the {what} has format {found}, this one reads up to {known}")]
    Newer { what: &'static str, found: u8, known: u8 },
    #[error("the {what} does not decode: {reason}")]
    Malformed { what: &'static str, reason: String },
}

/// Encodes a value. Panics only if the type cannot be encoded at all, which no input can cause.
pub fn encode<T: Serialize + ?Sized>(format: Format, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    encode_into(format, value, &mut bytes);
    bytes
}

/// Like [`encode`], but appends to `bytes`.
pub fn encode_into<T: Serialize + ?Sized>(format: Format, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(format.version);
    append(value, bytes, usize::MAX);
}

/// Encodes a list element for [`encode_list`].
pub fn encode_part<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PART_BYTES);
    append(value, &mut bytes, usize::MAX);
    bytes
}

/// Like [`encode_part`], but stops early and returns `None` if the encoding is longer than `limit` bytes.
pub fn encode_part_within<T: Serialize + ?Sized>(value: &T, limit: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(PART_BYTES);
    (append(value, &mut bytes, limit) && bytes.len() <= limit).then_some(bytes)
}

/// Returns the length of [`encode_part`]'s result without copying any string.
pub fn encoded_len<T: Serialize + ?Sized>(value: &T) -> usize {
    let mut writer = SizeWriter::default();
    if let Err(error) = bincode::serde::encode_into_writer(value, &mut writer, CONFIG) {
        panic!("every stored or sent type can be encoded: {error}");
    }
    writer.bytes_written
}

/// Decodes the result of [`encode_part`].
///
/// # Errors
/// Fails if the bytes do not encode a `T`.
pub fn decode_part<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_bounded(bytes).map_err(|error| CodecError::Malformed { what: "list element", reason: error.to_string() })
}

/// Like [`encode`], for a value that consists of `head` and a list whose elements [`encode_part`] has encoded.
pub fn encode_list<T: Serialize>(format: Format, head: &T, members: &[Vec<u8>]) -> Vec<u8> {
    const HEAD_BYTES: usize = 64;
    let mut bytes = Vec::with_capacity(HEAD_BYTES + members.iter().map(Vec::len).sum::<usize>());
    encode_into(format, &(head, members.len() as u64), &mut bytes);
    for member in members {
        bytes.extend_from_slice(member);
    }
    bytes
}

/// Decodes a value, which must use all of `bytes`.
///
/// # Errors
/// Fails if the format byte differs or the bytes do not encode a `T`.
pub fn decode<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    let what = format.name;
    let (&found, body) = bytes.split_first().ok_or(CodecError::Empty { what })?;
    if found != format.version {
        return Err(CodecError::Newer { what, found, known: format.version });
    }
    decode_bounded(body).map_err(|error| CodecError::Malformed { what, reason: error.to_string() })
}

/// Like [`decode`], but also accepts the previous version of the format, whose layout is `O`.
pub fn decode_or_older<T, O>(format: Format, bytes: &[u8]) -> Result<T, CodecError>
where
    T: DeserializeOwned,
    O: DeserializeOwned + Into<T>,
{
    let older = Format { version: format.version - 1, ..format };
    match bytes.first() {
        Some(&found) if found == older.version => decode::<O>(older, bytes).map(Into::into),
        _ => decode(format, bytes),
    }
}

/// Decodes all of `bytes` with a memory budget proportional to their length, so that a forged length cannot make the
/// decoder allocate without bound.
fn decode_bounded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut decoder = DecoderImpl::new(SliceReader::new(bytes), CONFIG.with_limit::<DECODER_LIMIT>(), ());
    decoder.claim_bytes_read(DECODER_LIMIT.saturating_sub(bytes.len().saturating_mul(DECODED_BYTES_PER_BYTE)))?;
    let BorrowCompat(value) = BorrowCompat::borrow_decode(&mut decoder)?;
    match decoder.reader().peek_read(1) {
        None => Ok(value),
        Some(_) => Err(DecodeError::Other("bytes are left over")),
    }
}

/// Appends the encoding of `value`. Returns false if a long string would grow `bytes` beyond `limit`.
fn append<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>, limit: usize) -> bool {
    match bincode::serde::encode_into_writer(value, BoundedWriter { bytes, limit }, CONFIG) {
        Ok(()) => true,
        Err(EncodeError::UnexpectedEnd) => false,
        Err(error) => panic!("every stored or sent type can be encoded: {error}"),
    }
}

struct BoundedWriter<'a> {
    bytes: &'a mut Vec<u8>,
    limit: usize,
}

impl Writer for BoundedWriter<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        // The compiler removes this branch for integers, whose length is a constant.
        if bytes.len() > size_of::<u128>() {
            if self.bytes.len() + bytes.len() > self.limit {
                return Err(EncodeError::UnexpectedEnd);
            }
            if bytes.len() > SPARE_BYTES {
                // Otherwise, growing for the few bytes that follow would copy the string again.
                self.bytes.reserve(bytes.len() + SPARE_BYTES);
            }
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}
