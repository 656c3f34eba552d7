//! Hashes slices of the rows for comparison between members. The state hash covers only entries and responses, so it
//! reveals a lost or changed row only after a response depends on that row.
//!
//! A slice is read from rows that were pinned at a hash mark, so all members read the same state. Rows are hashed in
//! this version's encoding, because an earlier version may have stored the same row in another layout.

use raftq_core::rows::Row;
use raftq_types::codec::{self, Format};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::{
    state::rows::{ARCHIVED, ENDED, INDEX, JOBS, KEYS, LIVE, SETTINGS},
    storage::{ColumnFamilySpec, StorageError, StoreSnapshot},
};

/// The order in which slices traverse the families. `meta` is excluded because it differs between members.
const FAMILY_ORDER: [ColumnFamilySpec; 7] = [LIVE, SETTINGS, INDEX, ENDED, JOBS, KEYS, ARCHIVED];
/// A slice stops at whichever limit it reaches first, so that hashing takes only milliseconds.
const ROWS_MAX: usize = 4096;
const BYTES_MAX: usize = 4 << 20;

/// Where a slice begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeStart {
    family: u32,
    key: Vec<u8>,
}

impl RangeStart {
    /// Identifies the slice when hashes are compared.
    pub fn number(&self) -> u64 {
        xxh3_64(&[&self.family.to_le_bytes(), &*self.key].concat())
    }
}

/// Returns the hash of the slice that starts at `from`, and the start of the next slice. The last slice wraps around to
/// the first.
pub fn hash_range(pinned: &StoreSnapshot, from: &RangeStart) -> Result<(u128, RangeStart), StorageError> {
    let mut hasher = Xxh3::new();
    let mut rows = 0;
    let mut bytes = 0;
    let mut start = from.key.as_slice();

    for (number, family) in FAMILY_ORDER.iter().enumerate().skip(from.family as usize) {
        let mut next = None;
        pinned.scan_from(*family, start, &mut |key, value| {
            if rows == ROWS_MAX || bytes >= BYTES_MAX {
                next = Some(RangeStart { family: number as u32, key: key.to_vec() });
                return false;
            }
            rows += 1;
            bytes += key.len() + value.len();
            hash_row(&mut hasher, number, key, value);
            true
        })?;

        if let Some(next) = next {
            return Ok((hasher.digest128(), next));
        }
        start = &[];
    }
    Ok((hasher.digest128(), RangeStart::default()))
}

fn hash_row(hasher: &mut Xxh3, family: usize, key: &[u8], value: &[u8]) {
    let row = codec::decode::<Row>(Format::ROW, value).map(|row| codec::encode(Format::ROW, &row));
    // An undecodable row is hashed as stored, so its hash differs from the other members' hashes.
    let row = row.unwrap_or_else(|_| value.to_vec());
    for part in [&[family as u8][..], key, &row] {
        hasher.update(&part.len().to_le_bytes());
        hasher.update(part);
    }
}
