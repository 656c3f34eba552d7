//! Handles the leases of a former leader's pool.

use raftq_types::{ids::JobId, job::Job};

use crate::context::{ApplyContext, authorized_job::AuthorizedJob};

impl ApplyContext<'_> {
    /// Sets a deadline on the leases of the previous leader's pool. Runs on the first entry from a new leader
    /// (docs/guides/retries.md, Lost workers).
    pub(super) fn set_old_pool_deadlines(&mut self) {
        let deadline = self.now().after(self.state.pool.timeout_ms);
        let current_process = (self.leader_term.node, self.leader_term.incarnation);
        let pool_jobs: Vec<JobId> = self.state.indexes.pool_jobs().iter().copied().collect();
        for id in pool_jobs {
            let lease = self.live_job(id).and_then(|job| job.lease()).expect("a job in the pool's index has a lease");
            let leader_term = lease.holder.leader_term.expect("only the pool's leases have no deadline");
            if (leader_term.node, leader_term.incarnation) == current_process {
                continue;
            }

            let renew = |job: &mut Job| {
                let lease = job.current_op_mut().status.lease_mut().expect("a job in the pool's index has a lease");
                lease.deadline = Some(deadline);
            };
            self.run_unit(|context| context.change_silently(AuthorizedJob::system(id), |job, _| renew(job)));
        }
    }
}
