//! The calls of a lease holder: start, touch, finish, release and give up.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, LeaseState},
    command::{Claim, FinishReport, LeaseAction, LeaseActionModifier, LeaseItem},
    ids::{JobId, LeaseId},
    job::{Json, LeaseEnd, LogLine, OnFailure, OpResult, StartTime, Suspension},
    refusal::Refusal,
};

use super::{
    Model,
    exclusions::STARTUP_MS,
    job::{Job, Lease, OpStatus},
    rejections::too_large,
    release::Requeue,
    validation::{invalid_call, reject_if_invalid},
};

pub const START_FAILURES_MAX: u32 = 5;

/// The handling of a failure with a given reason.
struct FailureHandling {
    counts_as_attempt: bool,
    retry: Retry,
}

enum Retry {
    Yes,
    No,
    /// Retry up to five times, regardless of the job's retry limit.
    StartFailure,
    Released,
    /// As if the lease had expired.
    Lost,
}

impl Model {
    pub(super) fn leases(&mut self, items: &[LeaseItem], claim: Option<&Claim>) -> CommandResponse {
        let results = items.iter().map(|item| self.lease_item(item)).collect();
        self.wake_all();
        match claim.map(|claim| self.claim(claim)) {
            None => CommandResponse::Leases { results, claimed: Vec::new() },
            Some(Ok(claimed)) => CommandResponse::Leases { results, claimed },
            Some(Err(refusal)) => CommandResponse::Leases { results, claimed: vec![Err(refusal)] },
        }
    }

    fn lease_item(&mut self, item: &LeaseItem) -> Result<LeaseState, Refusal> {
        let removes = matches!(item.action, LeaseAction::With(_, LeaseActionModifier::Remove));
        if removes && self.removed.get(&item.lease) == Some(&item.job) {
            return Ok(LeaseState::default());
        }

        let id = item.job;
        let job = self.job(item.job)?;
        match job.leased_op() {
            Some((op, lease)) if lease.id == item.lease => {
                let lease = lease.clone();
                let answer = self.holders_call(id, op, &lease, &item.action);
                self.check_changed_jobs();
                answer
            }
            _ if is_identical_repeat(job, item.lease, &item.action) => {
                reject_if_invalid(invalid_call(&item.action)).map(|()| LeaseState::default())
            }
            Some((_, lease)) => {
                let owner = Some(lease.worker.clone());
                Err(Refusal::StaleLease { status: job.status(), owner })
            }
            None => Err(Refusal::NotClaimed { status: job.status() }),
        }
    }

