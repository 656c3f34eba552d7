//! Idempotency keys: a write that is retried with the same key is applied once and gets the same response (P7;
//! docs/clients/http.md, Idempotency keys).
//!
//! A key consists of a name and an increasing number. For each name, memory holds the highest number, and rows hold the
//! responses for the last 1024 numbers. A number above the highest is new and does not require a read.
//!
//! The highest number also has a row, but a busy name does not rewrite the row on every request. At startup,
//! [`IdempotencyKeys::load`] therefore scans for the few responses above the stored number.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{ids::ClusterMs, limits};

use crate::rows::{KeyNameRecord, RowReader, StoredKeyName, TypedRows, keys};

/// The time of the last use is rounded up to a multiple of this, so that a busy name does not move in the index with
/// every request.
pub const USE_STEP_MS: u64 = 10_000;
/// The number in a name's row lags the highest number by less than this.
const LAG_MAX: u64 = 16;

type Principal = Arc<str>;
type Name = Arc<str>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdempotencyKeys {
    names: BTreeMap<Principal, BTreeMap<Name, KeyNameState>>,
    by_use: BTreeSet<(ClusterMs, Principal, Name)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyNameState {
    pub highest: u64,
    /// The time of the last use, rounded up to [`USE_STEP_MS`].
    used: ClusterMs,
    /// The number in the name's row.
    stored: u64,
    /// Whether the row indicates that the highest number can be larger than `stored`.
    lags: bool,
}

impl IdempotencyKeys {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut keys = IdempotencyKeys::default();
        rows.scan_all().for_each(|keys::KeyName(principal, name), StoredKeyName { record, lags }| {
            let stored = record.highest;
            let newer = if lags { highest_stored_above(rows, &principal, &name, stored) } else { None };
            let highest = newer.unwrap_or(stored);
            keys.insert(&principal, &name, KeyNameState { highest, used: record.used, stored, lags });
        });
        keys
    }

    pub fn get(&self, principal: &str, name: &str) -> Option<KeyNameState> {
        self.names.get(principal)?.get(name).copied()
    }

    fn insert(&mut self, principal: &Principal, name: &Name, name_state: KeyNameState) {
        self.by_use.insert((name_state.used, principal.clone(), name.clone()));
        self.names.entry(principal.clone()).or_default().insert(name.clone(), name_state);
    }

    /// Records a use of a name. Returns the new row if the row must be written.
    pub fn record_use(
        &mut self,
        principal: &Principal,
        name: &Name,
        number: u64,
        now: ClusterMs,
    ) -> Option<StoredKeyName> {
        let used = round_use_time(now);
        let Some(name_state) = self.names.get_mut(principal).and_then(|names| names.get_mut(name)) else {
            let name_state = KeyNameState { highest: number, used, stored: number, lags: false };
            self.insert(principal, name, name_state);
            return Some(name_state.to_row());
        };

        if name_state.used != used {
            self.by_use.remove(&(name_state.used, principal.clone(), name.clone()));
            self.by_use.insert((used, principal.clone(), name.clone()));
        }
        name_state.record_use(number, used)
    }

    pub fn remove(&mut self, used: ClusterMs, principal: &Principal, name: &Name) {
        self.by_use.remove(&(used, principal.clone(), name.clone()));
        let names = self.names.get_mut(principal).expect("a name in the index is known");
        names.remove(name);
        if names.is_empty() {
            self.names.remove(principal);
        }
    }

    /// Returns when the least recently used name expires.
    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.by_use.first().map(|(used, ..)| used.after(limits::KEY_UNUSED_MS))
    }

    pub fn name_count(&self) -> usize {
        self.by_use.len()
    }

    pub fn next_expired(&self, now: ClusterMs) -> Option<(ClusterMs, Principal, Name)> {
        self.by_use.first().filter(|(used, ..)| used.after(limits::KEY_UNUSED_MS) <= now).cloned()
    }
}

impl KeyNameState {
    /// Returns the new row if the row must be written.
    fn record_use(&mut self, number: u64, used: ClusterMs) -> Option<StoredKeyName> {
        // A restart looks for higher numbers only if the row is marked as lagging, and only up to `LAG_MAX`.
        let is_highest = number > self.highest;
        let would_be_missed = is_highest && (!self.lags || number - self.stored >= LAG_MAX);
        let needs_write = would_be_missed || used != self.used;

        self.highest = self.highest.max(number);
        self.lags |= is_highest;
        self.used = used;
        if !needs_write {
            return None;
        }

        self.stored = self.highest;
        Some(self.to_row())
    }

    fn to_row(self) -> StoredKeyName {
        StoredKeyName { record: KeyNameRecord { highest: self.stored, used: self.used }, lags: self.lags }
    }
}

pub fn round_use_time(now: ClusterMs) -> ClusterMs {
    ClusterMs(now.0.checked_next_multiple_of(USE_STEP_MS).unwrap_or(u64::MAX))
}

