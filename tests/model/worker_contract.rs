//! Checks the cluster's side of the worker contract (docs/reference/worker-protocol.md) without the reference model.
//!
//! Each entry has one request, so every change has a single cause.

use std::collections::BTreeMap;

use raftq_core::{State, rows::RowKey};
use raftq_types::{
    applied::{CommandResponse, LeaseState},
    command::{Claim, ClaimTarget, Command, CommandRequest, Free, LeaseAction, LeaseItem, ReleaseCause},
    ids::{JobId, LeaseId, Priority},
    job::{CancelSignal, Job, Needs, Spec, Status},
    refusal::{Refusal, StateCause},
};

use crate::harness::{
    generate::{EntrySeed, RequestBuilder, attempts_log, draw, seeded_log},
    log::{claim, request, spec},
    random::for_each_seed,
    replica::Replica,
};

const GRACE_MS_DEFAULT: u64 = 5_000;
/// The situations that the logs must reach. Otherwise, a property would hold vacuously.
const SITUATIONS: [&str; 6] =
    ["idle claim", "claim that only reserves", "harmless release", "unknown outcome", "last chance", "late renewal"];

/// The jobs that had a lease before a request.
type Leased = BTreeMap<JobId, Job>;

struct Run<'a> {
    replica: Replica,
    builder: RequestBuilder,
    /// When the grace period ends, for each lease whose holder was told to stop.
    grace_ends: BTreeMap<LeaseId, u64>,
    reached: &'a mut BTreeMap<&'static str, u32>,
}

#[test]
fn apply_random_requests_keeps_worker_contract() {
    let mut reached = BTreeMap::new();
    for_each_seed(24, |seed| {
        let entries = if seed.is_multiple_of(6) { seeded_log(seed, 250) } else { draw(seed, &attempts_log(8)) };
        let mut run = Run {
            replica: Replica::new(),
            builder: RequestBuilder::new(),
            grace_ends: BTreeMap::new(),
            reached: &mut reached,
        };
        run.replica.checks_every_entry = false;
        entries.iter().for_each(|entry| run.apply(entry));
    });

    // Random logs rarely make a claim overtake a job and then leave it nothing to take.
    let mut run = Run {
        replica: Replica::new(),
        builder: RequestBuilder::new(),
        grace_ends: BTreeMap::new(),
        reached: &mut reached,
    };
    let job = |ram_mb, priority| Spec {
        needs: Some(Needs { ram_mb, ..Needs::default() }),
        priority: Some(Priority(priority)),
        ..spec()
    };
    let claim = |ram_mb| Claim { free: Some(Free { ram_mb: Some(ram_mb), ..Free::default() }), ..claim(true) };

    run.replica.submit(job(1, 0));
    run.replica.claim(claim(2));
    run.replica.submit_all([job(2, -1), job(1, 0)]);
    run.check_idle_claim(&request(Command::Claim(claim(1))));

    assert!(SITUATIONS.iter().all(|situation| reached.contains_key(situation)), "reached only {reached:?}");
}

