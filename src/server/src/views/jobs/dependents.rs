//! Follows dependencies and children downstream: which jobs a cancellation cascades to, and how many jobs a failure blocks.
//!
//! These functions follow each dependency once. In particular, a dependency on a group
//! is not followed again for each member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_core::{
    State,
    query::{groups::GroupCounts, waiters::Waiters},
    rows::RowReader,
};
use raftq_types::{
    command::CancelHow,
    ids::JobId,
    job::{Dependency, FinalStatuses, Job, Spec, Status, dependency::group_dependencies},
    workflow::Child,
};

use super::read::{read_submitter, stored_spec};
use crate::views::{redaction::Redaction, stepwise::Stepwise};

/// Predicts the effect of a cancel without changing the state.
#[derive(Default)]
struct CancelCascade {
    /// A stack, so a job's checks run in the reverse order of their addition.
    checks: Vec<CascadeCheck>,
    /// The jobs that end although the cancel does not name them.
    dependents: Vec<JobId>,
    /// For each child, [`State::waits_until_orphaned`] minus the waits of canceled parents.
    waits_left: BTreeMap<JobId, Option<usize>>,
    canceled: BTreeSet<JobId>,
    visited: Waiters,
    groups: BTreeMap<Arc<str>, AffectedGroup>,
}

/// One step of a prediction. Any number of jobs can wait for one job, so each of them is a separate step.
#[derive(Clone, Copy)]
enum CascadeCheck {
    /// Finds what a canceled job affects. Its children are canceled in the given way.
    Canceled(JobId, CancelHow),
    Child(Child, CancelHow),
    Dependent {
        id: JobId,
        on: JobId,
    },
    GroupWaiter {
        id: JobId,
        member: JobId,
    },
    GroupMember(JobId),
    RejectsGroup(JobId),
}

/// A group of which the cancel affects a member.
#[derive(Default)]
struct AffectedGroup {
    /// The number of canceled members that some job waits for.
    canceled_members: u64,
    /// The waiters that can come to reject the group's outcome, by the number of canceled members at which they do.
    waiters_by_threshold: BTreeMap<u64, Vec<JobId>>,
    /// The counts before the cancel. A group's name can mean different batches to different users.
    counts_by_user: BTreeMap<Option<String>, Option<GroupCounts>>,
}

/// Returns the other jobs that finish if these jobs are canceled, in ascending order. Jobs that the token cannot see are
/// omitted.
///
/// A suspended dependent is not listed, because its status does not change until a retry.
pub fn canceled_with(view: &impl Stepwise, ids: &[JobId], how: CancelHow, redaction: &Redaction) -> Vec<JobId> {
    // Only `kill` is passed on to children.
    let for_children = if matches!(how, CancelHow::Kill | CancelHow::Force) { how } else { CancelHow::AfterOp };
    let mut canceled = BTreeSet::new();
    let checks = view.select(ids.iter().copied(), |state, rows, id| {
        let id = state.follow_continuations(rows, id);
        let job = state.job(id).filter(|job| is_canceled_by(job, how) && canceled.insert(id))?;
        let affects_others = waiters_of(state, id).next().is_some() || state.awaited_children(id).next().is_some();

        // A token that must not see a job's variables cannot cancel the job either.
        let can_cancel =
            || redaction.is_job_visible(rows, job) && !redaction.applies_to(read_submitter(rows, id).as_deref());
        (affects_others && can_cancel()).then_some(CascadeCheck::Canceled(id, for_children))
    });
    if checks.is_empty() {
        return Vec::new();
    }

    let mut cascade = CancelCascade { checks, canceled, ..CancelCascade::default() };
    view.repeat(|state, rows| cascade.check_next(state, rows));

    cascade.dependents.sort_unstable();
    view.select(cascade.dependents, |state, rows, id| redaction.is_job_visible(rows, state.job(id)?).then_some(id))
}

#[derive(Debug, PartialEq, Eq)]
pub struct BlockedJobs {
    pub count: u64,
    /// Whether some dependencies were not followed.
    pub is_capped: bool,
}

