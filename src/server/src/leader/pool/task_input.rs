//! Reads the inputs of a granted op's command from the job's rows.

use raftq_core::{
    State,
    query::stream_files,
    rows::{RowReader, SubmittedSpec, TypedRows, keys},
};
use raftq_types::{access::job_credential::JobLease, ids::WallMs, job::Payload};
use raftq_worker::{
    ClusterAccess, RunPermit, Task,
    leases::{
        LeaseGrant,
        actions::{checkpoint_to_bytes, encode_earlier_results},
    },
};

use super::ResultSerializer;

pub struct TaskInput {
    kind: String,
    args: String,
    environment: Option<String>,
    needs_credential: bool,
    keep_output: bool,
    replaces_stdout: bool,
    declared_outputs: Vec<String>,
    grace_ms: Option<u64>,
    scheduled_at: WallMs,
    checkpoint: Option<Vec<u8>>,
    results: Option<String>,
}

impl TaskInput {
    /// `None` if the job has been deleted, and its rows with it.
    pub fn read(
        state: &State,
        rows: &dyn RowReader,
        grant: LeaseGrant,
        write_result: ResultSerializer,
    ) -> Option<Self> {
        let SubmittedSpec { spec, submitted_at } = rows.read(keys::Spec(grant.job))?;
        let op = spec.ops.get(usize::try_from(grant.op).ok()?)?;

        let checkpoint = rows.read(keys::Checkpoint(grant.job)).map(|json| checkpoint_to_bytes(&json.0));
        let earlier_results: Vec<_> =
            (0..grant.op).map(|op| write_result(&rows.read(keys::Result(grant.job, op))?)).collect();
        let environment = spec.environment.and_then(|digest| rows.read(keys::Environment(digest)));

        Some(Self {
            kind: op.kind.to_string(),
            args: args(&op.payload),
            environment: environment.map(|json| json.0.into()),
            needs_credential: !spec.is_cluster_notification()
                && state.credential_key(JobLease { job: grant.job, lease: grant.lease }).is_ok(),
            keep_output: spec.keep_output,
            replaces_stdout: stream_files::replaces_stdout(rows, grant.job, &spec, grant.op),
            declared_outputs: stream_files::declared_outputs(&spec, op),
            grace_ms: spec.policy.grace_ms,
            scheduled_at: spec.scheduled_at(submitted_at.clocks.wall),
            checkpoint,
            results: encode_earlier_results(&earlier_results),
        })
    }

    /// `cluster` tells the command how to connect to the cluster.
    pub fn into_task(self, grant: LeaseGrant, cluster: ClusterAccess) -> Task {
        Task {
            job: grant.job,
            op: grant.op,
            attempt: grant.attempt,
            lease: grant.lease,
            kind: self.kind,
            args: self.args,
            environment: self.environment,
            cluster,
            needs_credential: self.needs_credential,
            checkpoint: self.checkpoint,
            results: self.results,
            keep_output: self.keep_output,
            replaces_stdout: self.replaces_stdout,
            declared_outputs: self.declared_outputs,
            needs_ram_mb: grant.needs.ram_mb,
            grace_ms: self.grace_ms,
            scheduled_at: Some(self.scheduled_at),
            permit: RunPermit::Leadership,
        }
    }
}

fn args(payload: &Payload) -> String {
    match payload {
        Payload::Args(json) => json.0.to_string(),
        Payload::Text(text) => text.to_string(),
        // No kind that runs here has binary arguments. The runner reports the mistake.
        Payload::Binary(_) => String::new(),
    }
}
