//! Lets a dependency mean the current job in a place. Applies since feature level 14.
//!
//! Any number of jobs can depend on one job, so they move to its successor through a stored work list. That list is
//! processed before any outcome is delivered, or the cancellation of a replaced job would reach its dependents.
//!
//! A dependent's spec changes along with its dependency. The spec therefore records which jobs were its inputs.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Dependency, Job, JobRef, Status},
    workflow::Child,
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob, continuations::final_status, view::RequestView},
    query::waiters::Waiters,
    rows::{FinishedPlace, SubmittedSpec, keys},
    state::workflows::ChildSlot,
};

impl RequestView<'_> {
    /// Returns the job that a new dependency on job `id` means, which is usually that job itself.
    pub fn current_input(self, id: JobId) -> JobId {
        if !self.state.rules().dependencies_follow_repairs {
            return id;
        }
        self.state.holder_of_place(self.rows, id).filter(|current| self.is_visible(*current)).unwrap_or(id)
    }

    /// A job that waits for another job with its own key needs that very job to stop, so it follows no successor.
    pub fn shares_key(self, job: &Job, other: JobId) -> bool {
        let key = job.extras().unique.as_ref();
        key.is_some() && self.find_unchecked(other).is_some_and(|found| found.job().extras().unique.as_ref() == key)
    }
}