    fn holders_call(
        &mut self,
        id: JobId,
        op: usize,
        lease: &Lease,
        action: &LeaseAction,
    ) -> Result<LeaseState, Refusal> {
        reject_if_invalid(invalid_call(action))?;
        if matches!(action, LeaseAction::Start { .. } | LeaseAction::Touch { .. }) {
            self.admit_renewal(id)?;
        }

        let state = self.lease_state(id, op);
        match action {
            LeaseAction::Start { host, pid } => self.start(id, op, host.as_deref(), *pid),
            LeaseAction::Touch { log, log_seq, progress, checkpoint } => {
                let started_at = self.jobs[&id].ops[op].exec_at.filter(|_| !lease.is_prefetched());
                if started_at.is_some_and(|at| self.now.wall.0 > at.0 + STARTUP_MS) {
                    self.blame_suspects(id);
                }

                self.touch(id, op, log, *log_seq);
                let job = self.job_mut(id);
                job.progress = progress.clone().or(job.progress.take());
                job.checkpoint = checkpoint.clone().or(job.checkpoint.take());
                if progress.is_some() {
                    self.effects.news.insert(id);
                }
            }
            LeaseAction::Success { result, jobs, atomic_children, report } => {
                self.check_result_size(id, op, result.as_ref())?;
                let jobs = self.submit_children(id, op, jobs, *atomic_children)?;
                self.learn(id, report);
                self.success(id, op, lease, OpResult { result: result.clone(), jobs }, report);
            }
            LeaseAction::SuccessKeepingJobs { result, jobs, report } => {
                self.check_result_size(id, op, result.as_ref())?;
                let jobs = self.submit_or_defer_children(id, op, jobs)?;
                self.learn(id, report);
                self.success(id, op, lease, OpResult { result: result.clone(), jobs }, report);
            }
            LeaseAction::Failure { fail_reason, retryable, delay_ms, report } => {
                // After a timeout, the reported error is only a consequence of being stopped.
                let reason = if self.jobs[&id].has_timed_out() { "time" } else { fail_reason };
                let failure = Failure { reason, retryable: *retryable, delay_ms: *delay_ms, report };
                self.failure(id, op, lease, &failure, LeaseEnd::FinishedFailure);
            }
            LeaseAction::Release { delay_ms, reason } => self.release(id, None, *delay_ms, reason.as_deref()),
            LeaseAction::ReleaseWithCause { cause, delay_ms, reason } => {
                self.release(id, Some(*cause), *delay_ms, reason.as_deref());
            }
            LeaseAction::GiveUp { reason } => {
                self.add_reason(id, reason.as_deref());
                self.give_up(id, op, lease);
            }
            LeaseAction::Record(_)
            | LeaseAction::Suspend(_)
            | LeaseAction::With(
                _,
                LeaseActionModifier::FailedSteps(_)
                | LeaseActionModifier::Run(_)
                | LeaseActionModifier::Receipt(_)
                | LeaseActionModifier::Continue
                | LeaseActionModifier::Inherit(_)
                | LeaseActionModifier::History(_)
                | LeaseActionModifier::RaisedByHandler
                | LeaseActionModifier::Log { .. },
            ) => {
                unreachable!("workflows/ has the tests of steps")
            }
            LeaseAction::With(action, LeaseActionModifier::Remove) => {
                self.holders_call(id, op, lease, action)?;
                if self.jobs[&id].status().is_final() {
                    self.removed.insert(lease.id, id);
                    self.remove_or_defer(id);
                }
            }
            LeaseAction::With(action, LeaseActionModifier::DelayLimit { name, delay_ms }) => {
                let groups = self.groups_to_delay(id, name.as_ref())?;
                self.holders_call(id, op, lease, action)?;
                self.delay_limits(groups, *delay_ms);
            }
            LeaseAction::With(action, LeaseActionModifier::Priority(priority)) => {
                self.holders_call(id, op, lease, action)?;
                self.reprioritize(id, *priority)?;
            }
        }
        Ok(state)
    }

    /// Returns the response to the holder, which describes the lease before the call.
    fn lease_state(&self, id: JobId, op: usize) -> LeaseState {
        let job = &self.jobs[&id];
        let lease_ms = job.ops[op].lease().map_or(0, |lease| lease.length_ms);
        LeaseState { cancel: job.ops[op].cancel_signal(), lease_ms, timed_out: job.has_timed_out() }
    }

    /// Always renews the lease. Only the first start of a reserved or prefetched op begins its time limit.
    fn start(&mut self, id: JobId, op: usize, host: Option<&str>, pid: Option<u32>) {
        let wall = self.now.wall;
        let job = self.job_mut(id);
        let lease = job.ops[op].lease_mut().expect("its lease was found");
        let was_prefetched = std::mem::take(&mut lease.prefetched);

        lease.host = host.map_or(lease.host.clone(), Into::into);
        lease.pid = pid.unwrap_or(lease.pid);

        if let OpStatus::Reserved(lease) = job.ops[op].status.clone() {
            job.ops[op].status = OpStatus::Running(lease);
            job.count_start(op, wall);
            self.start_time_limit(id);
            self.changed(id);
        } else if was_prefetched {
            self.start_time_limit(id);
        }
        self.renew(id, op);
    }

    /// Resets the deadline instead of extending it. A pool's lease has no deadline during its leader term, and the
    /// deadline that it receives afterward is final.
    fn touch(&mut self, id: JobId, op: usize, lines: &[(Box<str>, Box<str>)], seq: Option<u64>) {
        self.log(id, op, lines, seq);
        self.renew(id, op);
    }

    fn renew(&mut self, id: JobId, op: usize) {
        let now = self.now.cluster;
        let lease = self.jobs.get_mut(&id).and_then(|job| job.ops[op].lease_mut()).expect("its lease was found");
        if lease.leader_term.is_none() {
            lease.deadline = Some(now.after(lease.length_ms));
        }
    }

    fn log_report(&mut self, id: JobId, op: usize, report: &FinishReport) {
        self.log(id, op, &report.log, report.log_seq);
    }

