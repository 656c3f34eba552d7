//! Checks that an entry, its rows and its responses are small enough to be stored, sent and decoded.

use raftq_core::rows::{Row, RowChanges};
use raftq_types::{
    applied::ApplyResult,
    codec::{self, Format},
    command::QueueEntry,
};
use serde::{Serialize, de::DeserializeOwned};

/// Releases up to 0.5 cannot read a larger row, and a member may still run such a release.
const ROW_BYTES_MAX: usize = 32 << 20;
/// The corresponding limit for responses.
const ANSWERS_BYTES_MAX: usize = 64 << 20;
/// A larger request is rejected before it reaches the log.
const REQUEST_BYTES_MAX: usize = 48 << 20;

/// Encodes and decodes the entry, its responses and its rows.
pub fn check(entry: &QueueEntry, applied: &ApplyResult, changes: &RowChanges) -> Result<(), String> {
    if entry.requests.iter().any(|request| codec::encode_part(request).len() > REQUEST_BYTES_MAX) {
        return Ok(());
    }
    is_read_again(Format::ENTRY, entry, usize::MAX)?;
    is_read_again(Format::ANSWERS, &applied.answers, ANSWERS_BYTES_MAX)?;
    let rows = changes.rows.iter().filter_map(|(key, row)| Some((key, row.as_ref()?)));
    rows.into_iter().try_for_each(|(key, row): (_, &Row)| {
        is_read_again(Format::ROW, row, ROW_BYTES_MAX).map_err(|error| format!("{key:?}: {error}"))
    })
}

fn is_read_again<T: Serialize + DeserializeOwned + PartialEq>(
    format: Format,
    value: &T,
    bytes_max: usize,
) -> Result<(), String> {
    let bytes = codec::encode(format, value);
    if bytes.len() > bytes_max {
        return Err(format!("the {} has {} bytes", format.name, bytes.len()));
    }
    match codec::decode::<T>(format, &bytes) {
        Ok(read) if read == *value => Ok(()),
        Ok(_) => Err(format!("the {} is read as another one", format.name)),
        Err(error) => Err(error.to_string()),
    }
}