/// Counts the jobs that wait for these jobs, directly or through other jobs and groups. Follows at most `edges_max`
/// dependencies, so the count is a lower bound in a very large graph.
pub fn count_blocked(
    view: &impl Stepwise,
    ids: &[JobId],
    edges_max: usize,
    is_counted: impl Fn(&Job) -> bool,
) -> BlockedJobs {
    let roots: BTreeSet<JobId> = ids.iter().copied().collect();
    let mut visited = Waiters::default();
    let mut pending = ids.to_vec();
    let mut edges_left = edges_max;
    let mut count = 0;
    let mut is_capped = false;

    view.repeat(|state, _| {
        let id = pending.pop()?;
        if visited.jobs.insert(id) {
            count += u64::from(!roots.contains(&id) && state.job(id).is_some_and(&is_counted));

            let known = pending.len();
            let mut waiters = state.dependents(id).chain(visited.visit_groups_of(state, id));
            pending.extend(waiters.by_ref().take(edges_left));
            is_capped = is_capped || waiters.next().is_some();
            edges_left -= pending.len() - known;
        }
        Some(())
    });
    BlockedJobs { count, is_capped }
}

/// Returns the jobs that wait for this live job or for one of its groups. The iterator is lazy.
pub fn waiters_of(state: &State, id: JobId) -> impl Iterator<Item = JobId> {
    let mut returned = BTreeSet::new();
    let group_waiters = Waiters::default().visit_groups_of(state, id).filter(move |waiter| returned.insert(*waiter));
    state.dependents(id).chain(group_waiters)
}

fn is_canceled_by(job: &Job, how: CancelHow) -> bool {
    match how {
        _ if job.status() != Status::Running => true,
        // A running workflow stops at its next step.
        _ if job.has_steps() => true,
        CancelHow::Waiting => false,
        CancelHow::Kill | CancelHow::Force => true,
        CancelHow::AfterOp => job.current() + 1 < job.ops.len(),
    }
}

impl CancelCascade {
    /// Returns `None` if no check is left.
    fn check_next(&mut self, state: &State, rows: &dyn RowReader) -> Option<()> {
        match self.checks.pop()? {
            CascadeCheck::Canceled(id, how) => self.add_checks_of(state, rows, id, how),
            CascadeCheck::Child(child, how) => {
                if self.abandon(state, child) && state.job(child.id).is_some_and(|job| is_canceled_by(job, how)) {
                    self.cancel(child.id, how);
                }
            }
            CascadeCheck::Dependent { id, on } => {
                let rejects_cancel =
                    |dependency: &Dependency| dependency.on == on && !dependency.accepts(Status::Canceled);
                if pending_dependencies(state, id).any(rejects_cancel) {
                    self.cancel(id, CancelHow::AfterOp);
                }
            }
            CascadeCheck::GroupWaiter { id, .. } if self.canceled.contains(&id) => {}
            CascadeCheck::GroupWaiter { id, member } => self.record_thresholds(state, rows, id, member),
            CascadeCheck::GroupMember(id) => self.count_canceled_member(rows, id),
            CascadeCheck::RejectsGroup(id) => self.cancel(id, CancelHow::AfterOp),
        }
        Some(())
    }

    fn cancel(&mut self, id: JobId, how: CancelHow) {
        if self.canceled.insert(id) {
            self.dependents.push(id);
            self.checks.push(CascadeCheck::Canceled(id, how));
        }
    }

    fn add_checks_of(&mut self, state: &State, rows: &dyn RowReader, canceled: JobId, how: CancelHow) {
        self.checks.extend(state.dependents(canceled).map(|id| CascadeCheck::Dependent { id, on: canceled }));
        self.checks.extend(state.awaited_children(canceled).map(|child| CascadeCheck::Child(child, how)));

        // The member is counted once the thresholds of its waiters are known.
        let is_awaited = Waiters::default().visit_groups_of(state, canceled).next().is_some();
        if is_awaited {
            self.checks.push(CascadeCheck::GroupMember(canceled));
        }
        // Otherwise, each chunk of a large cancellation would visit the remaining waiters again.
        if is_awaited && state.can_group_waiters_reject(rows, canceled, self.canceled.len() as u64) {
            let waiters = self.visited.visit_groups_of(state, canceled);
            self.checks.extend(waiters.map(|id| CascadeCheck::GroupWaiter { id, member: canceled }));
        }
    }

    /// Ends one wait for a child, and returns whether that orphans the child.
    fn abandon(&mut self, state: &State, child: Child) -> bool {
        let waits = self.waits_left.entry(child.id).or_insert_with(|| state.waits_until_orphaned(child.id));
        *waits = waits.and_then(|count| count.checked_sub(1));
        *waits == Some(0)
    }