    /// Lines with a sequence number that the lease has already seen are duplicates.
    fn log(&mut self, id: JobId, op: usize, lines: &[(Box<str>, Box<str>)], seq: Option<u64>) {
        let at = self.now.wall;
        let job = self.job_mut(id);
        let lease = job.ops[op].lease_mut().expect("its lease was found");
        if seq.is_some_and(|seq| seq < lease.log_next) {
            return;
        }
        lease.log_next = seq.map_or(lease.log_next, |seq| seq.saturating_add(1));

        let line =
            |(kind, text): &(Box<str>, Box<str>)| LogLine { op: op as u32, at, kind: kind.clone(), text: text.clone() };
        job.log.extend(lines.iter().map(line).map(Arc::new));
        job.evict_log_lines();
        if !lines.is_empty() {
            self.effects.news.insert(id);
        }
    }

    /// A result is either stored in full or rejected. A job that finishes as canceled stores no result.
    fn check_result_size(&self, id: JobId, op: usize, result: Option<&Json>) -> Result<(), Refusal> {
        let job = &self.jobs[&id];
        let fits = result.is_none_or(|json| json.0.len() <= job.free_bytes());
        match job.ops[op].status {
            OpStatus::Canceling(..) => Ok(()),
            _ if fits => Ok(()),
            _ => Err(too_large()),
        }
    }

    fn success(&mut self, id: JobId, op: usize, lease: &Lease, result: OpResult, report: &FinishReport) {
        self.blame_suspects(id);
        self.count_start(id, op);
        self.log_report(id, op, report);

        let job = self.job_mut(id);
        if !matches!(job.ops[op].status, OpStatus::Canceling(..)) {
            job.ops[op].result = Arc::new(result);
        }
        self.record_attempt(id, op, None, report);
        self.mark_healthy(&lease.worker);
        if self.ends_canceled(id, op, lease, LeaseEnd::FinishedSuccess) {
            return;
        }

        let job = self.end_lease(id, op, lease, LeaseEnd::FinishedSuccess);
        job.ops[op].status = OpStatus::Success;
        // The progress and checkpoint were only needed for another attempt of this op.
        job.progress = None;
        job.checkpoint = None;
        job.wait.clear_exclusions();

        // A recalled job that has finished is not put on hold.
        if lease.cancel_after || job.status().is_final() {
            job.end_unfinished(&OpStatus::Canceled);
        }
        self.changed(id);
        self.settle(id);
    }

    /// Ends an attempt that has timed out, if its holder reports no failure. An expiry leaves the outcome unknown, so a
    /// job that must not run twice is then not retried.
    pub(super) fn time_out(&mut self, id: JobId, op: usize, lease: &Lease, ended_by: LeaseEnd) {
        let retryable = Some(ended_by != LeaseEnd::Expired || self.jobs[&id].spec.policy.rerun_on_loss);
        let report = &FinishReport { error: Some("the job exceeded its time limit".into()), ..FinishReport::default() };
        self.failure(id, op, lease, &Failure { reason: "time", retryable, delay_ms: None, report }, ended_by);
    }

