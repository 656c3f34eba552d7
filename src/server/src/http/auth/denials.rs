//! A report of the requests that were denied, or would be denied if tokens were required. `GET /v1/auth` shows the
//! report, so that an operator knows when requiring tokens is safe.

use std::{collections::BTreeMap, sync::Mutex};

use raftq_types::{access::TokenId, ids::WallMs};
use serde::Serialize;

/// Bounds memory use, because clients control the user names and paths.
const ENTRIES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct DenialKey {
    /// The token's user, or else the name that the client reports.
    pub user: String,
    /// The presented token, if the token belongs to this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<TokenId>,
    pub method: String,
    /// The path without ids, names and parameters.
    pub path: String,
    pub reason: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DenialCount {
    pub count: u64,
    pub last_at: WallMs,
}

#[derive(Debug, Default)]
pub struct DenialLog(Mutex<BTreeMap<DenialKey, DenialCount>>);

impl DenialLog {
    pub fn record(&self, refused: DenialKey, now: WallMs) {
        let mut entries = self.0.lock().expect("nothing panics under this lock");
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&refused) {
            return;
        }
        let times = entries.entry(refused).or_insert(DenialCount { count: 0, last_at: now });
        *times = DenialCount { count: times.count + 1, last_at: now };
    }

    pub fn entries(&self) -> Vec<(DenialKey, DenialCount)> {
        let entries = self.0.lock().expect("nothing panics under this lock");
        entries.iter().map(|(refused, times)| (refused.clone(), *times)).collect()
    }

    pub fn clear(&self) {
        self.0.lock().expect("nothing panics under this lock").clear();
    }
}