impl ApplyContext<'_> {
    /// Call this when a job may have gained a successor.
    pub fn hand_over_dependents(&mut self, id: JobId) {
        if self.state.rules().dependencies_follow_repairs {
            self.state.dependencies.inputs.start_move(&mut self.state.changes, id);
        }
    }

    /// Examines one dependent of a replaced job. Returns false if there is no such work.
    pub(super) fn move_next_dependent(&mut self) -> bool {
        let Some((old, dependent)) = self.state.dependencies.inputs.next_move(&mut self.state.changes) else {
            return false;
        };
        self.run_unit(|context| context.move_dependent(dependent, old));
        true
    }

    /// Applies the job's postponed moves before a claim grants it, and returns whether its status has changed.
    pub fn move_if_due(&mut self, id: JobId) -> bool {
        let index = &self.state.dependencies;
        if !index.inputs.has_moves() {
            return false;
        }
        let replaced: Vec<JobId> =
            index.for_job(id).iter().map(|dep| dep.on).filter(|on| index.inputs.is_moving(*on)).collect();
        let status = self.live_job(id).map(Job::status);

        // A move is not the claimant's request, so the claimant's permissions must not restrict it.
        let rights = self.rights.take();
        for old in replaced {
            // A successor that has failed can end the job.
            if self.live_job(id).is_some() {
                self.run_unit(|context| context.move_dependent(id, old));
            }
        }
        self.rights = rights;

        self.live_job(id).map(Job::status) != status
    }

    /// Updates the spec of a retried job whose dependencies have moved to the current jobs.
    pub fn record_current_inputs(&mut self, dependent: JobId, deps: &[Dependency]) {
        if !self.state.rules().dependencies_follow_repairs || deps.is_empty() {
            return;
        }
        self.rename_inputs(dependent, |context, op, id| {
            let current = context.view().current_input(id);
            let awaited = context.follow_continuations(current);
            deps.iter().any(|dep| dep.op == op && dep.on == awaited).then_some(current)
        });
    }

    fn move_dependent(&mut self, dependent: JobId, old: JobId) {
        let Some(new) = self.state.holder_of_place(self.rows, old).map(|id| self.follow_continuations(id)) else {
            return;
        };
        let mut deps: Box<[Dependency]> = self.state.dependencies.for_job(dependent).into();
        let job = &self.state.live[&dependent];
        if self.view().shares_key(job, old) {
            return;
        }

        let mut moved_ops = Vec::new();
        for dep in deps.iter_mut().filter(|dep| dep.on == old && can_move(job, dep)) {
            dep.on = new;
            dep.outcome = match self.live_job(new) {
                Some(input) => (input.awaits_retry() && dep.accept.wants_failure()).then_some(Status::Error),
                None => self.finished_job(new).map(|input| final_status(&input)),
            };
            moved_ops.push(dep.op);
        }
        if moved_ops.is_empty() || new == dependent || !self.can_await(dependent, new) {
            return;
        }

        self.state.dependencies.replace_targets(&mut self.state.changes, dependent, deps);
        self.batches().note_waiting_again(dependent);
        self.rename_inputs(dependent, |context, op, id| {
            let is_old = || id == old || (id < old && context.follow_continuations(id) == old);
            (moved_ops.contains(&op) && is_old()).then_some(new)
        });

        // A ready job may have to wait again, so it gives up its reservation. Every change evaluates the dependencies.
        self.change(AuthorizedJob::system(dependent), |job, _| {
            if job.status() == Status::Queued {
                job.wait.set_not_before(None);
            }
        });
    }

    /// Replaces the IDs in a job's spec. `rename` receives the op and the ID of each dependency.
    fn rename_inputs(&mut self, id: JobId, rename: impl Fn(&Self, u32, JobId) -> Option<JobId>) {
        let SubmittedSpec { mut spec, submitted_at } = self.read(keys::Spec(id)).expect("each job has a spec");
        let mut has_changed = false;
        for (index, op) in (0..).zip(&mut Arc::make_mut(&mut spec).ops) {
            for depends in &mut op.depends {
                if let JobRef::Id(old) = depends.on
                    && let Some(new) = rename(self, index, old).filter(|new| *new != old)
                {
                    depends.on = JobRef::Id(new);
                    has_changed = true;
                }
            }
        }

        if has_changed {
            self.put_spec(id, spec, submitted_at);
        }
    }

    /// Returns the job that holds this job's place by now, or `None` if there is no successor or one was deleted.
    pub fn current_job(&self, job: &Job) -> Option<JobId> {
        self.state.current_job(self.rows, job)
    }

    /// Moves the steps that wait for a live job to its successor. If the budget runs out, the other steps keep waiting
    /// for the job, and follow the successor unless the job succeeds.
    pub fn hand_over_steps(&mut self, id: JobId) {
        if self.live_job(id).is_none_or(|job| job.extras().place_taken_by.is_none()) {
            return;
        }
        let slots: Vec<ChildSlot> = self.state.waits.slots_of(id).collect();
        for slot in slots {
            if !self.has_budget() {
                return;
            }
            self.follow_successor(slot);
        }
    }

    /// Makes a step wait for the successor of a child that has ended. Returns false if the step must receive the
    /// child's own outcome.
    pub(super) fn follow_successor(&mut self, slot: ChildSlot) -> bool {
        if !self.state.rules().successors_take_places {
            return false;
        }
        let (step, _) = slot;
        let successor =
            self.find_unchecked(self.state.waits.child(slot).id).and_then(|found| self.current_job(found.job()));
        let Some(successor) = successor.filter(|successor| self.can_await(step.job, *successor)) else { return false };
        // Someone else submitted the successor, so it is neither canceled nor retried with the parent.
        self.replace_child(slot, Child { id: successor, is_owned: false });
        true
    }

    /// Returns whether the parent's submitter can see job `id`, and waiting for that job would not create a cycle.
    pub(super) fn can_await(&mut self, parent: JobId, id: JobId) -> bool {
        let can_wait = self.state.dependencies.has_pending(id) || self.state.waits.of_job(id).next().is_some();
        if can_wait && Waiters::of(self.state, parent).jobs.contains(&id) {
            return false;
        }
        self.with_submitter_of(parent, |context| context.view().is_visible(id))
    }

    /// Only a newer job is recorded, so that a chain of successors has no cycle.
    pub(super) fn record_successor(&mut self, id: JobId, successor: JobId) {
        if successor <= id {
            return;
        }
        if self.live_job(id).is_some() {
            self.change_silently(AuthorizedJob::system(id), |job, _| job.extras_mut().place_taken_by = Some(successor));
        } else if let Some(mut ended) = self.finished_row(id) {
            ended.job.extras_mut().place_taken_by = Some(successor);
            self.state.changes.put(FinishedPlace::of(&ended.job).key_of(id), ended);
        }
        self.hand_over_dependents(id);
    }
}

/// An op that has begun keeps its inputs, and a cleanup keeps the failure that it has received.
pub fn can_move(job: &Job, dep: &Dependency) -> bool {
    let has_begun = job.lease().is_some() || job.has_steps();
    let first_open_op = job.current() + usize::from(has_begun);
    let is_cleanup_due = dep.outcome.is_some_and(|outcome| dep.accepts(outcome)) && !dep.accepts(Status::Success);
    dep.op as usize >= first_open_op && !is_cleanup_due
}
