//! Expiry of leases, delays and idempotency keys. Only a tick expires anything. Other entries only set the clocks, so
//! a request that arrived before a deadline is applied before that deadline takes effect.

use raftq_types::{
    applied::CommandResponse,
    command::FinishReport,
    ids::{ClusterMs, JobId, WallMs},
    job::{LeaderTerm, LeaseEnd},
};

use super::{
    Model,
    hold::Hold,
    job::{Job, Lasting, Lease, OpStatus},
};

/// How many leases, delays, `run_at` times and archive operations one tick handles. The next tick continues the work.
const CHUNK: usize = 2_048;
/// How many jobs one tick archives or deletes by policy.
const RULED_CHUNK: usize = 256;

fn cluster_deadline(job: &Job) -> Option<ClusterMs> {
    match (job.held(), &job.hold.hold) {
        (Some((_, lease)), _) => lease.deadline,
        (None, Hold::Delayed(until)) => Some(*until),
        (None, Hold::Elsewhere(elsewhere)) => Some(elsewhere.until),
        (None, Hold::Next(next)) => Some(next.until),
        (None, _) => None,
    }
}

fn time_to_run(job: &Job) -> Option<WallMs> {
    match job.hold.hold {
        Hold::RunAt(at) => Some(at),
        _ => None,
    }
}

impl Model {
    /// Handles cluster clock deadlines, then dependents, then wall clock deadlines.
    pub(super) fn tick(&mut self, hold_wall: bool) -> CommandResponse {
        let mut left = CHUNK;
        for id in self.first_due(&mut left, cluster_deadline, self.now.cluster) {
            self.expire_lease(id);
            self.end_hold(id);
        }
        self.bury_stirred();
        self.drop_unused_names();
        self.expire_workers();
        self.end_rests();
        self.end_pauses();
        left -= self.bury_impossible();
        if !hold_wall {
            for id in self.first_due(&mut left, time_to_run, self.now.wall) {
                self.end_hold(id);
            }
            self.bury_stirred();
            self.keep_policy(left);
        }
        self.submit_kept_children();
        CommandResponse::Done
    }

    /// Returns the earliest due jobs, up to the remaining chunk size.
    fn first_due<T: Ord>(&self, left: &mut usize, deadline: fn(&Job) -> Option<T>, now: T) -> Vec<JobId> {
        let mut due: Vec<(T, JobId)> = self.jobs.values().filter_map(|job| Some((deadline(job)?, job.id))).collect();
        due.retain(|(at, _)| *at <= now);
        due.sort();
        due.truncate(*left);
        *left -= due.len();
        due.into_iter().map(|(_, id)| id).collect()
    }

    fn end_hold(&mut self, id: JobId) {
        let job = self.jobs.get_mut(&id).expect("the job was listed above");
        if let Hold::Delayed(_) | Hold::RunAt(_) | Hold::Elsewhere(_) = job.hold.hold {
            job.hold = Lasting::exactly(Hold::None);
            self.changed(id);
            self.settle(id);
        } else if let Hold::Next(_) = job.hold.hold {
            // The job's version does not change.
            job.hold = Lasting::exactly(Hold::None);
        }
    }

    /// Applies the retention policy, which archives and later deletes finished jobs that exceed the configured ages.
    fn keep_policy(&mut self, chunk: usize) {
        let chunk = chunk.min(RULED_CHUNK);
        let now = self.now.wall.0;
        let old = |job: &Job, age: Option<u64>| {
            let end = job.ended_at.filter(|end| age.is_some_and(|age| end.0.saturating_add(age) < now))?;
            Some((end, job.id))
        };
        let first = |due: Vec<(WallMs, JobId)>| {
            let mut due = due;
            due.sort();
            due.into_iter().take(chunk).map(|(_, id)| id)
        };
        let (archive_after, delete_after) = (self.settings.archive_after_ms, self.settings.delete_after_ms);
        let fresh = self.jobs.values().filter(|job| !job.archived);
        for id in first(fresh.filter_map(|job| old(job, archive_after)).collect()) {
            self.archive(id).expect("the job has ended");
        }
        let archived = self.jobs.values().filter(|job| job.archived);
        first(archived.filter_map(|job| old(job, delete_after)).collect()).for_each(|id| self.remove(id));
    }

