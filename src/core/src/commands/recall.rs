//! Recalls prefetched jobs for a hold or a cancellation.
//!
//! A prefetched job may have begun without the cluster knowing. The request is therefore stored on the lease, and takes
//! effect when the lease ends (docs/about/guarantees.md, P4).

use raftq_types::{
    applied::Effect,
    ids::JobId,
    job::{Lease, LeasePhase},
};

use crate::{
    commands::lease::touch::current_lease,
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob},
};

pub fn can_recall(context: &ApplyContext, id: JobId) -> bool {
    context.state.rules().recalls
        && context.live_job(id).and_then(|job| job.lease_phase()) == Some(LeasePhase::Prefetched)
}

/// Sets one of the lease's flags and asks its holder to return the job. Returns false if the flag was already set.
pub fn recall(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    flag: fn(&mut Lease) -> &mut bool,
    reason: Option<&str>,
) -> bool {
    let mut lease = context.live_job(target.id()).and_then(|job| job.lease()).expect("the job is prefetched").clone();
    if *flag(&mut lease) {
        return false;
    }
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        *flag(current_lease(job)) = true;
    });
    context.emit(Effect::Recall { job: target.id(), lease: lease.id });
    true
}