/// Returns the highest number above `stored` that has a stored response. Most of these numbers were never used, and
/// looking up missing rows is expensive, so this function scans the adjacent slots instead.
fn highest_stored_above(rows: &dyn RowReader, principal: &Principal, name: &Name, stored: u64) -> Option<u64> {
    let candidates = stored.saturating_add(1)..stored.saturating_add(LAG_MAX);
    let mut highest = None;
    let mut scan_from = |number: u64| {
        let end = keys::KeySlot(principal.clone(), name.clone(), (number % limits::KEY_ANSWERS + LAG_MAX) as u32);
        rows.scan_from(response_row_key(principal, name, number)).before(end).for_each(|_, response| {
            // A slot can still hold a response from an earlier pass through the ring.
            highest = highest.max(Some(response.number).filter(|number| candidates.contains(number)));
        });
    };

    scan_from(candidates.start);
    // The ring wraps around after the last slot.
    let wrap_at = candidates.start.next_multiple_of(limits::KEY_ANSWERS);
    if candidates.contains(&wrap_at) && wrap_at != candidates.start {
        scan_from(wrap_at);
    }
    highest
}

/// Returns the key of the row that stores the response for this number.
pub fn response_row_key(principal: &Principal, name: &Name, number: u64) -> keys::KeySlot {
    keys::KeySlot(principal.clone(), name.clone(), (number % limits::KEY_ANSWERS) as u32)
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        command::{Command, IdempotencyKey},
        feature_level::FeatureLevel,
    };

    use super::*;
    use crate::{
        rows::{Row, RowKey},
        state::State,
        testing::TestReplica,
    };

    fn key(number: u64) -> IdempotencyKey {
        IdempotencyKey { name: "n".into(), number, digest: u128::from(number) }
    }

    /// Uses the number and returns the name's row. The harness compares the state with the state loaded from its rows.
    fn used(replica: &mut TestReplica, number: u64) -> Option<Row> {
        replica.apply("p", Some(key(number)), Command::Submit { jobs: Vec::new(), atomic: false });
        replica.rows.get(&RowKey::KeyName("p".into(), "n".into()))
    }

    #[test]
    fn row_of_busy_name_lags_by_less_than_step_size() {
        let mut replica = TestReplica::default();
        // At higher levels, a name that only used number 0 does not have this row.
        replica.state.set_level(FeatureLevel(8));

        let mut written = Vec::new();
        for number in [0, 1, 2, 16, 17, 18, 40, 39, 55, 56] {
            let row = used(&mut replica, number);
            if written.last() != Some(&row) {
                written.push(row);
            }
        }

        let ahead = |highest| Some(Row::KeyAhead(KeyNameRecord { highest, used: ClusterMs(0) }));
        let first = Some(Row::KeyName(KeyNameRecord { highest: 0, used: ClusterMs(0) }));
        assert_eq!(written, [first, ahead(1), ahead(17), ahead(40), ahead(56)]);
    }

    #[test]
    fn row_of_a_name_used_once_never_lags() {
        let mut replica = TestReplica::default();
        used(&mut replica, 7);
        replica.advance(USE_STEP_MS);
        let row = used(&mut replica, 7);
        assert_eq!(row, Some(Row::KeyName(KeyNameRecord { highest: 7, used: ClusterMs(USE_STEP_MS) })));
    }

    #[test]
    fn dropped_name_leaves_no_response() {
        for numbers in [&[0][..], &[0, 0], &[0, 1], &[7, 3]] {
            let mut replica = TestReplica::default();
            numbers.iter().for_each(|number| drop(used(&mut replica, *number)));
            replica.advance(limits::KEY_UNUSED_MS + USE_STEP_MS);
            replica.apply("p", None, Command::Tick { hold_wall: false });
            let mut left = Vec::new();
            replica.rows.scan(&RowKey::KeySlot("".into(), "".into(), 0), None, &mut |key, _| {
                left.push(key);
                true
            });
            assert!(left.is_empty(), "{left:?}");
            assert_eq!(replica.rows.get(&RowKey::KeyName("p".into(), "n".into())), None);
        }
    }

    #[test]
    fn skipped_numbers_differ_from_new_numbers_after_restart() {
        let mut replica = TestReplica::default();
        for number in [3, 4, 9] {
            used(&mut replica, number);
        }
        let loaded = State::load(&replica.rows);
        assert_eq!(loaded.keys.get("p", "n").map(|name_state| name_state.highest), Some(9));
    }

    /// The slots form a ring, so they also hold responses for much older numbers.
    #[test]
    fn highest_number_is_recovered_after_slots_wrap() {
        for start in
            [0, 1, limits::KEY_ANSWERS - 9, limits::KEY_ANSWERS - 2, limits::KEY_ANSWERS - 1, 3 * limits::KEY_ANSWERS]
        {
            for ahead in [0, 1, 5, LAG_MAX - 1] {
                let mut replica = TestReplica::default();
                // Fill the slots that the later numbers use with responses from the previous round.
                (0..limits::KEY_ANSWERS.min(start)).for_each(|number| drop(used(&mut replica, number)));
                used(&mut replica, start + LAG_MAX);
                used(&mut replica, start + 2 * LAG_MAX);
                used(&mut replica, start + 2 * LAG_MAX + ahead);
                replica.apply(
                    "p",
                    Some(IdempotencyKey { name: "o".into(), ..key(start + 3 * LAG_MAX) }),
                    Command::Submit { jobs: Vec::new(), atomic: false },
                );

                let loaded = State::load(&replica.rows);
                let highest = loaded.keys.get("p", "n").map(|name_state| name_state.highest);
                assert_eq!(highest, Some(start + 2 * LAG_MAX + ahead), "from {start}");
            }
        }
    }
}