    /// Counts a canceled member in its groups, and finds the jobs that then reject the outcome of those groups.
    fn count_canceled_member(&mut self, rows: &dyn RowReader, id: JobId) {
        for name in stored_spec(rows, id).iter().flat_map(|spec| &spec.groups) {
            let group = self.groups.entry(Arc::clone(name)).or_default();
            group.canceled_members += 1;
            while let Some(waiters) = group.waiters_by_threshold.first_entry()
                && *waiters.key() <= group.canceled_members
            {
                self.checks.extend(waiters.remove().into_iter().map(CascadeCheck::RejectsGroup));
            }
        }
    }

    /// Records when the waiter rejects the outcome of each group through which it waits for `member`.
    fn record_thresholds(&mut self, state: &State, rows: &dyn RowReader, waiter: JobId, member: JobId) {
        for dependency in pending_dependencies(state, waiter) {
            // A dependency on a group that lists no status accepts every outcome.
            if !dependency.accept.is_empty()
                && let Some(position) = dependency.group_position()
                && state.awaits_member(waiter, position, member)
                && let Some(spec) = stored_spec(rows, waiter)
                && let Some((_, name)) = group_dependencies(&spec).find(|(other, _)| *other == position)
                && let Some(threshold) = self.rejection_threshold(state, rows, dependency.accept, &name, &spec)
            {
                self.groups.entry(name).or_default().waiters_by_threshold.entry(threshold).or_default().push(waiter);
            }
        }
    }

    /// Returns how many members must be canceled before `accept` rejects every outcome that the group can still have, or
    /// `None` if no number is enough.
    fn rejection_threshold(
        &mut self,
        state: &State,
        rows: &dyn RowReader,
        accept: FinalStatuses,
        name: &Arc<str>,
        waiter: &Spec,
    ) -> Option<u64> {
        let user = waiter.submitted_by.as_deref();
        let group = self.groups.entry(Arc::clone(name)).or_default();
        let read_counts = || state.group_for(rows, name, user, |_| true).map(|summary| summary.counts);
        let counts = (*group.counts_by_user.entry(user.map(str::to_owned)).or_insert_with(read_counts))?;

        if counts.errors > 0 {
            // A failed member decides the outcome, whatever happens to the others.
            (!accept.error).then_some(1)
        } else if accept.canceled {
            None
        } else if accept.error {
            // The group can still fail while it has a live member other than the waiter.
            Some(counts.live().saturating_sub(u64::from(waiter.groups.contains(name))))
        } else {
            Some(1)
        }
    }
}

