//! Computes the lease deadlines of a remote worker. A lease is measured from when the request that granted or renewed
//! it was *sent*, on a clock that includes suspend.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::LeaseId;
use raftq_common::clock::boottime::Boottime;

/// A lease expires this much earlier for commands than for the cluster. SIGTERM, the grace period and SIGKILL must fit
/// in this margin, if the lease is long enough.
const MARGIN: Duration = Duration::from_millis(1500);
/// Only a rejected renewal tells a worker that an eviction or a restore has ended its lease. A long lease therefore
/// tolerates a longer outage, but is renewed as often as the default lease.
const RENEWAL_INTERVAL_MS_MAX: u64 = 20_000;

#[derive(Default)]
pub struct LeaseRenewals(BTreeMap<LeaseId, LeaseRenewal>);

struct LeaseRenewal {
    lease_ms: u64,
    touch_at: Boottime,
    /// When the job's time limit expires, until a touch has been sent for that.
    time_limit: Boottime,
}

impl LeaseRenewal {
    fn due_at(&self) -> Boottime {
        self.touch_at.min(self.time_limit)
    }
}

impl LeaseRenewals {
    /// Adds a lease that was granted by a request sent at `sent_at`. Returns the command's deadline.
    pub fn insert(&mut self, lease: LeaseId, lease_ms: u64, sent_at: Boottime) -> Boottime {
        self.0.insert(
            lease,
            LeaseRenewal { lease_ms, touch_at: next_renewal(sent_at, lease_ms), time_limit: Boottime::NEVER },
        );
        valid_until(sent_at, lease_ms)
    }

    /// Adds a touch at the job's time limit, from which the cluster learns that the job was told to stop.
    pub fn set_time_limit(&mut self, lease: LeaseId, at: Boottime) {
        self.0.entry(lease).and_modify(|renewal| renewal.time_limit = at);
    }

    /// Returns the command's new deadline after a renewal that was sent at `sent_at`.
    pub fn record_renewal(&self, lease: LeaseId, sent_at: Boottime) -> Option<Boottime> {
        self.0.get(&lease).map(|renewal| valid_until(sent_at, renewal.lease_ms))
    }

    pub fn retain(&mut self, is_held: impl Fn(LeaseId) -> bool) {
        self.0.retain(|lease, _| is_held(*lease));
    }

    /// Returns the leases to touch now, and schedules their next renewals.
    pub fn take_due(&mut self, now: Boottime) -> Vec<LeaseId> {
        let due = self.0.iter_mut().filter(|(_, renewal)| renewal.due_at() <= now);
        due.map(|(lease, renewal)| {
            renewal.touch_at = next_renewal(now, renewal.lease_ms);
            if renewal.time_limit <= now {
                renewal.time_limit = Boottime::NEVER;
            }
            *lease
        })
        .collect()
    }

    pub fn next_due(&self) -> Option<Boottime> {
        self.0.values().map(LeaseRenewal::due_at).min()
    }
}

fn next_renewal(renewed_at: Boottime, lease_ms: u64) -> Boottime {
    renewed_at.after_ms((lease_ms / 3).clamp(1, RENEWAL_INTERVAL_MS_MAX))
}

fn valid_until(sent_at: Boottime, lease_ms: u64) -> Boottime {
    let margin = (MARGIN.as_millis() as u64).min(lease_ms / 4);
    sent_at.after_ms(lease_ms - margin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_renews_each_third_and_command_deadline_is_earlier() {
        let lease = LeaseId(1);
        let at = Boottime::from_ms;
        let mut renewals = LeaseRenewals::default();

        assert_eq!(renewals.insert(lease, 60_000, at(0)), at(58_500));
        assert_eq!(renewals.take_due(at(19_999)), []);
        assert_eq!(renewals.next_due(), Some(at(20_000)));

        assert_eq!(renewals.take_due(at(21_000)), vec![lease]);
        assert_eq!(renewals.next_due(), Some(at(41_000)));

        assert_eq!(renewals.record_renewal(lease, at(21_000)), Some(at(79_500)));

        renewals.retain(|other| other != lease);
        assert_eq!(renewals.next_due(), None);
        assert_eq!(renewals.record_renewal(lease, at(0)), None);
    }

    #[test]
    fn long_lease_renews_every_20_seconds_and_keeps_its_deadline() {
        let at = Boottime::from_ms;
        let mut renewals = LeaseRenewals::default();

        assert_eq!(renewals.insert(LeaseId(1), 3_600_000, at(0)), at(3_598_500));
        assert_eq!(renewals.take_due(at(20_000)), [LeaseId(1)]);
        assert_eq!(renewals.next_due(), Some(at(40_000)));
    }
}
