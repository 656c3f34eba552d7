//! The totals and failure limits of groups at feature level 11.
//!
//! Live members are counted in memory. Finished members are counted in one row per group, which describes the group's
//! current *batch*. A job that is submitted after the group has been idle for [`GROUP_IDLE_MS`] starts a new
//! batch, so yesterday's failure does not fail today's run. Each counted job records its batch, so that retrying or
//! deleting the job corrects exactly the totals that include it.

use std::sync::Arc;

use raftq_types::{
    command::panic_record::BackgroundTask,
    ids::JobId,
    job::{Job, Suspension},
    totals::Ends,
};

use crate::{
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob},
    query::groups::MAX_FAILS_SOURCE,
    rows::{GroupEntry, GroupTotals, batches::BatchRole, keys},
};

/// How long a batch stays open without a finished job.
pub const GROUP_IDLE_MS: u64 = 6 * 3_600_000;

impl ApplyContext<'_> {
    fn has_group_totals(&self) -> bool {
        self.state.rules().group_outcomes && !self.state.rules().batches
    }

    /// Drops the totals of those groups that have been idle for long enough. Call this before a submission joins them.
    pub fn restart_idle_groups<'n>(&mut self, groups: impl IntoIterator<Item = &'n Arc<str>>) {
        if !self.has_group_totals() {
            return;
        }
        for group in groups {
            let is_old =
                |totals: Box<GroupTotals>| self.wall().0.saturating_sub(totals.last_finished_at.0) >= GROUP_IDLE_MS;
            if !self.state.dependencies.groups.is_active(group)
                && self.state.group_totals(self.rows, group).is_some_and(is_old)
            {
                self.state.changes.delete(keys::GroupTotals(group.clone()));
            }
        }
    }

    /// Adds a finished job to the totals of a group. A replaced job is represented by its successor.
    pub fn count_finished(&mut self, group: &Arc<str>, job: &Job) {
        if !self.has_group_totals() || job.extras().replaced_by.is_some() {
            return;
        }
        let new = || Box::new(GroupTotals { batch: self.index, ..GroupTotals::default() });
        let mut totals = self.state.group_totals(self.rows, group).unwrap_or_else(new);
        totals.by_queue.entry(job.shape.queue.clone()).or_default().count(job.status());
        totals.started_at = totals.started_at.into_iter().chain(job.started_at.time().or(job.ended_at.time())).min();
        totals.last_finished_at = totals.last_finished_at.max(self.wall());
        self.state.changes.put(keys::Group(group.clone(), job.id), GroupEntry::CountedIn(totals.batch));
        self.state.changes.put(keys::GroupTotals(group.clone()), totals);
    }

    /// Removes finished jobs from the totals of a group, because they are being retried or deleted. The jobs must be
    /// sorted by ID. Since level 12, this instead moves the jobs to their batch, which decides what happens to them.
    pub fn uncount_finished(&mut self, group: &Arc<str>, jobs: &[&Job]) {
        let ids: Vec<JobId> = jobs.iter().map(|job| job.id).collect();
        let member = |id| keys::Group(group.clone(), id);
        let mut counted = Vec::new();
        self.state.changes.read_each(self.rows, &ids, member, |id, entry| {
            if let GroupEntry::CountedIn(batch) = entry {
                counted.push((jobs[ids.partition_point(|other| *other < id)], batch));
            }
        });
        if counted.is_empty() {
            return;
        }

        if self.state.rules().batches {
            for (job, batch) in counted {
                self.batches().adopt_counted_member(job, group, batch, BatchRole::Member);
            }
            return;
        }

        counted.iter().for_each(|(job, _)| self.state.changes.put(member(job.id), GroupEntry::Listed));
        let Some(mut totals) = self.state.group_totals(self.rows, group) else { return };
        counted.retain(|(_, batch)| *batch == totals.batch);
        if counted.is_empty() {
            return;
        }

        for (job, _) in counted {
            totals.by_queue.get_mut(&job.shape.queue).expect("the job was counted").uncount(job.status());
        }
        totals.by_queue.retain(|_, ends| *ends != Ends::default());
        self.state.changes.set(keys::GroupTotals(group.clone()), (!totals.by_queue.is_empty()).then_some(totals));
    }

    /// Starts putting the rest of a group on hold if this job's failure reached its failure limit.
    pub fn check_failure_limit(&mut self, id: JobId, max_fails: u32) {
        if self.state.rules().batches {
            return;
        }
        let spec = self.spec(id).expect("a job that has just failed has a spec");
        for group in &spec.groups {
            let is_reached = self.state.group_counts(self.rows, group).failures() >= u64::from(max_fails);
            if is_reached && !self.state.halting.contains_key(group) {
                self.set_halting(group, Some(JobId(0)));
            }
        }
    }

    /// Continues putting groups on hold, up to the entry's remaining budget. The next tick does the rest.
    pub fn hold_failed_groups(&mut self) {
        while self.can_wake()
            && let Some((group, after)) = self.state.halting.first_key_value()
        {
            let group = group.clone();
            let after = *after;
            let task = |context: &mut Self| context.hold_members(&group, after);
            if self.run_background_task(BackgroundTask::HoldFailedGroups, task).is_none() {
                return;
            }
        }
    }

    fn hold_members(&mut self, group: &Arc<str>, mut after: JobId) {
        let failures = self.state.group_counts(self.rows, group).failures();
        let reason = format!("group {group} reached its failure limit");
        while self.can_wake() {
            self.count_wake();
            let groups = &self.state.dependencies.groups;
            let Some(id) = groups.next_member(group, after) else {
                self.set_halting(group, None);
                return;
            };
            let job = &self.state.live[&id];

            // Each job opts in, so that one user's failures cannot stop another user's jobs. Callbacks must still run.
            let is_over_limit = job.policy.max_fails.is_some_and(|max| failures >= u64::from(max));
            let would_run = job.lease().is_none() && (job.wait.suspension.is_none() || job.is_unschedulable());
            if is_over_limit && would_run && !groups.is_awaited_by(group, id) {
                self.change(AuthorizedJob::system(id), |job, writer| {
                    append_reason(job, writer, MAX_FAILS_SOURCE, &reason);
                    job.wait.suspend(Suspension::OnHold);
                });
            }
            after = id;
        }

        self.set_halting(group, Some(after));
    }

    fn set_halting(&mut self, group: &Arc<str>, after: Option<JobId>) {
        self.state.changes.set(keys::Halting(group.clone()), after.map(|after| after.0));
        match after {
            Some(after) => self.state.halting.insert(group.clone(), after),
            None => self.state.halting.remove(group),
        };
    }
}
