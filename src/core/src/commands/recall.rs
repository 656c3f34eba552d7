//! Recalls prefetched jobs for a hold or a cancellation.
//!
//! A prefetched job may have begun without the cluster knowing. The request is therefore stored on the lease, and takes
//! effect when the lease ends (docs/about/guarantees.md, P4).

use raftq_types::{
    applied::Effect,
    feature_level::Rules,
    job::{Job, Lease, LeasePhase},
};

use crate::{
    commands::lease::touch::current_lease,
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob},
};

pub fn can_recall(rules: &Rules, job: &Job) -> bool {
    rules.recalls && job.lease_phase() == Some(LeasePhase::Prefetched)
}

/// Sets one of the lease's flags and asks its holder to return the job.
pub fn recall(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    flag: fn(&mut Lease) -> &mut bool,
    reason: Option<&str>,
) {
    let principal = context.principal.clone();
    let lease = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        let lease = current_lease(job);
        *flag(lease) = true;
        lease.id
    });
    context.emit(Effect::Recall { job: target.id(), lease });
}
