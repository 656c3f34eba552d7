//! Gives a continuation the options of the job that it continues.
//!
//! Both structs are written out in full, so that a new field does not compile until it has a rule here.

use std::collections::BTreeSet;

use raftq_types::{
    command::StatedOption,
    job::{FailureRule, RunPolicy, Spec},
};

/// The sources of a continuation's options.
struct Sources<'a> {
    new: &'a Spec,
    stated: &'a BTreeSet<StatedOption>,
    old: &'a Spec,
    /// The source of the options that describe a kind of work. It is `new` if the continuation has another kind.
    same_kind: &'a Spec,
}

/// Returns the old spec, with the ops and the options that the handler has stated in `new`.
pub fn continue_spec(old: &Spec, new: Spec, stated: &BTreeSet<StatedOption>) -> Spec {
    let has_same_kind = old.ops.last().map(|op| &op.kind) == new.ops.first().map(|op| &op.kind);
    let sources = Sources { new: &new, stated, old, same_kind: if has_same_kind { old } else { &new } };

    let mut policy = sources.policy();
    if has_same_kind && let Some(limit_ms) = old.policy.time_limits_ms.get(&(old.ops.len().saturating_sub(1) as u32)) {
        policy.time_limits_ms.entry(0).or_insert(*limit_ms);
    }

    Spec {
        // The queue selects the workers, and those of the old kind may not know another kind.
        queue: sources.for_kind(StatedOption::Queue).queue.clone(),
        needs: new.needs.or(sources.same_kind.needs),
        resources: sources.for_kind(StatedOption::Resources).resources.clone(),
        limits: sources.for_work(StatedOption::Limits).limits.clone(),
        rates: sources.for_work(StatedOption::Limits).rates.clone(),
        keep_output: sources.for_work(StatedOption::KeepOutput).keep_output,
        policy,
        name: new.name.or_else(|| old.name.clone()),
        meta: new.meta.or_else(|| old.meta.clone()),
        comment: new.comment.or_else(|| old.comment.clone()),
        environment: old.environment,
        failure_job: new.failure_job.or_else(|| old.failure_job.clone()),

        // These describe one job or one submission.
        ops: new.ops,
        when: new.when,
        batch_name: new.batch_name,
        on_conflict: new.on_conflict,
        unique_until_start: new.unique_until_start,
        origin: new.origin,

        // These are inherited as by any child.
        priority: new.priority,
        reasons: new.reasons,
        submitted_by: new.submitted_by,
        parent: new.parent,
        tenant: new.tenant,
        forced_user: new.forced_user,
        token: new.token,
        grant: new.grant,

        // The handover passes these on, because they identify the work.
        groups: new.groups,
        unique: new.unique,
        index: new.index,
        params: new.params,
        schedule: new.schedule,
        slot: new.slot,
        files: new.files,
        revision: new.revision,
        table: new.table,
        key: new.key,
    }
}

impl Sources<'_> {
    fn policy(&self) -> RunPolicy {
        let new = &self.new.policy;
        let old = &self.old.policy;
        let same_kind = &self.same_kind.policy;
        let action = self.for_work(StatedOption::OnFailure).policy.on_failure.action();
        let backoff = &self.for_kind(StatedOption::Backoff).policy;

        RunPolicy {
            on_failure: FailureRule::new(action, new.on_failure.command().or(old.on_failure.command()).cloned()),
            rerun_on_loss: self.for_work(StatedOption::RerunOnLoss).policy.rerun_on_loss,
            lost_limit: self.for_work(StatedOption::LostLimit).policy.lost_limit,
            lease_ms: self.for_work(StatedOption::Lease).policy.lease_ms,
            max_fails: new.max_fails.or(old.max_fails),

            retries: self.for_kind(StatedOption::Retries).policy.retries,
            backoff_base_ms: backoff.backoff_base_ms,
            backoff_cap_ms: backoff.backoff_cap_ms,
            no_retry_after_ms: new.no_retry_after_ms.or(same_kind.no_retry_after_ms),
            needs_override: self.for_kind(StatedOption::NeedsOverride).policy.needs_override,
            resource_group: new.resource_group.clone().or_else(|| same_kind.resource_group.clone()),
            grace_ms: new.grace_ms.or(same_kind.grace_ms),

            // These are keyed by the positions of the new ops.
            time_limits_ms: new.time_limits_ms.clone(),
            start_deadlines_ms: new.start_deadlines_ms.clone(),
        }
    }

    /// Returns the source of an option that holds for the entire workflow.
    fn for_work(&self, option: StatedOption) -> &Spec {
        if self.stated.contains(&option) { self.new } else { self.old }
    }

    fn for_kind(&self, option: StatedOption) -> &Spec {
        if self.stated.contains(&option) { self.new } else { self.same_kind }
    }
}
