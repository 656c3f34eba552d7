//! Encodes values as bytes for the log, rows, snapshots, requests between nodes, and messages between a node and its
//! supervisor.
//!
//! The layout is bincode's, which does not describe itself. So every encoded value begins with a format byte, and a
//! version refuses formats that it does not know instead of misreading them. Two rules keep old bytes readable. Enum
//! variants are only ever appended. A struct that changes gets a new format byte ([`Format::version`]) and a decoder
//! for the old layout.
//!
//! ```text
//! | format byte | bincode 2, standard configuration, serde mode |
//! ```
//!
//! The [`encoder`] and [`decoder`] are our own. bincode itself is no longer maintained (RUSTSEC-2025-0141), and only
//! tests compare with it. It was also slow: half of its work for a number was to count bytes against a limit and to
//! pass on an error that never came, and every node decodes each entry and encodes its rows. Floating-point numbers and
//! `char` are not supported, because no format has them.

mod decoder;
mod encoder;
mod number;
#[cfg(test)]
mod tests;

use decoder::Decoder;
use encoder::{Encoder, Unencodable};
use serde::{Serialize, de::DeserializeOwned};

/// The kind of a value, and the version of its layout. It has no largest size. A node must read whatever it wrote, and
/// checksums guard that. What comes from elsewhere is limited where it is received.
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

/// Encodes a value. Panics only if its type cannot be encoded at all, which no input can cause.
pub fn encode<T: Serialize + ?Sized>(format: Format, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    encode_into(format, value, &mut bytes);
    bytes
}

/// As [`encode`], but appends to `bytes`.
pub fn encode_into<T: Serialize + ?Sized>(format: Format, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(format.version);
    append(value, bytes);
}

/// A request with a small job fits without growing.
const PART_BYTES: usize = 512;

/// Encodes a value that becomes part of another one, for [`encode_list`].
pub fn encode_part<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PART_BYTES);
    append(value, &mut bytes);
    bytes
}

/// As [`encode_part`], but gives up once there are more than `most` bytes. `None` if the value is longer.
pub fn encode_part_within<T: Serialize + ?Sized>(value: &T, most: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(PART_BYTES);
    match value.serialize(&mut Encoder::within(&mut bytes, most)) {
        Ok(()) => Some(bytes).filter(|bytes| bytes.len() <= most),
        Err(Unencodable::Long) => None,
        Err(Unencodable::Type(what)) => panic!("{UNSUPPORTED}: {what}"),
    }
}

const UNSUPPORTED: &str = "all encoded types consist of what the layout supports";

fn append<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) {
    value.serialize(&mut Encoder::new(bytes)).expect(UNSUPPORTED);
}

/// As [`encode`], for a value that consists of `head` and a list. The members of the list were encoded by
/// [`encode_part`].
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
/// The format is another one, or the bytes are no such value.
pub fn decode<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    let what = format.name;
    let (&found, body) = bytes.split_first().ok_or(CodecError::Empty { what })?;
    if found != format.version {
        return Err(CodecError::Newer { what, found, known: format.version });
    }
    let mut decoder = Decoder::of(body);
    let value = T::deserialize(&mut decoder).map_err(|e| CodecError::Malformed { what, reason: e.to_string() })?;
    match decoder.left() {
        0 => Ok(value),
        left => Err(CodecError::Malformed { what, reason: format!("{left} bytes are left over") }),
    }
}

/// As [`decode`], but also accepts the previous version of the format, whose layout is `O`.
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
