//! Cancellation. A job that is not running finishes immediately. The holder of a running op is either signaled to stop
//! or allowed to finish that op, after which no other op runs. A prefetched job is recalled.

use raftq_types::{
    applied::JobBrief,
    command::CancelHow,
    ids::JobId,
    job::{CancelSignal, LeaseEnd, Status},
    refusal::Refusal,
};

use super::{Model, job::OpStatus};

impl Model {
    pub(super) fn cancel(&mut self, id: JobId, how: CancelHow, reason: Option<&str>) -> Result<JobBrief, Refusal> {
        let status = self.job(id)?.status();
        let changed = match status {
            Status::Success | Status::Error | Status::Canceled => return Err(Refusal::Finished { status }),
            Status::Queued | Status::Delayed | Status::Blocked | Status::Suspended | Status::Reserved => {
                self.add_reason(id, reason);
                let had_failed = self.jobs[&id].has_failed();
                self.cancel_now(id);
                if had_failed {
                    self.count_as_failed(id);
                }
                true
            }
            Status::Running if how != CancelHow::Kill && self.jobs[&id].is_prefetched() => {
                self.recall(id, |lease| &mut lease.cancel_after, reason)
            }
            Status::Running => self.stop_running(id, how, reason)?,
            Status::Canceling => self.escalate(id, how),
        };
        Ok(self.jobs[&id].brief(changed))
    }

    /// Discarding a failed job does not undo its failure.
    fn count_as_failed(&mut self, id: JobId) {
        let ends = self.totals.get_mut(&self.jobs[&id].spec.queue).expect("its end was counted");
        *ends.get_mut(&Status::Canceled).expect("its end was counted") -= 1;
        *ends.entry(Status::Error).or_default() += 1;
    }

    pub(super) fn cancel_now(&mut self, id: JobId) {
        let job = self.job_mut(id);
        if let Some((op, lease)) = job.leased_op().map(|(op, lease)| (op, lease.clone())) {
            self.end_lease(id, op, &lease, LeaseEnd::Canceled);
            self.effects.leases_ended.insert((id, lease.id));
        }
        self.job_mut(id).end_unfinished(&OpStatus::Canceled);
        self.changed(id);
    }

    fn stop_running(&mut self, id: JobId, how: CancelHow, reason: Option<&str>) -> Result<bool, Refusal> {
        let job = self.jobs.get_mut(&id).expect("the caller found the job");
        let op = job.leased_op().expect("a running job has a lease").0;
        let status = &mut job.ops[op].status;
        let OpStatus::Running(lease) = status else { unreachable!("it runs") };
        let changed = match how {
            CancelHow::Waiting => return Err(Refusal::NotCancelable { status: Status::Running }),
            CancelHow::AfterOp => !std::mem::replace(&mut lease.cancel_after, true),
            CancelHow::Force => unreachable!("workflows/ has the tests of compensation"),
            CancelHow::Kill => {
                self.effects.stops.push((id, lease.id, CancelSignal::Term));
                *status = OpStatus::Canceling(lease.clone(), CancelSignal::Term);
                true
            }
        };
        if changed {
            self.add_reason(id, reason);
            self.changed(id);
        }
        Ok(changed)
    }

    /// A second kill sends the stronger signal.
    fn escalate(&mut self, id: JobId, how: CancelHow) -> bool {
        let job = self.jobs.get_mut(&id).expect("the caller found the job");
        let op = job.leased_op().expect("a canceling job has a lease").0;
        match &mut job.ops[op].status {
            OpStatus::Canceling(lease, signal @ CancelSignal::Term) if how == CancelHow::Kill => {
                *signal = CancelSignal::Kill;
                self.effects.stops.push((id, lease.id, CancelSignal::Kill));
                self.changed(id);
                true
            }
            _ => false,
        }
    }
}
