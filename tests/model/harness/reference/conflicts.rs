//! What a submission does if its unique key is taken (docs/guides/deduplication.md, Unique keys).

use std::sync::Arc;

use raftq_types::{
    applied::{JobBrief, SubmitOutcome},
    command::JobEdit,
    ids::JobId,
    job::{JobRef, OnConflict, Spec},
    refusal::{Refusal, StateCause},
};

use super::{
    Model,
    job::{Job, OpStatus},
};

impl Job {
    /// Whether this live job keeps a spec with the same key from creating a new job.
    pub(super) fn blocks(&self, new: &Spec, policy: OnConflict) -> bool {
        let has_started = self.leased_op().is_some() || self.started_at.is_some() || self.has_failed();
        let is_released = has_started && (new.unique_until_start || policy == OnConflict::Replace);
        let may_repeat = new.schedule.is_some() || !self.is_unrepeatable();
        !(is_released || (policy == OnConflict::AddIfFailed && self.is_retryable() && may_repeat))
    }

    /// An old payload must not run after the new one.
    pub(super) fn end_if_superseded(&mut self) {
        if self.superseded_by.is_none() || self.status().is_final() {
            return;
        }
        let op = &self.ops[self.current()];
        if op.status == OpStatus::Queued && op.last.is_some() && self.wait.suspension.is_none() {
            self.replaced_by = self.superseded_by;
            self.end_unfinished(&OpStatus::Canceled);
        }
    }

    /// A lost job that must not run twice is left for an operator.
    fn is_retryable(&self) -> bool {
        self.has_failed() && !self.is_in_doubt()
    }

    pub(super) fn is_retried_by(&self, policy: OnConflict) -> bool {
        let applies = matches!(policy, OnConflict::SkipSucceeded | OnConflict::RetryFailed);
        applies && self.has_failed() && !self.is_unrepeatable()
    }

    /// Returns the job's spec with the settings of a new spec that has as many ops. The finished ops, dependencies,
    /// groups, start time, submitter and reasons stay unchanged.
    pub(super) fn with_settings(&self, new: &Spec) -> Option<Spec> {
        let mut spec = Spec::clone(&self.spec);
        for ((op, new), state) in spec.ops.iter_mut().zip(&new.ops).zip(&self.ops) {
            if state.status == OpStatus::Queued {
                op.kind = new.kind.clone();
                op.payload = new.payload.clone();
                op.priority = new.priority;
            }
        }
        let Spec { ops, groups, reasons, batch_name, when, submitted_by, parent, tenant, schedule, .. } = spec;
        let tenant = new.tenant.clone().or(tenant);
        let new = Spec { schedule, ..without_conflict_options(new) };
        let is_same_length = ops.len() == new.ops.len();
        is_same_length.then_some(Spec { ops, groups, reasons, batch_name, when, submitted_by, parent, tenant, ..new })
    }

    pub(super) fn replacement(&self, new: &Spec) -> Result<Spec, Refusal> {
        let keeps_dependencies = new.awaited().next().is_none() || new.awaited().eq(self.spec.awaited());
        let spec =
            self.with_settings(new).filter(|_| keeps_dependencies).ok_or(StateCause::NotReplaceable { id: self.id })?;
        Ok(Spec { when: new.when, ..spec })
    }
}

/// These options apply only to the submission, so a job does not store them.
pub fn without_conflict_options(spec: &Spec) -> Spec {
    Spec { on_conflict: None, unique_until_start: false, origin: None, ..spec.clone() }
}

impl Model {
    /// Returns the started job whose key a new job with this spec takes.
    pub(super) fn superseded_by(&self, new: &Spec) -> Option<JobId> {
        let holder = self.holder_for(new, OnConflict::Replace).filter(|_| new.on_conflict == Some(OnConflict::Replace));
        holder.filter(|id| !new.awaited().any(|on| *on == JobRef::Id(*id)))
    }

    pub(super) fn supersede(&mut self, id: JobId, successor: JobId) {
        self.job_mut(id).superseded_by = Some(successor);
        self.changed(id);
        self.hand_over_dependents(id);
        self.check_changed_jobs();
    }

    /// Applies an edit that a client sent. A different start time is measured from now.
    pub(super) fn edit_and_reschedule(&mut self, id: JobId, edit: &JobEdit, needs: bool) -> Result<JobBrief, Refusal> {
        let before = self.job(id)?.spec.when;
        let brief = self.edit(id, edit, needs)?;
        self.check_changed_jobs();
        let job = &self.jobs[&id];
        if job.spec.when != before && !job.status().is_final() {
            self.respecify(id, Spec::clone(&job.spec))?;
        }
        Ok(brief)
    }

    /// Applies the policy to the job that holds the key.
    pub(super) fn resolve_conflict(
        &mut self,
        id: JobId,
        new: &Spec,
        policy: OnConflict,
    ) -> Result<SubmitOutcome, Refusal> {
        let job = &self.jobs[&id];
        if policy == OnConflict::Replace && !job.status().is_final() {
            self.respecify(id, job.replacement(new)?)?;
            return Ok(SubmitOutcome::Replaced);
        }
        if !job.is_retried_by(policy) {
            return Ok(SubmitOutcome::Existing);
        }

        // A job that cannot take the new settings is retried with its old ones.
        let spec = job.with_settings(new).filter(|spec| self.check_edit(id, spec).is_ok());
        self.respecify(id, Spec { when: new.when, ..spec.unwrap_or_else(|| Spec::clone(&job.spec)) }).ok();
        let outcome = self.requeue(id).map_or(SubmitOutcome::Existing, |_| SubmitOutcome::Retried);
        self.check_changed_jobs();
        Ok(outcome)
    }

    /// Gives a waiting job a spec whose start time is measured from now.
    fn respecify(&mut self, id: JobId, spec: Spec) -> Result<(), Refusal> {
        let start = self.start_time(spec.when);
        let now = self.now.cluster;
        let old = self.jobs[&id].spec.clone();
        if spec != *old {
            self.edit(id, &JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }, false)?;
            self.check_changed_jobs();
            self.drop_outdated_checkpoint(id, &old);
        }
        self.job_mut(id).deadlines_from = self.now.wall;

        let job = self.job_mut(id);
        job.wait.set_start(start);
        job.submitted_at = now;
        self.changed(id);
        self.check_changed_jobs();
        Ok(())
    }
}