    fn failure(&mut self, id: JobId, op: usize, lease: &Lease, failure: &Failure<'_>, ended_by: LeaseEnd) {
        // Some commands exit with 128 for any error.
        let is_128 = failure.reason == "invalid_exit" && failure.report.exit_code == Some(128);
        let counts = is_128 && failure.retryable != Some(false);
        let mut handling = handling_of(if counts { "exit_nonzero" } else { failure.reason }, failure.retryable);

        if matches!(failure.reason, "ram" | "time") {
            self.learn(id, failure.report);
            self.raise(id, failure.reason, failure.report);
        }
        let outlived_worker = failure.reason == "interrupted" && failure.report.facts.worker_expired;
        if outlived_worker && !self.request_more_time(id, failure.report) {
            handling = default_handling("lost_contact");
        }
        let relocation = self.relocate(id, lease, failure);

        // An interrupted op that must not run twice is recorded as lost, and each loss uses an attempt.
        let lost = matches!(handling.retry, Retry::Released) && !self.jobs[&id].spec.policy.rerun_on_loss;
        if handling.counts_as_attempt {
            self.count_start(id, op);
        } else if !lost {
            self.uncount_start(id, op);
        }
        self.log_report(id, op, failure.report);

        if let Retry::Released = handling.retry {
            let Failure { reason, delay_ms, report, .. } = *failure;
            let requeue = Requeue { is_interruption: true, delay_ms: delay_ms.unwrap_or(0), ended_by, reason, report };
            return self.requeue_op(id, op, lease, &requeue);
        }

        self.record_attempt(id, op, Some(failure.reason), failure.report);
        if self.ends_canceled(id, op, lease, ended_by) {
            return;
        }
        self.end_lease(id, op, lease, ended_by);
        if lease.cancel_after {
            self.job_mut(id).ops[op].status = OpStatus::Error;
            return self.end_all(id, &OpStatus::Canceled);
        }

        if let Some(relocation) = relocation {
            let job = self.job_mut(id);
            job.ops[op].start_failures += u32::from(relocation.is_transient);
            job.ops[op].status = OpStatus::Queued;
            job.wait.placement = relocation.placement;
            job.wait.jitter_ms = job.wait.jitter_ms.max(job.spec.policy.backoff_base_ms);
            return self.changed(id);
        }

        if let Retry::Lost = handling.retry {
            self.job_mut(id).ops[op].start_failures = 0;
            return self.lose_once(id, op);
        }
        match self.takes_retry(id, op, failure, &handling) {
            Some(turn) => self.retry_later(id, op, failure.delay_ms, turn),
            None => self.fail_for_good(id, op),
        }
    }

    /// Consumes a retry if any remain. Returns the number of retries that were used before.
    fn takes_retry(&mut self, id: JobId, op: usize, failure: &Failure<'_>, handling: &FailureHandling) -> Option<u32> {
        let ran = self.ran_ms(&self.jobs[&id], failure.report);
        let job = self.job_mut(id);
        let policy = &job.spec.policy;
        let op = &mut job.ops[op];
        let too_long = policy.no_retry_after_ms.is_some_and(|limit_ms| ran > limit_ms);
        if !matches!(handling.retry, Retry::StartFailure) {
            op.start_failures = 0;
        }
        match handling.retry {
            Retry::Yes if !too_long && op.retries_used < policy.retries => {
                op.retries_used += 1;
                Some(op.retries_used - 1)
            }
            Retry::StartFailure => {
                op.start_failures += 1;
                (op.start_failures <= START_FAILURES_MAX).then(|| op.start_failures - 1)
            }
            Retry::Yes | Retry::No | Retry::Released | Retry::Lost => None,
        }
    }

    fn retry_later(&mut self, id: JobId, op: usize, delay_ms: Option<u64>, earlier_failures: u32) {
        let backoff_ms = self.jobs[&id].backoff_ms(earlier_failures);
        let start = self.start_time(StartTime::Delay(delay_ms.unwrap_or(backoff_ms)));
        let job = self.job_mut(id);
        job.ops[op].status = OpStatus::Queued;
        job.wait.set_start(start);
        if delay_ms.is_none() {
            job.wait.jitter_ms = job.wait.jitter_ms.max(job.spec.policy.backoff_base_ms);
        }
        self.changed(id);
    }

    /// Returns the attempt's duration as the holder measured it, or else the time since its start.
    pub(super) fn ran_ms(&self, job: &Job, report: &FinishReport) -> u64 {
        let since_start = job.ops[job.current()].exec_at.map_or(0, |at| self.now.wall.0.saturating_sub(at.0));
        report.wall_ms.unwrap_or(since_start)
    }

    pub(super) fn end_all(&mut self, id: JobId, status: &OpStatus) {
        self.job_mut(id).end_unfinished(status);
        self.changed(id);
    }

    /// Applies `on_failure`: either suspends the job, or fails the op and all later ops.
    pub(super) fn fail_for_good(&mut self, id: JobId, op: usize) {
        self.effects.given_up.insert(id);
        let job = self.job_mut(id);
        match job.spec.policy.on_failure.action() {
            OnFailure::Error => self.fail_from(id, op),
            OnFailure::Bury => {
                job.ops[op].status = OpStatus::Queued;
                job.wait.suspend(Suspension::Failed);
            }
        }
        self.changed(id);
    }

    fn give_up(&mut self, id: JobId, op: usize, lease: &Lease) {
        self.record_if_started(id, op, "buried", &FinishReport::default());
        if self.ends_canceled(id, op, lease, LeaseEnd::GivenUp) {
            return;
        }
        let job = self.end_lease(id, op, lease, LeaseEnd::GivenUp);
        job.ops[op].status = OpStatus::Queued;
        job.wait.suspend(Suspension::Failed);
        if lease.cancel_after {
            job.end_unfinished(&OpStatus::Canceled);
        }
        self.changed(id);
    }

