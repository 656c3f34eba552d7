//! Lists the jobs without which a blocked job cannot start.

use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

use crate::{
    query::read_budget,
    state::{State, batches::Activity},
};

impl State {
    /// Returns the jobs that a job waits for, directly or as the members of a group. Returns `None` unless the job is
    /// blocked by its dependencies, or if a member can run anyway.
    pub fn prerequisites(&self, job: &Job) -> Option<Vec<JobId>> {
        if job.status() != Status::Blocked || job.awaits_steps() {
            return None;
        }

        let batches = &self.dependencies.batches;
        let mut jobs = Vec::new();
        let pending = self.dependencies.for_job(job.id).iter().filter(|dep| dep.is_pending());
        for dep in pending.filter(|dep| dep.op as usize == job.current()) {
            // The failure that this job waits for may be on its way.
            if dep.accept.wants_failure() && self.dependencies.has_pending_wakeups() {
                return None;
            }
            let Some(position) = dep.group_position() else {
                jobs.push(dep.on);
                continue;
            };

            for batch in &batches.wait(job.id, position)?.batches {
                let members = |activity| batches.ranked_before(*batch, activity, job.id);
                if [Activity::Active, Activity::Deferred, Activity::Delayed]
                    .into_iter()
                    .flat_map(members)
                    .next()
                    .is_some()
                {
                    return None;
                }
                jobs.extend([Activity::Stalled, Activity::Failed].into_iter().flat_map(members));
            }
        }

        jobs.iter().for_each(|_| read_budget::charge(read_budget::EDGE));
        Some(jobs)
    }
}