/// Returns the unresolved dependencies whose outcome would finish the job immediately.
fn pending_dependencies(state: &State, id: JobId) -> impl Iterator<Item = &Dependency> {
    let job = state.job(id).filter(|job| job.lease().is_none() && job.wait.suspension.is_none());
    let current = job.map(Job::current);
    let dependencies = state.dependencies(id).iter();
    dependencies.filter(move |dependency| dependency.is_pending() && Some(dependency.op as usize) == current)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use raftq_core::rows::{Row, RowKey};
    use raftq_types::command::Command;
    use serde_json::{Value, json};

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    fn after(on: impl Into<Value>, accept: &[&str]) -> Value {
        json!({ "kind": "x", "depends": [[on.into(), accept]] })
    }

    struct CountingRows<'a> {
        rows: &'a dyn RowReader,
        reads: Cell<usize>,
    }

    impl RowReader for CountingRows<'_> {
        fn get(&self, key: &RowKey) -> Option<Row> {
            self.reads.set(self.reads.get() + 1);
            self.rows.get(key)
        }

        fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
            self.rows.scan(from, end, &mut |key, row| {
                self.reads.set(self.reads.get() + 1);
                each(key, row)
            });
        }
    }

    /// Cancels the jobs. Checks that the prediction lists exactly the other jobs that finished, and that it reads only
    /// a few rows for each job of the queue.
    fn cancel(queue: &mut TestQueue, ids: &[JobId]) -> Vec<JobId> {
        let rows = CountingRows { rows: queue.rows(), reads: Cell::new(0) };
        let predicted =
            canceled_with(&(queue.state(), &rows as &dyn RowReader), ids, CancelHow::Waiting, &Redaction::default());
        let mut jobs: Vec<JobId> = queue.state().jobs_after(JobId(0)).map(|job| job.id).collect();
        assert!(rows.reads.get() <= 6 * jobs.len(), "{} reads for {} jobs", rows.reads.get(), jobs.len());

        queue.apply(Command::Cancel { ids: ids.to_vec(), how: CancelHow::Waiting, reason: None });
        jobs.retain(|other| !ids.contains(other) && queue.state().job(*other).is_none());
        assert_eq!(predicted, jobs);
        predicted
    }

    fn member_after(group: &str, awaited_group: &str, accept: &[&str]) -> Value {
        json!({ "kind": "x", "groups": [group], "depends": [[format!("group:{awaited_group}"), accept]] })
    }

    #[test]
    fn cancel_of_first_stage_does_linear_work() {
        for size in [10, 60] {
            let mut queue = TestQueue::default();
            let members = queue.submit_all(&vec![json!({ "kind": "x", "groups": ["map"] }); size]);
            let on_success = queue.submit_all(&vec![after("group:map", &["success"]); size]);
            let on_error = queue.submit_all(&vec![after("group:map", &["error"]); size]);
            queue.submit_all(&vec![after("group:map", &["canceled"]); size]);
            queue.submit_all(&vec![after("group:map", &[]); size]);

            assert_eq!(cancel(&mut queue, &members), [on_success, on_error].concat());
        }
    }

    #[test]
    fn cancel_of_some_members_spares_failure_callback() {
        let mut queue = TestQueue::default();
        let members = queue.submit_all(&vec![json!({ "kind": "x", "groups": ["map"] }); 4]);
        let on_error = queue.submit(after("group:map", &["error"]));

        assert_eq!(cancel(&mut queue, &members[..2]), []);
        assert_eq!(cancel(&mut queue, &members[2..]), [on_error]);
    }

    #[test]
    fn cancel_of_keyed_jobs_does_linear_work() {
        for size in [10, 60] {
            let mut queue = TestQueue::default();
            let jobs = queue.submit_all(&vec![member_after("key", "key", &[]); size]);

            // In either order, each dependency is followed once.
            for order in [jobs.clone(), jobs.iter().rev().copied().collect()] {
                let mut waiters = Waiters::default();
                let edges = order.iter().flat_map(|id| waiters.visit_groups_of(queue.state(), *id));
                assert_eq!(edges.count(), size - 1);
            }
            assert_eq!(cancel(&mut queue, &jobs[..size / 2]), []);
        }
    }

    #[test]
    fn cancel_of_chained_stages_does_linear_work() {
        for size in [10, 60] {
            let mut queue = TestQueue::default();
            let first = queue.submit_all(&vec![json!({ "kind": "x", "groups": ["a"] }); size]);
            let second = queue.submit_all(&vec![member_after("b", "a", &["success"]); size]);
            let third = queue.submit_all(&vec![member_after("c", "b", &["success"]); size]);
            queue.submit_all(&vec![after("group:c", &["canceled"]); size]);

            assert_eq!(count_blocked(&queue, &first, 3 * size, |_| true).count, 3 * size as u64);
            assert_eq!(cancel(&mut queue, &first), [second, third].concat());
        }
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
        queue.apply(Command::Hold { ids: vec![held], reason: None });

        assert_eq!(count_blocked(&queue, &[root], 5, |_| true), BlockedJobs { count: 5, is_capped: false });
        assert_eq!(count_blocked(&queue, &[root], 2, |_| true), BlockedJobs { count: 2, is_capped: true });
        assert_eq!(cancel(&mut queue, &[root]), [second, third]);
    }

    #[test]
    fn cancel_of_last_member_lists_group_dependents() {
        let mut queue = TestQueue::default();
        let member = queue.submit(json!({ "kind": "x", "groups": ["g"] }));
        let on_success = queue.submit(after("group:g", &["success"]));
        let on_error = queue.submit(after("group:g", &["error"]));
        queue.submit(after("group:g", &[]));
        let report = queue.submit(after(on_success.0, &["success"]));
        assert_eq!(cancel(&mut queue, &[member]), [on_success, on_error, report]);
    }

    #[test]
    fn cancel_with_scoped_token_omits_hidden_dependents() {
        let mut queue = TestQueue::default();
        let root = queue.submit(json!({ "kind": "x" }));
        let hidden = queue.submit(json!({ "kind": "x", "queue": "prod", "depends": [[root.0, ["success"]]] }));
        let visible = queue.submit(after(hidden.0, &["success"]));
        let scoped = Redaction { scope: Some(reader_scope("default")), ..Redaction::default() };
        assert_eq!(canceled_with(&queue, &[root], CancelHow::Waiting, &scoped), [visible]);
    }
}
