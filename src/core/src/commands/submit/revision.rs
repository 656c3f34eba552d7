//! Lets a spec with a revision replace the jobs that have its unique key ([`crate::query::revisions`]). Requires feature
//! level 14.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Dependency, FinalStatuses, Job, Origin, Spec},
    refusal::{Refusal, StateCause},
};

use super::{files, other_work};
use crate::{
    commands::{cancel, hold},
    context::{ApplyContext, authorized_job::AuthorizedJob, stream_files},
    query::{resubmitted_list, revisions},
};

/// The jobs that a new revision replaces: the live jobs with its key, and the newest finished one.
#[derive(Default)]
pub struct Predecessors(Vec<JobId>);

/// A rerun keeps its original's revision, but follows the rules for reruns.
pub fn applies_to(spec: &Spec) -> bool {
    spec.revision.is_some() && !matches!(spec.origin, Some(Origin::Rerun(_)))
}

/// Returns whether the spec is the rerun of a failed keyed job, which gives up its key.
pub fn reruns_failure(context: &ApplyContext, holder: &Job, spec: &Spec) -> bool {
    matches!(spec.origin, Some(Origin::Rerun(id)) if revisions::rerun_replaces(holder, id, spec, context.state.rules()))
}

/// Returns whether a job with the spec's key makes a new job unnecessary.
pub fn is_up_to_date(context: &ApplyContext, job: &Job, spec: &Spec) -> bool {
    context
        .spec(job.id)
        .is_some_and(|stored| stored.revision == spec.revision && !files::is_outdated(job.id, &stored, spec))
        && revisions::is_reusable(job, &context.state.places_of(context.rows, job.id), context.state.rules())
        && !context.batch_queries().is_outdated_for(job, spec.origin)
}

/// Returns the finished job that has done this revision's work. A live job with the key may still undo that work.
pub fn completed_job(context: &ApplyContext, spec: &Spec) -> Option<JobId> {
    let unique = spec.unique.as_ref().filter(|unique| context.state.job_with_unique_key(unique).is_none())?;
    let id = revisions::last_finished(&context.state.changes, context.rows, unique)?;
    let job = context.finished_job(id)?;
    is_up_to_date(context, &job, spec).then_some(id)
}

impl Predecessors {
    pub fn of(context: &ApplyContext, spec: &Spec) -> Self {
        let Some(unique) = spec.unique.as_ref().filter(|_| spec.revision.is_some()) else { return Self::default() };
        if !applies_to(spec) {
            let holder = context.state.job_with_unique_key(unique);
            return Self(Vec::from_iter(holder.filter(|id| reruns_failure(context, &context.state.live[id], spec))));
        }

        let finished = revisions::last_finished(&context.state.changes, context.rows, unique);
        Self(context.state.indexes.jobs_with_unique_key(unique).chain(finished).collect())
    }

    /// Returns the jobs with the spec's key that a list has replaced or is about to replace, and that have a lease.
    pub fn still_running(context: &ApplyContext, spec: &Spec) -> Self {
        let state = &*context.state;
        let Some(unique) = spec.unique.as_ref().filter(|_| state.rules().dependencies_follow_repairs) else {
            return Self::default();
        };

        let holder = state.job_with_unique_key(unique);
        let is_stopping =
            |job: &Job| job.lease().is_some() && (Some(job.id) == holder || job.extras().replaced_by.is_some());
        Self(state.indexes.jobs_with_unique_key(unique).filter(|id| is_stopping(&state.live[id])).collect())
    }

    /// Checks that the request may replace these jobs.
    pub fn check(&self, context: &ApplyContext, spec: &Spec) -> Result<(), Refusal> {
        for id in &self.0 {
            let found = context.find_unchecked(*id);
            context.check_key_holder(found.as_ref().map(|found| found.job()))?;
            context.check_change(*id)?;
            if applies_to(spec) {
                other_work::check_tenant(context, *id, Some(spec))?;
            }
        }

        // A plan gives each directory its own keys, but two projects can plan before either has a job.
        if let Some(own) = spec.key_directory().filter(|_| applies_to(spec))
            && let Some(&id) = self.0.iter().max()
            && context.spec(id).is_some_and(|old| old.key_directory().is_some_and(|other| other != own))
        {
            return Err(StateCause::KeyOfOtherDirectory { id }.into());
        }
        Ok(())
    }

    /// Makes the successor wait for the jobs that need time to stop. These dependencies are not in its spec, because
    /// they are not inputs.
    pub fn add_waits(&self, context: &ApplyContext, dependencies: Box<[Dependency]>) -> Box<[Dependency]> {
        let live = self.0.iter().filter_map(|id| context.live_job(*id));
        let stopping = live.filter(|job| job.lease().is_some() || job.has_steps());

        let mut dependencies = dependencies.into_vec();
        dependencies.extend(stopping.map(|job| Dependency {
            op: 0,
            on: job.id,
            accept: FinalStatuses::ANY,
            outcome: None,
        }));
        dependencies.into()
    }

    pub fn pass_on_stream_files(&self, context: &mut ApplyContext, successor: JobId, spec: &Spec) {
        self.0.iter().for_each(|id| stream_files::pass_on(context, *id, successor, spec));
    }

    /// Call this after the successor was created.
    pub fn replace(self, context: &mut ApplyContext, successor: JobId) {
        if self.0.iter().any(|id| passes_hold_on(context, *id, successor)) {
            hold::suspend(context, AuthorizedJob::system(successor), Some("the job that it replaces was on hold"));
        }

        if let Some(newest) = self.0.iter().max() {
            context.batches().pass_submitters_to(*newest, successor);
        }
        for id in self.0 {
            context.batches().pass_row_to(id, successor);
            context.hand_over_steps(id);
            cancel::stop(context, id, &resubmitted_list::replacement_reason(successor));
        }
    }
}

/// New inputs don't lift a hold. A new revision or an edited file does, because it is the usual answer to a failure
/// limit.
fn passes_hold_on(context: &ApplyContext, id: JobId, successor: JobId) -> bool {
    let is_same_work =
        |(old, new): (Arc<Spec>, Arc<Spec>)| old.revision == new.revision && !new.has_changed_files(&old);
    context.state.rules().keyed_work_converges
        && context.live_job(id).is_some_and(Job::is_on_hold)
        && context.live_job(successor).is_some()
        && context.spec(id).zip(context.spec(successor)).is_some_and(is_same_work)
}
