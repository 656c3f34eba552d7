//! A unique key never joins different work (docs/reference/jobs.md, Unique keys).

use std::sync::Arc;

use raftq_types::{
    command::BatchItem,
    ids::JobId,
    job::{OnConflict, OpSpec, Origin, Spec, Status},
    refusal::{Refusal, StateCause},
    spec::derived_key::{is_derived, key_of_tenant},
};

use super::{Model, job::Job};

impl Model {
    /// A derived key belongs to the tenant that has used it first. Every other tenant has its own version of the key.
    pub(super) fn separate_tenants(&self, jobs: &[BatchItem]) -> Vec<BatchItem> {
        let mut separated: Vec<BatchItem> = Vec::new();
        for job in jobs {
            separated.push(job.clone().map(|spec| match self.own_key(&spec, &separated) {
                Some(key) => Arc::new(Spec { unique: Some(key), ..Spec::clone(&spec) }),
                None => spec,
            }));
        }
        separated
    }

    fn own_key(&self, spec: &Spec, earlier: &[BatchItem]) -> Option<Arc<str>> {
        let is_rerun = |spec: &Spec| matches!(spec.origin, Some(Origin::Rerun(_)));
        let key = spec.unique.as_ref().filter(|key| is_derived(key) && !is_rerun(spec))?;
        let own = key_of_tenant(key, self.explicit_tenant(spec));
        let is_other = |other: &Spec| self.explicit_tenant(other) != self.explicit_tenant(spec);

        let first = earlier.iter().flatten().find(|other| other.unique == spec.unique && !is_rerun(other));
        let needs_own = match self.job_with_key(key) {
            Some(job) => is_other(&job.spec),
            None => first.is_some_and(|first| is_other(first)) || self.job_with_key(&own).is_some(),
        };
        needs_own.then_some(own)
    }

    /// The live job, or else the first success, or else the first job.
    fn job_with_key(&self, key: &Arc<str>) -> Option<&Job> {
        let jobs = || self.jobs.values().filter(|job| job.spec.unique.as_ref() == Some(key));
        let success = jobs().find(|job| job.status() == Status::Success && !self.inputs.forgotten.contains(&job.id));
        self.holder_of(Some(key)).map(|id| &self.jobs[&id]).or(success).or_else(|| jobs().next())
    }

    /// The newest live job with the spec's key. A user's kinds have separate keys, unless the work must not repeat.
    pub(super) fn holder_for(&self, new: &Spec, default: OnConflict) -> Option<JobId> {
        let is_once = new.on_conflict.unwrap_or(default) == OnConflict::SkipSucceeded || !new.policy.rerun_on_loss;
        let is_separate = |old: &Spec| {
            !is_once
                && is_other_kind(old, new)
                && self.user_of(old) == self.user_of(new)
                && !self.is_other_tenant(old, new)
        };
        let holders = self.live().filter(|job| new.unique.is_some() && job.spec.unique == new.unique);
        holders.filter(|job| !is_separate(&job.spec)).map(|job| job.id).max()
    }

    /// Rejects a spec that job `id` would stand for, or be replaced by, although it is other work.
    pub(super) fn check_same_work(&self, id: JobId, new: &Spec, policy: OnConflict) -> Result<(), Refusal> {
        let job = &self.jobs[&id];
        let old = &job.spec;
        let is_changed = is_work_changed(old, new);
        let has_secrets = new.environment.is_some() && !has_derived_key(new);
        let is_stuck = job.has_failed()
            && !matches!(policy, OnConflict::Keep | OnConflict::Replace)
            && (job.is_unrepeatable() || old.ops.len() != new.ops.len());
        let cause = if self.is_other_tenant(old, new) {
            StateCause::KeyOfOtherTenant { id }
        } else if is_other_kind(old, new) {
            StateCause::KeyOfOtherKind { id }
        } else if (is_changed || has_secrets) && self.user_of(old) != self.user_of(new) {
            StateCause::KeyOfOtherUser { id }
        } else if is_changed && self.explicit_tenant(old) != self.explicit_tenant(new) {
            StateCause::KeyOfOtherTenant { id }
        } else if is_stuck && (is_changed || new.on_conflict.is_some() && !job.is_retried_by(policy)) {
            StateCause::KeyOfFailedJob { id }
        } else {
            return Ok(());
        };
        Err(cause.into())
    }

    pub(super) fn check_same_tenant_and_kind(&self, first: &Spec, new: &Spec) -> Result<(), Refusal> {
        let is_other_work = is_work_changed(first, new) && self.explicit_tenant(first) != self.explicit_tenant(new);
        if self.is_other_tenant(first, new) || is_other_kind(first, new) || is_other_work {
            return Err(StateCause::KeyOfOtherLine.into());
        }
        Ok(())
    }

    fn is_other_tenant(&self, old: &Spec, new: &Spec) -> bool {
        self.explicit_tenant(old).zip(self.explicit_tenant(new)).is_some_and(|(a, b)| a != b)
    }

    /// Call this after a submission has changed a job's spec.
    pub(super) fn drop_outdated_checkpoint(&mut self, id: JobId, old: &Spec) {
        let job = self.job_mut(id);
        if !job.status().is_final() && is_op_changed(old, &job.spec, job.current()) {
            job.checkpoint = None;
        }
    }

    fn explicit_tenant<'a>(&self, spec: &'a Spec) -> Option<&'a str> {
        spec.tenant.as_deref().filter(|tenant| *tenant != self.user_of(spec))
    }

    fn user_of<'a>(&'a self, spec: &'a Spec) -> &'a str {
        spec.submitted_by.as_deref().unwrap_or(&self.principal)
    }
}

fn has_derived_key(spec: &Spec) -> bool {
    spec.unique.as_deref().is_some_and(is_derived)
}

fn is_other_kind(old: &Spec, new: &Spec) -> bool {
    let kinds = |spec: &Spec| {
        let mut kinds: Vec<Arc<str>> = spec.ops.iter().map(|op| op.kind.clone()).collect();
        kinds.dedup();
        kinds
    };
    !has_derived_key(new) && kinds(old) != kinds(new)
}

fn is_work_changed(old: &Spec, new: &Spec) -> bool {
    old.ops.len() != new.ops.len() || (0..old.ops.len()).any(|op| is_op_changed(old, new, op))
}

fn is_op_changed(old: &Spec, new: &Spec, op: usize) -> bool {
    let work = |spec: &Spec| {
        let OpSpec { kind, payload, .. } = spec.ops[op].clone();
        (kind, payload, spec.environment)
    };
    !has_derived_key(new) && work(old) != work(new)
}
