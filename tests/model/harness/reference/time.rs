//! Expiry of leases, delays and idempotency keys. Only a tick expires anything. Other entries only set the clocks, so
//! a request that arrived before a deadline is applied before that deadline takes effect.

use raftq_types::{
    applied::CommandResponse,
    command::FinishReport,
    ids::{ClusterMs, JobId, WallMs},
    job::{LeaderTerm, LeaseEnd, NotBefore, Status},
};

use super::{
    Model,
    job::{Job, OpStatus},
};

/// How many leases, delays and `run_at` times one tick handles. The next tick continues the work.
const CHUNK: usize = 2_048;
const MINUTE_MS: u64 = 60_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Retention {
    DeleteArchived,
    DeleteDirectly,
    Archive,
}

fn cluster_deadline(job: &Job) -> Option<ClusterMs> {
    job.leased_op().map_or(job.wait.next_expiry(), |(_, lease)| lease.deadline)
}

fn time_to_run(job: &Job) -> Option<WallMs> {
    match job.wait.start {
        Some(NotBefore::Wall(at)) if job.status() == Status::Delayed => Some(at),
        _ => None,
    }
}

impl Model {
    /// Handles cluster clock deadlines, then dependents, then wall clock deadlines.
    pub(super) fn tick(&mut self, hold_wall: bool) -> CommandResponse {
        let mut left = CHUNK;
        for id in self.first_due(&mut left, cluster_deadline, self.now.cluster) {
            self.expire(id);
        }
        self.drop_unused_names();
        self.expire_workers();

        self.end_pauses();
        left -= self.recheck_placements();
        if !hold_wall {
            for id in self.first_due(&mut left, Job::expires_at, self.now.wall) {
                self.fail_if_overdue(id);
            }
            for id in self.first_due(&mut left, time_to_run, self.now.wall) {
                self.job_mut(id).wait.start = None;
                self.changed(id);
                self.settle(id);
            }
            self.check_changed_jobs();
            self.apply_retention();
        }
        self.submit_deferred_children();
        self.expire_limits();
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

    fn expire(&mut self, id: JobId) {
        if self.jobs[&id].leased_op().is_some() {
            self.lose(id);
            self.check_changed_jobs();
        }
        let now = self.now.cluster;
        let wait = &mut self.job_mut(id).wait;
        if wait.suspension.is_none() && wait.expire(now) {
            self.changed(id);
            self.settle(id);
            self.check_changed_jobs();
        }
    }

    /// Deletes the archived jobs that exceed the delete age, then deletes the other jobs that exceed both ages, and
    /// then archives the jobs that exceed the archive age. One tick does a limited amount, oldest first.
    fn apply_retention(&mut self) {
        if self.paused.contains_key("") {
            return;
        }
        let now = self.now.wall.0;
        let archive_after = self.settings.archive_after_ms;
        let delete_after = self.settings.delete_after_ms;

        let mut due = Vec::new();
        let mut recent = 0;
        for (job, end) in self.jobs.values().filter_map(|job| Some((job, job.ended_at?))) {
            let exceeds = |age: Option<u64>| age.is_some_and(|age| end.0.saturating_add(age) < now);
            let is_recent = (now / MINUTE_MS).checked_sub(end.0 / MINUTE_MS).is_some_and(|minutes| minutes <= 1);
            recent += usize::from(is_recent && !job.archived);
            let action = match (job.archived, exceeds(archive_after), exceeds(delete_after)) {
                (true, _, true) if !self.inputs.exempt_from_deletion.contains(&job.id) => Retention::DeleteArchived,
                (false, true, true) => Retention::DeleteDirectly,
                (false, true, false) => Retention::Archive,
                _ => continue,
            };
            due.push((action, end, job.id, job.spec.bytes() + job.output_bytes() + job.log_bytes()));
        }

        due.sort();
        let mut total_bytes = 0;
        for (action, _, id, bytes) in due.into_iter().take((recent / 4).clamp(1_024, 8_192)) {
            if total_bytes >= 32 << 20 {
                return;
            }
            total_bytes += if bytes > 4 << 10 { bytes } else { 0 };
            match action {
                Retention::Archive => assert!(self.archive(id).is_ok(), "the job has ended"),
                Retention::DeleteArchived | Retention::DeleteDirectly => self.remove_unless_input(id),
            }
        }
    }

    /// A reserved job is requeued without changing its counters. A started job is marked lost, and is rerun or fails
    /// according to its spec. If the holder was told to stop, the attempt has timed out or was killed instead.
    pub(super) fn lose(&mut self, id: JobId) {
        let job = self.job_mut(id);
        let (op, lease) = job.leased_op().expect("the job has a lease");
        let lease = &lease.clone();
        if job.has_timed_out() {
            self.effects.leases_ended.insert((id, lease.id));
            return self.time_out(id, op, lease, LeaseEnd::Expired);
        }

        // A prefetched job may have run, so its loss is recorded, but not counted.
        let state = &mut job.ops[op];
        if lease.is_prefetched() && matches!(state.status, OpStatus::Running(_)) {
            state.attempts -= 1;
            state.exec_at = None;
            state.status = OpStatus::Reserved(lease.clone());
            let error = Some(raftq_types::fail_reason::MAY_HAVE_RUN.into());
            self.record_attempt(id, op, Some("lost_contact"), &FinishReport { error, ..FinishReport::default() });
        }

        let reason = if lease.grace_until.is_some() { "killed" } else { "lost_contact" };
        self.record_if_started(id, op, reason, &FinishReport::default());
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
        let now = self.now.wall;
        let job = self.job_mut(id);
        // After a day of work, a worker crash is no evidence against the job, so earlier losses are reset.
        let ran_ms = job.ops[op].exec_at.map_or(0, |since| now.0.saturating_sub(since.0));
        job.ops[op].lost = if ran_ms >= 86_400_000 { 1 } else { job.ops[op].lost + 1 };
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
