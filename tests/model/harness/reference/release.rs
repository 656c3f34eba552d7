//! Releases, by cause (docs/reference/worker-protocol.md, Release).

use raftq_types::{
    command::{FinishReport, ReleaseCause},
    ids::JobId,
    job::{LeaseEnd, StartTime},
};

use super::{
    Model,
    job::{Lease, OpStatus},
};

/// How a lease ends without an outcome.
pub struct Requeue<'a> {
    pub is_interruption: bool,
    pub delay_ms: u64,
    pub ended_by: LeaseEnd,
    pub reason: &'a str,
    pub report: &'a FinishReport,
}

impl Model {
    /// Without a cause, a reserved job is unstarted, and any other job is interrupted.
    pub(super) fn release(&mut self, id: JobId, cause: Option<ReleaseCause>, delay_ms: u64, reason: Option<&str>) {
        let job = &self.jobs[&id];
        let (op, lease) = job.leased_op().expect("the job has a lease");
        let lease = &lease.clone();
        let is_canceling = job.ops[op].cancel_signal().is_some();
        let is_interruption = matches!(cause, None | Some(ReleaseCause::Interrupted));
        if is_interruption && job.has_timed_out() {
            return self.time_out(id, op, lease, LeaseEnd::Released);
        }

        let is_killed = is_canceling && cause == Some(ReleaseCause::Interrupted);
        let reason = reason.unwrap_or(if is_killed { "killed" } else { "released" });
        self.count(id, |counts| counts.releases += 1);
        match cause {
            Some(ReleaseCause::Unstarted) => self.forget_start(id, op, lease),
            Some(_) if matches!(self.jobs[&id].ops[op].status, OpStatus::Reserved(_)) => {
                self.count_start(id, op);
                self.job_mut(id).ops[op].status = OpStatus::Running(lease.clone());
            }
            _ => {}
        }

        if is_canceling && cause == Some(ReleaseCause::Unstarted) {
            self.end_lease(id, op, lease, LeaseEnd::Released);
            return self.end_all(id, &OpStatus::Canceled);
        }
        let report = &FinishReport::default();
        self.requeue_op(
            id,
            op,
            lease,
            &Requeue { is_interruption, delay_ms, ended_by: LeaseEnd::Released, reason, report },
        );
    }

    /// None of the op's code ran, so the job looks as if it had only been reserved.
    fn forget_start(&mut self, id: JobId, op: usize, lease: &Lease) {
        if matches!(self.jobs[&id].ops[op].status, OpStatus::Reserved(_)) {
            return;
        }
        self.uncount_start(id, op);
        let job = self.job_mut(id);
        job.ops[op].status = OpStatus::Reserved(lease.clone());
        if job.ops.iter().all(|op| op.attempts == 0 && op.history.is_empty()) {
            job.started_at = None;
        }
    }

    /// Requeues the job without using a retry. An interrupted op that must not run twice is lost instead.
    pub(super) fn requeue_op(&mut self, id: JobId, op: usize, lease: &Lease, requeue: &Requeue<'_>) {
        let job = &self.jobs[&id];
        let is_running = matches!(job.ops[op].status, OpStatus::Running(_));
        let is_lost = is_running && requeue.is_interruption && !job.spec.policy.rerun_on_loss;
        self.record_if_started(id, op, if is_lost { "lost_contact" } else { requeue.reason }, requeue.report);
        if self.ends_canceled(id, op, lease, requeue.ended_by) {
            return;
        }

        let start = self.start_time(StartTime::Delay(requeue.delay_ms));
        let job = self.end_lease(id, op, lease, requeue.ended_by);
        if lease.cancel_after {
            return self.end_all(id, &OpStatus::Canceled);
        }
        if is_lost {
            return self.lose_once(id, op);
        }

        job.ops[op].status = OpStatus::Queued;
        job.wait.set_start(start);
        self.changed(id);
    }
}
