//! Turns a claimed job into a lease for the holder and a task for the runner.

use raftq_api::{Body, ClaimedJob};
use raftq_common::clock::boottime::Boottime;

use crate::{
    ClusterAccess, RunPermit, Task,
    leases::{LeaseGrant, actions},
};

/// Returns `None` if the cluster granted a job without a lease or an op, which no version does.
pub fn to_grant(claimed: &ClaimedJob) -> Option<LeaseGrant> {
    let op = claimed.op.as_ref()?;
    Some(LeaseGrant {
        job: claimed.job.id,
        op: op.index,
        lease: claimed.lease?,
        attempt: op.attempts + u32::from(!claimed.started),
        needs: claimed.job.needs.unwrap_or_default().into(),
    })
}

/// Builds the runner's task. `cluster` is the connection information that the command receives.
pub fn to_task(claimed: ClaimedJob, grant: LeaseGrant, cluster: ClusterAccess, until: Boottime) -> Task {
    let op = claimed.op.unwrap_or_default();
    let args = match (op.args, op.body) {
        (Some(args), _) => args.get().to_owned(),
        (None, Some(Body::Text(text))) => text.into(),
        // No kind that this worker runs has binary arguments. The runner reports the error.
        (None, Some(Body::Binary(_)) | None) => String::new(),
    };

    Task {
        job: grant.job,
        op: grant.op,
        attempt: grant.attempt,
        lease: grant.lease,
        kind: op.kind.to_string(),
        args,
        environment: claimed.job.environment.as_deref().map(|environment| environment.get().to_owned()),
        cluster,
        needs_credential: claimed.needs_credential,
        checkpoint: claimed.job.checkpoint.as_deref().map(|json| actions::checkpoint_to_bytes(json.get())),
        results: actions::encode_earlier_results(&claimed.job.results),
        keep_output: claimed.job.keep_output,
        replaces_stdout: op.replaces_stdout,
        declared_outputs: op.declared_outputs,
        needs_ram_mb: grant.needs.ram_mb,
        grace_ms: claimed.job.grace_ms,
        scheduled_at: claimed.job.scheduled_at,
        permit: RunPermit::Lease(until),
    }
}
