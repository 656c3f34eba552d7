//! Follows dependencies and children downstream: which jobs a cancellation cascades to, and how many jobs a failure blocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_core::{State, rows::RowReader};
use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::{Dependency, FinalStatuses, Job, Spec, Status, dependency::group_dependencies},
    workflow::Child,
};

use super::read::{read_submitter, stored_spec};
use crate::views::redaction::Redaction;

/// Predicts the effect of a cancel without changing the state.
struct CancelCascade<'a> {
    state: &'a State,
    rows: &'a dyn RowReader,
    canceled: BTreeSet<JobId>,
    /// The number of canceled members of each group that a job waits for.
    canceled_members: BTreeMap<Arc<str>, u64>,
}

/// Returns the other jobs that finish if these jobs are canceled, in ascending order. Jobs that the token cannot see are
/// omitted. `rows` must match `state`.
///
/// A suspended dependent is not listed, because its status does not change until a retry.
pub fn canceled_with(
    state: &State,
    rows: &dyn RowReader,
    ids: &[JobId],
    how: CancelHow,
    redaction: &Redaction,
) -> Vec<JobId> {
    let is_visible = |job: &&Job| redaction.is_job_visible(rows, job);
    let targets = ids.iter().filter_map(|id| state.job(*id)).filter(|job| is_canceled_by(job, how));
    let canceled = targets.clone().map(|job| job.id).collect();
    // A token that must not see a job's variables cannot cancel the job either.
    let can_cancel = |id: &JobId| !redaction.applies_to(read_submitter(rows, *id).as_deref());
    let affects_others =
        |id: JobId| waiters_of(state, id).next().is_some() || state.awaited_children(id).next().is_some();
    let affecting = targets.filter(|job| affects_others(job.id)).filter(is_visible).map(|job| job.id);
    // Only `kill` is passed on to children.
    let for_children = if matches!(how, CancelHow::Kill | CancelHow::Force) { how } else { CancelHow::AfterOp };
    let mut pending: Vec<(JobId, CancelHow)> = affecting.filter(can_cancel).map(|id| (id, for_children)).collect();
    let mut cascade = CancelCascade { state, rows, canceled, canceled_members: BTreeMap::new() };
    let mut dependents = BTreeSet::new();
    while let Some((id, how)) = pending.pop() {
        let children = cascade.cancel_children_of(id, how).into_iter().map(|child| (child, how));
        let others = cascade.cancel_dependents_of(id).into_iter().map(|other| (other, CancelHow::AfterOp));
        for ended in children.chain(others) {
            dependents.insert(ended.0);
            pending.push(ended);
        }
    }
    dependents.into_iter().filter_map(|id| state.job(id)).filter(is_visible).map(|job| job.id).collect()
}

/// Counts the jobs that wait for these jobs, directly or through other jobs and groups. Follows at most `edges_max`
/// dependencies, so the count is a lower bound in a very large graph.
pub fn count_blocked(state: &State, ids: &[JobId], edges_max: usize, is_counted: impl Fn(&Job) -> bool) -> u64 {
    let mut visited: BTreeSet<JobId> = ids.iter().copied().collect();
    let (mut pending, mut edges_left, mut count) = (ids.to_vec(), edges_max, 0);
    while edges_left > 0
        && let Some(id) = pending.pop()
    {
        for dependent in waiters_of(state, id).take(edges_left) {
            edges_left -= 1;
            if visited.insert(dependent) {
                pending.push(dependent);
                count += u64::from(state.job(dependent).is_some_and(&is_counted));
            }
        }
    }
    count
}

/// Returns the jobs that wait for this live job or for one of its groups.
pub fn waiters_of(state: &State, id: JobId) -> impl Iterator<Item = JobId> {
    state.dependents(id).chain(state.group_waiters_of(id))
}

fn is_canceled_by(job: &Job, how: CancelHow) -> bool {
    match how {
        _ if job.status() != Status::Running => true,
        CancelHow::Waiting => false,
        CancelHow::Kill | CancelHow::Force => true,
        CancelHow::AfterOp => job.current() + 1 < job.ops.len(),
    }
}