impl Run<'_> {
    fn apply(&mut self, entry: &EntrySeed) {
        (self.replica.clocks, self.replica.leader_term) = self.builder.begin(entry);
        for (key, step) in &entry.requests {
            let request = self.builder.request(&self.replica, *key, step);
            if let Command::Claim(_) = request.command {
                self.check_idle_claim(&request);
            }

            let leased = self.replica.live_jobs().filter(|job| job.lease().is_some());
            let before: Leased = leased.map(|job| (job.id, job.clone())).collect();
            let is_retry = self.replica.state.may_have_response(&self.replica.rows, &request);
            let response = self.replica.send(request.clone());
            self.builder.record_response(&response);

            match (&request.command, &response) {
                _ if is_retry => {}
                (Command::Claim(claim), CommandResponse::Claimed(_)) => self.check_isolation(claim, &before),
                (Command::Leases { items, claim }, CommandResponse::Leases { results, .. }) => {
                    self.check_lease_calls(items, results, &before);
                    claim.iter().for_each(|claim| self.check_isolation(claim, &before));
                }
                (Command::Tick { .. }, _) => self.check_expiries(&before),
                _ => {}
            }
        }
    }

    fn note(&mut self, situation: &'static str) {
        *self.reached.entry(situation).or_default() += 1;
    }

    /// A claim that the leader keeps out of the log would have granted nothing and written only the log position.
    fn check_idle_claim(&mut self, request: &CommandRequest) {
        let state = &self.replica.state;
        let is_idle = state.is_idle_claim(&self.replica.rows, request, self.replica.clocks.wall);

        let mut copy = self.replica.clone();
        copy.clocks.cluster = state.position().clocks.cluster;
        copy.leader_term = state.position().leader_term;
        let is_empty = copy.send(request.clone()) == CommandResponse::Claimed(Vec::new());
        let has_same_jobs = copy.live_jobs().eq(self.replica.live_jobs());

        if is_idle {
            let rows = |replica: &Replica| replica.rows.rows.keys().filter(|key| **key != RowKey::Counters).count();
            assert!(is_empty, "{request:?} is not idle");
            assert!(has_same_jobs, "{request:?} is not idle");
            assert_eq!(rows(&copy), rows(&self.replica), "{request:?} is not idle");
            self.note("idle claim");
        } else if is_empty && !has_same_jobs {
            self.note("claim that only reserves");
        }
    }

    /// A claim from queues never puts a job that is on its last chance next to another job that was lost.
    fn check_isolation(&mut self, claim: &Claim, before: &Leased) {
        if !matches!(claim.wanted, ClaimTarget::Queues(_) | ClaimTarget::Ahead { .. }) {
            return;
        }
        let lost = lost_jobs_on(&self.replica.state, &claim.worker);
        let is_new = |job: &Job| before.get(&job.id).map(lease_id) != Some(lease_id(job));
        let is_last = |job: &&&Job| job.current_op().runs().lost >= job.policy.lost_limit || !job.policy.rerun_on_loss;
        for last in lost.iter().filter(is_last) {
            let neighbor = lost.iter().find(|other| other.id != last.id && (is_new(other) || is_new(last)));
            assert_eq!(neighbor.map(|job| job.id), None, "job {} is on its last chance", last.id);
        }
        if lost.iter().filter(is_last).any(|job| is_new(job)) {
            self.note("last chance");
        }
    }

    fn check_lease_calls(&mut self, items: &[LeaseItem], results: &[Result<LeaseState, Refusal>], before: &Leased) {
        for (item, result) in items.iter().zip(results) {
            let Some(job) = before.get(&item.job).filter(|job| lease_id(job) == item.lease) else { continue };
            let is_only_call = items.iter().filter(|other| other.job == item.job).count() == 1;
            match &item.action {
                LeaseAction::Start { .. } | LeaseAction::Touch { .. } => self.check_renewal(job, result),
                LeaseAction::ReleaseWithCause { cause, .. } if result.is_ok() && is_only_call => {
                    self.check_release(job, *cause);
                }
                _ => {}
            }
        }
    }

    /// No renewal succeeds after the grace period, and none is rejected for that reason before.
    fn check_renewal(&mut self, job: &Job, result: &Result<LeaseState, Refusal>) {
        let now = self.replica.now();
        let is_late = self.grace_ends.get(&lease_id(job)).is_some_and(|end| now > *end);
        let Ok(state) = result else {
            if *result == Err(StateCause::GraceExpired.into()) {
                assert!(is_late, "job {} is still in its grace period", job.id);
                self.note("late renewal");
            }
            return;
        };
        assert!(!is_late, "job {} was renewed after its grace period", job.id);
        let is_remote = job.lease().is_some_and(|lease| lease.holder.leader_term.is_none());
        if is_remote && state.cancel == Some(CancelSignal::Kill) {
            self.grace_ends.insert(lease_id(job), now);
        } else if is_remote && (state.cancel.is_some() || state.timed_out) {
            self.grace_ends.entry(lease_id(job)).or_insert(now + job.policy.grace_ms.unwrap_or(GRACE_MS_DEFAULT));
        }
    }

    /// Only an interruption fails a job that must not run twice, and it never requeues that job, unless it is retried
    /// after a timeout.
    fn check_release(&mut self, before: &Job, cause: ReleaseCause) {
        let job = self.replica.job(before.id);
        if before.policy.rerun_on_loss || job.status() == Status::Canceled {
            return;
        }
        if cause == ReleaseCause::Interrupted {
            let was_told_to_stop = self.grace_ends.contains_key(&lease_id(before));
            return assert!(job.has_failed() || was_told_to_stop, "job {} would run twice", job.id);
        }
        let runs = |job: &Job| (job.current_op().runs().lost, job.current_op().runs().retries_used);
        assert!(!job.has_failed(), "job {} was only {cause:?}", job.id);
        assert_eq!(runs(job), runs(before), "job {} was only {cause:?}", job.id);
        self.note("harmless release");
    }

    /// An expiry fails a job that must not run twice if and only if the job has started.
    fn check_expiries(&mut self, before: &Leased) {
        for old in before.values().filter(|job| !job.policy.rerun_on_loss) {
            let is_unfinished = |job: &&Job| job.lease().is_none() && job.status() != Status::Canceled;
            let Some(job) = self.replica.all_jobs().find(|job| job.id == old.id).filter(is_unfinished) else {
                continue;
            };
            let has_started = old.status() != Status::Reserved;
            assert_eq!(job.has_failed(), has_started, "job {} was {:?}", job.id, old.status());
            if has_started {
                self.note("unknown outcome");
            }
        }
    }
}

fn lease_id(job: &Job) -> LeaseId {
    job.lease().expect("the job has a lease").id
}

fn lost_jobs_on<'a>(state: &'a State, worker: &'a str) -> Vec<&'a Job> {
    let leased = state.jobs_leased_by(worker).filter_map(|id| state.job(id));
    leased.filter(|job| job.current_op().runs().lost > 0).collect()
}
