//! Compares the rows that two versions of raftq have written.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftq_core::rows::Row;
use raftq_types::codec::{self, Format};

const DIFFERENCES_SHOWN: usize = 5;

/// Encoded rows by column family and key.
pub type StoredRows = BTreeMap<(&'static str, Bytes), Bytes>;

#[track_caller]
pub fn assert_same_rows(place: &str, released: &StoredRows, current: &StoredRows) {
    assert!(current.len() > 100, "{place}: only {} rows", current.len());
    let found = differences(released, current);
    let shown = found[..found.len().min(DIFFERENCES_SHOWN)].join("\n");
    assert!(found.is_empty(), "{place}: {} of {} rows differ:\n{shown}", found.len(), current.len());
}

pub fn differences(released: &StoredRows, current: &StoredRows) -> Vec<String> {
    let places: BTreeSet<_> = released.keys().chain(current.keys()).collect();
    let mut found = Vec::new();
    for place @ (family, key) in places.into_iter().filter(|place| released.get(place) != current.get(place)) {
        // A new layout can encode the same row differently.
        let [old, new] = [released, current].map(|rows| rows.get(place).map(decode));
        if old != new {
            found.push(format!("{family} {key:?}\n  released: {}\n  current:  {}", describe(old), describe(new)));
        }
    }
    found
}

/// Returns the bytes of a value that is not a [`Row`], such as the applied position with the state hash.
fn decode(value: &Bytes) -> Result<Row, &Bytes> {
    codec::decode(Format::ROW, value).map_err(|_| value)
}

fn describe(value: Option<Result<Row, &Bytes>>) -> String {
    match value {
        Some(Ok(row)) => format!("{row:?}"),
        Some(Err(bytes)) => format!("{bytes:?}"),
        None => "none".to_owned(),
    }
}
