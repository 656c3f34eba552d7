//! Tests each scheduling feature of the newest level against a naive scan or against the feature's guarantee.

mod batches;
mod cardinality;
mod claims;
mod conflicts;
mod devices;
mod eviction;
mod fairness;
mod group_counts;
mod group_outcomes;
mod permissions;
mod rates;
mod search_index;
mod states;

use raftq_types::{
    command::{Claim, ClaimTarget, Command, LeaseAction, LimitChange},
    fail_reason,
    ids::JobId,
    job::Spec,
};

use crate::{
    log::{claim, spec, success},
    replica::Replica,
};

impl Replica {
    /// Claims and starts up to `max` jobs from the default queue.
    #[track_caller]
    fn take(&mut self, max: u32) -> Vec<JobId> {
        self.claim(Claim { max, ..claim(true) }).iter().map(|grant| grant.job).collect()
    }

    #[track_caller]
    fn start(&mut self, id: JobId) {
        self.claim(Claim { wanted: ClaimTarget::Ids(vec![id]), ..claim(true) });
    }

    #[track_caller]
    fn run_to_success(&mut self, id: JobId) {
        self.start(id);
        self.call(id, success(None));
    }

    #[track_caller]
    fn run_to_failure(&mut self, id: JobId) {
        self.start(id);
        self.call(id, failure());
    }

    #[track_caller]
    fn edit_limit(&mut self, name: &str, change: LimitChange) {
        self.accept(Command::EditLimit { name: name.into(), change });
    }
}

fn failure() -> LeaseAction {
    let fail_reason = fail_reason::EXIT_NONZERO.into();
    LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report: Box::default() }
}

fn in_group(name: &str) -> Spec {
    Spec { groups: [name.into()].into(), ..spec() }
}

fn in_limit_group(name: &str) -> Spec {
    Spec { limits: vec![(name.into(), None)], ..spec() }
}