    fn expire_lease(&mut self, id: JobId) {
        let now = self.now.cluster;
        let held = self.jobs[&id].held().map(|(op, lease)| (op, lease.clone()));
        match held {
            Some((op, lease)) if lease.deadline.is_some_and(|deadline| deadline <= now) => self.lose(id, op, &lease),
            _ => {}
        }
    }

    /// A reserved job is requeued without changing its counters. A started job is marked lost, and is rerun or fails
    /// according to its spec.
    pub(super) fn lose(&mut self, id: JobId, op: usize, lease: &Lease) {
        // A job that a pool prefetched is treated as reserved.
        if self.level.rules().prefetch && lease.leader_term.is_some() && lease.pid == 0 {
            let of = &mut self.jobs.get_mut(&id).expect("its lease was found").ops[op];
            if matches!(of.status, OpStatus::Running(_)) {
                (of.attempts, of.exec_at) = (of.attempts - 1, None);
                of.status = OpStatus::Reserved(lease.clone());
                if self.level.rules().lost_prefetch_is_recorded {
                    let error = Some(raftq_types::fail_reason::MAY_HAVE_RUN.into());
                    self.remember(id, op, Some("lost_contact"), &FinishReport { error, ..FinishReport::default() });
                }
            }
        }
        self.remember_started(id, op, "lost_contact", &FinishReport::default());
        self.effects.leases_ended.insert((id, lease.id));
        if self.ends_canceled(id, op, lease, LeaseEnd::Expired) {
            return;
        }
        let job = self.end_lease(id, op, lease, LeaseEnd::Expired);
        let started = matches!(job.ops[op].status, OpStatus::Running(_));
        if lease.cancel_after {
            return self.end_all(id, &OpStatus::Canceled);
        }
        if started {
            return self.lose_once(id, op);
        }
        job.ops[op].status = OpStatus::Queued;
        self.changed(id);
    }

    /// Reruns the job as often as its spec allows, and then applies `on_failure`.
    pub(super) fn lose_once(&mut self, id: JobId, op: usize) {
        let (today, now) = (self.level.rules().long_runs_reset_losses, self.now.wall);
        let job = self.jobs.get_mut(&id).expect("its lease was found");
        // After a day of work, a worker crash is no evidence against the job, so earlier losses are reset.
        let ran_ms = job.ops[op].exec_at.map_or(0, |since| now.0.saturating_sub(since.0));
        job.ops[op].lost = if today && ran_ms >= 86_400_000 { 1 } else { job.ops[op].lost + 1 };
        if !job.spec.policy.rerun_on_loss || job.ops[op].lost > job.spec.policy.lost_limit {
            return self.fail_for_good(id, op);
        }
        job.ops[op].status = OpStatus::Queued;
        self.changed(id);
    }

    /// Assigns a deadline to the previous pool's leases on the first entry of a new leader process
    /// (docs/guides/retries.md, Lost workers).
    pub(super) fn enter_leader_term(&mut self, leader_term: LeaderTerm) {
        self.leader_term = leader_term;
        let deadline = self.now.cluster.after(self.pool.timeout_ms);
        for lease in self.jobs.values_mut().flat_map(|job| &mut job.ops).filter_map(super::job::Op::lease_mut) {
            let granted_by_other = (lease.leader_term).is_some_and(|by| {
                by.term < leader_term.term && (by.node, by.incarnation) != (leader_term.node, leader_term.incarnation)
            });
            if granted_by_other && lease.deadline.is_none() {
                lease.deadline = Some(deadline);
            }
        }
    }
}
