//! A report of the requests that were denied, or would be denied if tokens were required. `GET /v1/auth` shows the
//! report, so that an operator knows when requiring tokens is safe.

use std::collections::BTreeMap;

use raftq_api::{DenialCountView, DenialView, DeniedRequestView};
use raftq_common::sync::Mutex;
use raftq_types::{access::TokenId, ids::WallMs};

/// Bounds memory use, because clients control the user names and paths.
const ENTRIES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DenialKey {
    /// The token's user, or else the name that the client reports.
    pub user: String,
    /// The presented token, if the token belongs to this cluster.
    pub token: Option<TokenId>,
    pub method: String,
    /// The path without ids, names and parameters.
    pub path: String,
    pub reason: &'static str,
}

impl From<DenialKey> for DeniedRequestView {
    fn from(DenialKey { user, token, method, path, reason }: DenialKey) -> Self {
        Self { user, token, method, path, reason: reason.to_owned() }
    }
}

#[derive(Debug, Default)]
pub struct DenialLog(Mutex<BTreeMap<DenialKey, DenialCountView>>);

impl DenialLog {
    pub fn record(&self, refused: DenialKey, now: WallMs) {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&refused) {
            return;
        }
        let times = entries.entry(refused).or_insert(DenialCountView { count: 0, last_at: now });
        *times = DenialCountView { count: times.count + 1, last_at: now };
    }

    pub fn entries(&self) -> Vec<DenialView> {
        let entries = self.0.lock();
        entries.iter().map(|(refused, times)| DenialView { request: refused.clone().into(), times: *times }).collect()
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
