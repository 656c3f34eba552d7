//! Short forms for the specs and calls that many tests need.

use raftq_types::{
    applied::Effect,
    command::{Claim, ClaimTarget, Command, LeaseAction, LimitChange, WorkerChange},
    fail_reason,
    ids::JobId,
    job::{Json, Spec},
    rate::Rate,
};

use crate::harness::{
    log::{claim, spec, success},
    replica::Replica,
};

pub const TTL_MS: u64 = 60_000;

impl Replica {
    /// Claims and starts up to `max` jobs from the default queue.
    #[track_caller]
    pub fn take(&mut self, max: u32) -> Vec<JobId> {
        self.claim(Claim { max, ..claim(true) }).iter().map(|grant| grant.job).collect()
    }

    #[track_caller]
    pub fn start(&mut self, id: JobId) {
        self.claim(Claim { wanted: ClaimTarget::Ids(vec![id]), ..claim(true) });
    }

    #[track_caller]
    pub fn run_to_success(&mut self, id: JobId) {
        self.start(id);
        self.call(id, success(None));
    }

    #[track_caller]
    pub fn run_to_failure(&mut self, id: JobId) {
        self.start(id);
        self.call(id, failure());
    }

    #[track_caller]
    pub fn edit_limit(&mut self, name: &str, change: LimitChange) {
        self.accept(Command::EditLimit { name: name.into(), change });
    }
}

pub fn failure() -> LeaseAction {
    let fail_reason = fail_reason::EXIT_NONZERO.into();
    LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report: Box::default() }
}

pub fn in_group(name: &str) -> Spec {
    Spec { groups: [name.into()].into(), ..spec() }
}

pub fn in_limit_group(name: &str) -> Spec {
    Spec { limits: vec![(name.into(), Some(100))], ..spec() }
}

pub fn with_rate(name: &str, rate: Rate) -> Spec {
    Spec { limits: vec![(name.into(), None)], rates: [(name.into(), rate)].into(), ..spec() }
}

pub fn register() -> Command {
    Command::Worker(WorkerChange::Put { id: "w".into(), info: Json("{}".into()), ttl_ms: TTL_MS, resources: None })
}

pub fn evict(force: bool) -> Command {
    Command::Worker(WorkerChange::Evict { id: "w".into(), force })
}

/// Returns whether an effect has woken the waiting claims.
pub fn is_announced(replica: &Replica) -> bool {
    replica.effects.iter().any(|effect| matches!(effect, Effect::Ready { .. }))
}
