//! Keeps a holder's other calls moving while the cluster rejects some of them, as it does when its disks fill up.
//!
//! A request is rejected as a whole. If the holder only repeated it, one large result would hold back every renewal and
//! outcome behind it. A rejected request is therefore followed by one with only the *lighter* calls, which store less.

use std::collections::BTreeSet;

use raftq_types::{
    command::{LeaseAction, facts::DiskClass},
    ids::LeaseId,
};

use super::{LeaseCall, LeaseTable};

impl LeaseTable {
    /// Requeues the sent calls after the cluster has rejected the whole request for a temporary reason.
    pub fn handle_temporary_rejection(&mut self) {
        let rejected: BTreeSet<LeaseId> = self.in_flight.iter().map(|call| call.lease).collect();
        let large_touches =
            self.in_flight.iter().filter(|call| call.is_touch() && disk_class(call) > DiskClass::Negligible);
        let unrenewed: Vec<LeaseId> = large_touches.map(|call| call.lease).collect();
        self.rejected_class = self.in_flight.iter().map(disk_class).max();

        self.handle_no_response();
        // The calls that did not fit into the request get their turn. The sort is stable, so each lease keeps its order.
        self.outbox.sort_by_key(|call| rejected.contains(&call.lease));

        // A rejected touch was also a renewal. An empty touch stores almost nothing, so the cluster can still accept
        // it.
        if !self.is_congested {
            self.is_congested = true;
            unrenewed.into_iter().for_each(|lease| self.renew_ahead(lease));
        }
    }

    /// Whether calls wait because the cluster has rejected them.
    pub fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Whether the next request can succeed although the previous one was rejected.
    pub fn has_lighter_calls(&self) -> bool {
        self.lighter_calls().contains(&true)
    }

    /// Whether the next request would only repeat what was just rejected.
    pub fn has_only_rejected_calls(&self) -> bool {
        self.rejected_class.is_some() && !self.has_lighter_calls()
    }

    /// Renews a lease ahead of its waiting calls, even if its command has already exited.
    pub fn renew_ahead(&mut self, lease: LeaseId) {
        let Some(entry) = self.entries.get(&lease) else { return };
        let renewal = LeaseCall { job: entry.grant.job, lease, action: LeaseAction::EMPTY_TOUCH, children: Vec::new() };
        if !self.outbox.contains(&renewal) {
            self.outbox.insert(0, renewal);
        }
    }

    /// Moves the calls that the next request may contain to the front of the outbox, and returns their number.
    pub(super) fn select_calls(&mut self) -> usize {
        let is_lighter = self.lighter_calls();
        if !is_lighter.contains(&true) {
            self.rejected_class = None;
            return self.outbox.len();
        }

        let mut heavier = Vec::new();
        for (call, is_lighter) in std::mem::take(&mut self.outbox).into_iter().zip(is_lighter) {
            if is_lighter { self.outbox.push(call) } else { heavier.push(call) }
        }

        let count = self.outbox.len();
        self.outbox.append(&mut heavier);
        count
    }

    /// Records that a request was accepted. The congestion is over unless the request omitted the rejected calls.
    pub(super) fn record_accepted_request(&mut self) {
        self.is_congested = self.rejected_class.take().is_some();
    }

    /// Returns for each waiting call whether it is lighter. A call never overtakes another call of the same lease.
    fn lighter_calls(&self) -> Vec<bool> {
        let Some(rejected_class) = self.rejected_class else { return Vec::new() };
        let mut blocked = BTreeSet::new();
        let mut is_lighter = Vec::new();
        for call in &self.outbox {
            if disk_class(call) >= rejected_class {
                blocked.insert(call.lease);
            }
            is_lighter.push(!blocked.contains(&call.lease));
        }
        is_lighter
    }
}

fn disk_class(call: &LeaseCall) -> DiskClass {
    if call.children.is_empty() { call.action.disk_class() } else { DiskClass::Large }
}