impl CancelCascade<'_> {
    /// Marks and returns the jobs that this job's steps created, and that are canceled with it.
    fn cancel_children_of(&mut self, id: JobId, how: CancelHow) -> Vec<JobId> {
        let state = self.state;
        let is_orphaned = |child: &Child| match state.rules().settles_before_claims {
            true => state.is_orphaned_by(child.id, |parent| parent == id || self.canceled.contains(&parent)),
            false => child.is_owned,
        };
        let orphans = state.awaited_children(id).filter(is_orphaned).filter_map(|child| state.job(child.id));
        let mut ended: Vec<JobId> = orphans.filter(|job| is_canceled_by(job, how)).map(|job| job.id).collect();
        ended.retain(|child| self.canceled.insert(*child));
        ended
    }

    /// Marks and returns the jobs that finish because this job is canceled.
    fn cancel_dependents_of(&mut self, id: JobId) -> Vec<JobId> {
        let state = self.state;
        let rejects_cancel = |dependency: &Dependency| dependency.on == id && !dependency.accepts(Status::Canceled);
        let direct = state.dependents(id).filter(|dependent| self.pending_dependencies(*dependent).any(rejects_cancel));
        let mut ended: Vec<JobId> = direct.collect();
        ended.extend(self.cancel_group_member(id));
        ended.retain(|dependent| self.canceled.insert(*dependent));
        ended
    }

    /// Counts a canceled member in its groups, and returns the jobs that reject the outcome of those groups.
    fn cancel_group_member(&mut self, id: JobId) -> Vec<JobId> {
        let state = self.state;
        let waiters: Vec<JobId> =
            state.group_waiters_of(id).into_iter().filter(|waiter| !self.canceled.contains(waiter)).collect();
        if waiters.is_empty() || !state.level().rules().group_outcomes {
            return Vec::new();
        }
        for group in stored_spec(self.rows, id).iter().flat_map(|spec| &spec.groups) {
            *self.canceled_members.entry(Arc::clone(group)).or_default() += 1;
        }
        waiters.into_iter().filter(|waiter| self.rejects_an_awaited_group(*waiter)).collect()
    }

    fn rejects_an_awaited_group(&self, waiter: JobId) -> bool {
        let Some(spec) = stored_spec(self.rows, waiter) else { return false };
        let groups: BTreeMap<u32, Arc<str>> = group_dependencies(&spec).collect();
        self.pending_dependencies(waiter).any(|dependency| {
            let group = dependency.group_position().and_then(|position| groups.get(&position));
            group.is_some_and(|group| self.rejects_outcome(dependency.accept, group, &spec))
        })
    }

    /// Returns whether `accept` rejects every outcome that the group can still have after the cancel.
    fn rejects_outcome(&self, accept: FinalStatuses, group: &Arc<str>, waiter: &Spec) -> bool {
        let Some(canceled) = self.canceled_members.get(group).filter(|_| !accept.is_empty()) else { return false };
        let Some(summary) = self.state.group_for(self.rows, group, waiter.submitted_by.as_deref(), |_| true) else {
            return false;
        };
        let remaining = summary.counts.live().saturating_sub(canceled + u64::from(waiter.groups.contains(group)));
        let (can_fail, can_be_canceled) = (summary.counts.errors > 0 || remaining > 0, summary.counts.errors == 0);
        !(can_fail && accept.error || can_be_canceled && accept.canceled)
    }

    /// Returns the unresolved dependencies whose outcome would finish the job immediately.
    fn pending_dependencies(&self, id: JobId) -> impl Iterator<Item = &Dependency> {
        let job = self.state.job(id).filter(|job| job.lease().is_none() && job.wait.suspension.is_none());
        let current = job.map(Job::current);
        let dependencies = self.state.dependencies(id).iter();
        dependencies.filter(move |dependency| dependency.is_pending() && Some(dependency.op as usize) == current)
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::command::Command;
    use serde_json::{Value, json};

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    fn after(on: impl Into<Value>, accept: &[&str]) -> Value {
        json!({ "kind": "x", "depends": [[on.into(), accept]] })
    }

    /// Cancels the job, and checks that the prediction lists exactly the other jobs that finished.
    fn cancel(queue: &mut TestQueue, id: JobId) -> Vec<JobId> {
        let predicted = canceled_with(queue.state(), queue.rows(), &[id], CancelHow::Waiting, &Redaction::default());
        let mut ended: Vec<JobId> = queue.state().jobs_after(JobId(0)).map(|job| job.id).collect();
        queue.apply(Command::Cancel { ids: vec![id], how: CancelHow::Waiting, reason: None });
        ended.retain(|other| *other != id && queue.state().job(*other).is_none());
        assert_eq!(predicted, ended);
        predicted
    }

    #[test]
    fn cancel_in_chain_lists_transitive_dependents() {
        let mut queue = TestQueue::default();
        let root = queue.submit(json!({ "kind": "x" }));
        let second = queue.submit(after(root.0, &["success"]));
        let third = queue.submit(after(second.0, &[]));
        let cleanup = queue.submit(after(root.0, &["canceled"]));
        queue.submit(after(cleanup.0, &["success"]));
        let held = queue.submit(after(root.0, &["success"]));
        queue.apply(Command::Bury { ids: vec![held], reason: None });
        assert_eq!(count_blocked(queue.state(), &[root], usize::MAX, |_| true), 5);
        assert_eq!(count_blocked(queue.state(), &[root], 2, |_| true), 2);
        assert_eq!(cancel(&mut queue, root), [second, third]);
    }

    #[test]
    fn cancel_of_last_member_lists_group_dependents() {
        let mut queue = TestQueue::default();
        let member = queue.submit(json!({ "kind": "x", "groups": ["g"] }));
        let on_success = queue.submit(after("group:g", &["success"]));
        let on_error = queue.submit(after("group:g", &["error"]));
        queue.submit(after("group:g", &[]));
        let report = queue.submit(after(on_success.0, &["success"]));
        assert_eq!(cancel(&mut queue, member), [on_success, on_error, report]);
    }

    #[test]
    fn cancel_with_scoped_token_omits_hidden_dependents() {
        let mut queue = TestQueue::default();
        let root = queue.submit(json!({ "kind": "x" }));
        let hidden = queue.submit(json!({ "kind": "x", "queue": "prod", "depends": [[root.0, ["success"]]] }));
        let visible = queue.submit(after(hidden.0, &["success"]));
        let scoped = Redaction { user: None, scope: Some(reader_scope("default")) };
        assert_eq!(canceled_with(queue.state(), queue.rows(), &[root], CancelHow::Waiting, &scoped), [visible]);
    }
}