    /// Finishing a reserved op also records a start.
    pub(super) fn count_start(&mut self, id: JobId, op: usize) {
        let wall = self.now.wall;
        let job = self.job_mut(id);
        if let OpStatus::Reserved(_) = job.ops[op].status {
            job.count_start(op, wall);
        }
    }

    /// A command that could not run is not an attempt, even if the worker reported a start.
    pub(super) fn uncount_start(&mut self, id: JobId, op: usize) {
        let job = self.job_mut(id);
        if !matches!(job.ops[op].status, OpStatus::Reserved(_)) {
            job.ops[op].attempts -= 1;
            job.ops[op].exec_at = None;
        }
    }

    /// A canceling job finishes as canceled, regardless of what its holder reports.
    pub(super) fn ends_canceled(&mut self, id: JobId, op: usize, lease: &Lease, ended_by: LeaseEnd) -> bool {
        let job = self.job_mut(id);
        if !matches!(job.ops[op].status, OpStatus::Canceling(..)) {
            return false;
        }
        self.end_lease(id, op, lease, ended_by).end_unfinished(&OpStatus::Canceled);
        self.changed(id);
        true
    }

    pub(super) fn end_lease(&mut self, id: JobId, op: usize, lease: &Lease, ended_by: LeaseEnd) -> &mut Job {
        let wall = self.now.wall;
        let job = self.job_mut(id);
        job.ops[op].last = Some((lease.id, ended_by));
        job.ops[op].lease_ended_at = Some(wall);
        if lease.hold_after {
            job.wait.suspend(Suspension::OnHold);
        }
        job
    }
}

pub struct Failure<'a> {
    pub reason: &'a str,
    pub retryable: Option<bool>,
    pub delay_ms: Option<u64>,
    pub report: &'a FinishReport,
}

/// The table in docs/reference/worker-protocol.md, Reasons. Any other reason is a custom reason, for which the worker
/// specifies whether to retry. A worker can forbid a retry, but cannot request a retry that the table excludes.
fn handling_of(reason: &str, retryable: Option<bool>) -> FailureHandling {
    match default_handling(reason) {
        FailureHandling { counts_as_attempt, retry: Retry::Yes } if retryable == Some(false) => {
            FailureHandling { counts_as_attempt, retry: Retry::No }
        }
        handling => handling,
    }
}

fn default_handling(reason: &str) -> FailureHandling {
    let handling = |counts_as_attempt, retry| FailureHandling { counts_as_attempt, retry };
    match reason {
        "exit_nonzero" | "signal" | "ram" | "time" => handling(true, Retry::Yes),
        "not_executable" | "not_found" | "invalid_exit" | "killed" => handling(true, Retry::No),
        "cwd_missing" | "env_invalid" | "resources_impossible" | "preceding_op" | "dependency" => {
            handling(false, Retry::No)
        }
        "lost_contact" => handling(true, Retry::Lost),
        "start_failed" => handling(false, Retry::StartFailure),
        "interrupted" => handling(false, Retry::Released),
        _ => handling(true, Retry::Yes),
    }
}

/// An op stores its last lease and how that lease ended. A retry of the call that ended the lease succeeds.
fn is_identical_repeat(job: &Job, lease: LeaseId, action: &LeaseAction) -> bool {
    let outcome = match action {
        LeaseAction::Success { .. } | LeaseAction::SuccessKeepingJobs { .. } => LeaseEnd::FinishedSuccess,
        LeaseAction::Failure { .. } => LeaseEnd::FinishedFailure,
        LeaseAction::Release { .. } | LeaseAction::ReleaseWithCause { .. } => LeaseEnd::Released,
        LeaseAction::GiveUp { .. } => LeaseEnd::GivenUp,
        LeaseAction::Start { .. } | LeaseAction::Touch { .. } | LeaseAction::Record(_) => return false,
        LeaseAction::Suspend(_) => LeaseEnd::Suspended,
        LeaseAction::With(action, _) => return is_identical_repeat(job, lease, action),
    };
    job.ops.iter().any(|op| op.last == Some((lease, outcome)))
}
