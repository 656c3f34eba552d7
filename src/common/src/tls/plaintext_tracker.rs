//! Tracks the addresses that still use plaintext on a port in `optional` mode. Once there are none, the port can
//! require TLS.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::sync::Mutex;

/// The maximum number of tracked addresses. A longer list would not be displayed anyway.
const ADDRESSES_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub struct PlaintextTracker(Mutex<BTreeMap<IpAddr, AddressActivity>>);

#[derive(Debug)]
struct AddressActivity {
    open: usize,
    last: Instant,
}

/// Held as long as a plain connection is open.
#[derive(Debug)]
pub struct PlaintextGuard {
    tracker: Arc<PlaintextTracker>,
    address: IpAddr,
}

impl PlaintextTracker {
    pub fn track(self: &Arc<Self>, address: IpAddr) -> PlaintextGuard {
        let mut addresses = self.0.lock();
        if addresses.len() >= ADDRESSES_MAX && !addresses.contains_key(&address) {
            evict_oldest(&mut addresses);
        }
        if addresses.len() < ADDRESSES_MAX || addresses.contains_key(&address) {
            let activity =
                addresses.entry(address).or_insert_with(|| AddressActivity { open: 0, last: Instant::now() });
            activity.open += 1;
            activity.last = Instant::now();
        }
        PlaintextGuard { tracker: Arc::clone(self), address }
    }

    /// Returns the addresses with a plaintext connection that is open or was closed less than `within` ago.
    pub fn recent(&self, within: Duration) -> Vec<IpAddr> {
        let mut addresses = self.0.lock();
        addresses.retain(|_, activity| activity.open > 0 || activity.last.elapsed() < within);
        addresses.keys().copied().collect()
    }
}

/// Evicts the least recently seen address that has no open connection.
fn evict_oldest(addresses: &mut BTreeMap<IpAddr, AddressActivity>) {
    let closed = addresses.iter().filter(|(_, activity)| activity.open == 0);
    if let Some(oldest) = closed.min_by_key(|(_, activity)| activity.last).map(|(address, _)| *address) {
        addresses.remove(&oldest);
    }
}

impl Drop for PlaintextGuard {
    fn drop(&mut self) {
        if let Some(activity) = self.tracker.0.lock().get_mut(&self.address) {
            activity.open = activity.open.saturating_sub(1);
            activity.last = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_address_is_listed_while_open_and_briefly_after() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let tracker = Arc::new(PlaintextTracker::default());
        let address = IpAddr::from([10, 0, 0, 1]);

        let open = tracker.track(address);
        drop(tracker.track(address));
        assert_eq!(tracker.recent(Duration::ZERO), [address], "one is still open");

        drop(open);
        assert_eq!(tracker.recent(HOUR), [address]);
        assert!(tracker.recent(Duration::ZERO).is_empty());
    }

    #[test]
    fn new_address_evicts_earliest_closed_address() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let address = |number: usize| IpAddr::from(u32::try_from(number).unwrap().to_be_bytes());
        let tracker = Arc::new(PlaintextTracker::default());

        let open = tracker.track(address(0));
        (1..=ADDRESSES_MAX).for_each(|number| drop(tracker.track(address(number))));

        let listed = tracker.recent(HOUR);
        assert_eq!(listed.len(), ADDRESSES_MAX);
        assert!(listed.contains(&address(0)));
        assert!(listed.contains(&address(ADDRESSES_MAX)));
        assert!(!listed.contains(&address(1)));
        drop(open);
    }
}
