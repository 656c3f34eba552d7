//! An entry reads and writes at most a constant plus a multiple of its own size.

use raftq_types::{
    codec,
    limits::{ENTRY_BYTES, ENTRY_ROWS},
};

use super::{Fault, Observation, Property, Violation};

/// An entry has separate budgets for its requests, its tick and their consequences.
const BASE_ROWS: usize = 3 * ENTRY_ROWS as usize;
const BASE_BYTES: usize = 3 * ENTRY_BYTES as usize;
const ROWS_PER_BYTE: usize = 4;
const BYTES_PER_BYTE: usize = 8;

pub struct EntriesAreBounded;

impl Property for EntriesAreBounded {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        let size = codec::encode_part(entry.entry).len();
        let cost = entry.cost;
        if cost.rows > BASE_ROWS + ROWS_PER_BYTE * size || cost.bytes > BASE_BYTES + BYTES_PER_BYTE * size {
            violations.push(Fault::UnboundedEntry.because(format!("an entry of {size} bytes has {cost:?}")));
        }
    }
}
