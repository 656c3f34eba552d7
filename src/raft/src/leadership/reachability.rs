//! Tracks which members have stopped responding, so that optional requests do not wait for them.
//!
//! Every node polls the status of all members, so this information stays current without additional requests.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raftq_common::sync::Mutex;

use crate::rpc::{message::RpcKind, pool::CallError};

/// An unresponsive member gets one short attempt per interval, because the next status poll can be seconds away.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct Reachability {
    outages: Mutex<BTreeMap<u64, Outage>>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    last_failure: Instant,
    /// Whether requests time out. A member that rejects connections fails fast, so there is no need to skip it.
    is_silent: bool,
    probed_at: Option<Instant>,
}

impl Reachability {
    /// Records the outcome of a request to a member.
    pub fn record(&self, id: u64, kind: RpcKind, error: Option<&CallError>) {
        match error {
            Some(CallError::Timeout { .. }) if matches!(kind, RpcKind::Status | RpcKind::Output) => {
                self.record_timeout(id);
            }
            // Other requests can take long on a healthy member.
            Some(CallError::Timeout { .. }) => {}
            Some(CallError::Unreachable { .. }) => record_failure(&mut self.outages.lock(), id).is_silent = false,
            _ => self.record_response(id),
        }
    }

    pub fn record_response(&self, id: u64) {
        self.outages.lock().remove(&id);
    }

    pub fn record_timeout(&self, id: u64) {
        record_failure(&mut self.outages.lock(), id).is_silent = true;
    }

    /// The timeout for an optional request, or `None` if the member should be skipped.
    pub fn timeout(&self, id: u64, normal: Duration) -> Option<Duration> {
        let mut outages = self.outages.lock();
        let Some(outage) = outages.get_mut(&id).filter(|outage| outage.is_silent) else { return Some(normal) };
        if outage.probed_at.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
            return None;
        }
        outage.probed_at = Some(Instant::now());
        Some(PROBE_TIMEOUT)
    }

    /// How long the member has been unreachable, or `None` if it responds.
    pub fn downtime(&self, id: u64) -> Option<Duration> {
        self.outages.lock().get(&id).map(|outage| outage.since.elapsed())
    }

    /// Whether the last request to the member failed, and did so after `start`.
    pub fn has_failed_since(&self, id: u64, start: Instant) -> bool {
        self.outages.lock().get(&id).is_some_and(|outage| outage.last_failure >= start)
    }
}

fn record_failure(outages: &mut BTreeMap<u64, Outage>, id: u64) -> &mut Outage {
    let now = Instant::now();
    let outage =
        outages.entry(id).or_insert(Outage { since: now, last_failure: now, is_silent: false, probed_at: None });
    outage.last_failure = now;
    outage
}

#[cfg(test)]
mod tests {
    use super::*;

    const NORMAL: Duration = Duration::from_secs(1);

    #[test]
    fn timeout_for_silent_member_allows_one_probe_until_it_responds() {
        let members = Reachability::default();
        members.record(2, RpcKind::Status, Some(&CallError::Timeout { address: String::new(), within: NORMAL }));
        assert_eq!([2, 2, 3].map(|id| members.timeout(id, NORMAL)), [Some(PROBE_TIMEOUT), None, Some(NORMAL)]);
        members.record(2, RpcKind::Status, None);
        assert_eq!(members.timeout(2, NORMAL), Some(NORMAL));
        assert_eq!(members.downtime(2), None);
    }

    #[test]
    fn timeout_after_rejected_connection_is_normal() {
        let members = Reachability::default();
        let error = CallError::Unreachable { address: String::new(), reason: String::new() };
        members.record(2, RpcKind::Status, Some(&error));
        assert_eq!(members.timeout(2, NORMAL), Some(NORMAL));
        assert!(members.downtime(2).is_some());
    }
}
