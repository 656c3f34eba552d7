//! Describes granted jobs to the worker that claimed them.
//!
//! A claim's result in the log has only IDs and leases. The rest is read here, from a view that is at least as new. A
//! job that has been canceled and deleted in between is omitted, because its lease is gone too.

use std::sync::Arc;

use raftq_api::{Body, ClaimedJob, ClaimedOp, ClaimedSummary, NeedsSpec, to_amounts};
use raftq_core::{
    State,
    query::stream_files,
    rows::{RowReader, TypedRows, keys},
};
use raftq_raft::{ReadGuard, StateView};
use raftq_types::{
    applied::ClaimGrant,
    ids::{JobId, WallMs},
    job::{Job, LeasePhase, Needs, Payload, Spec, StartTime},
    refusal::Refusal,
};

use super::{
    read,
    step_history::{HistoryReader, describe_final_run},
    steps,
};
use crate::views::stored_json::stored_value;

/// The part of [`raftq_api::JobParts`] that a grant needs.
struct GrantParts {
    job: Job,
    needs: Needs,
    /// Absent unless the spec is in memory.
    spec: Option<Arc<Spec>>,
}

/// Describes the results of a claim. If the claim listed job IDs, `named_ids` holds them, and the results follow that
/// order.
pub fn describe_grants(
    view: &StateView,
    history: HistoryReader,
    named_ids: &[JobId],
    grants: Vec<Result<ClaimGrant, Refusal>>,
) -> Vec<ClaimedJob> {
    let (rows, mut jobs) = view.with_state(|reading| {
        let jobs: Vec<_> = grants.iter().map(|grant| read_live(reading, grant.as_ref().ok()?.job)).collect();
        (Arc::clone(reading.rows()), jobs)
    });

    let mut described = Vec::with_capacity(grants.len());
    for (position, (grant, parts)) in grants.into_iter().zip(&mut jobs).enumerate() {
        let claimed = match grant {
            Ok(claimed) => claimed,
            Err(refusal) => {
                described.push(rejected_job(named_ids.get(position).copied().unwrap_or_default(), &refusal));
                continue;
            }
        };

        // Finished jobs come from disk, so they are read after the state lock is released.
        if parts.is_none() {
            *parts = read_finished(&*rows, claimed.job);
        }
        if let Some(parts) = parts
            && let Some(grant) = granted_job(&*rows, history, &claimed, parts)
        {
            described.push(grant);
        }
    }
    described
}

/// Returns the cluster time since the oldest of these leases began. A lease that has ended is infinitely old.
pub fn oldest_lease_ms(state: &State, grants: &[Result<ClaimGrant, Refusal>]) -> u64 {
    let age_ms = |grant: &ClaimGrant| {
        let lease = state.job(grant.job)?.lease().filter(|lease| lease.id == grant.lease)?;
        Some(state.position().clocks.cluster.after(lease.length_ms).0.saturating_sub(lease.deadline?.0))
    };
    grants.iter().flatten().map(|grant| age_ms(grant).unwrap_or(u64::MAX)).max().unwrap_or(0)
}

/// Estimates the size of the response that describes these grants.
pub fn granted_bytes(state: &State, grants: &[Result<ClaimGrant, Refusal>]) -> usize {
    let jobs = grants.iter().flatten().filter_map(|grant| state.job(grant.job));
    jobs.map(Job::grant_bytes).sum::<u64>() as usize
}

fn read_live(reading: &ReadGuard<'_>, id: JobId) -> Option<GrantParts> {
    let job = reading.state().job(id)?;
    Some(GrantParts { needs: reading.state().needs(job), spec: reading.recent_spec(id), job: job.clone() })
}

fn read_finished(rows: &dyn RowReader, id: JobId) -> Option<GrantParts> {
    let parts = read::read_finished_job(rows, id)?;
    Some(GrantParts { job: parts.job, needs: parts.needs, spec: parts.spec })
}

fn granted_job(
    rows: &dyn RowReader,
    history: HistoryReader,
    claimed: &ClaimGrant,
    parts: &GrantParts,
) -> Option<ClaimedJob> {
    let spec = parts.spec.clone().or_else(|| read::stored_spec(rows, claimed.job))?;

    let mut grant = ClaimedJob {
        ok: true,
        job: job_summary(rows, history, claimed, parts, &spec),
        op: Some(claimed_op(rows, claimed, &spec)?),
        lease: Some(claimed.lease),
        lease_ms: Some(claimed.lease_ms),
        started: parts.job.lease().is_some_and(|lease| lease.id == claimed.lease)
            && parts.job.lease_phase() != Some(LeasePhase::Reserved),
        error: None,
        schedule: spec.schedule.clone(),
        replay: None,
        needs_credential: !spec.is_cluster_notification()
            && parts.job.lease().is_some_and(|lease| lease.holder.credential_key.is_some()),
    };
    if grant.job.step_outcomes {
        grant.replay = Some(history.replay_state(rows, &parts.job));
    }
    Some(grant)
}

fn job_summary(
    rows: &dyn RowReader,
    history: HistoryReader,
    claimed: &ClaimGrant,
    parts: &GrantParts,
    spec: &Spec,
) -> ClaimedSummary {
    let results = (0..claimed.op).map(|op| raftq_api::result_value(&rows.read(keys::Result(claimed.job, op))?));
    // Only an earlier lease can have left a checkpoint.
    let checkpoint = parts.job.had_leases().then(|| rows.read(keys::Checkpoint(claimed.job))).flatten();
    let environment = spec.environment.and_then(|digest| rows.read(keys::Environment(digest)));
    let step_outcomes = parts.job.lease().is_some_and(|lease| lease.holder.step_outcomes);

    ClaimedSummary {
        id: claimed.job,
        queue: Some(parts.job.shape.queue.clone()),
        name: spec.name.clone(),
        priority: Some(parts.job.priority().into()),
        groups: spec.groups.iter().cloned().collect(),
        needs: Some(NeedsSpec::from(parts.needs)),
        meta: spec.meta.as_ref().map(stored_value),
        checkpoint: checkpoint.as_ref().map(stored_value),
        results: results.collect(),
        keep_output: spec.keep_output,
        environment: environment.as_ref().map(stored_value),
        resources: to_amounts(&parts.job.shape.resources),
        tenant: parts.job.shape.tenant.clone(),
        failures: parts.job.ops.get(claimed.op as usize).map(|op| op.runs().retries_used),
        retries: Some(parts.job.policy.retries),
        scheduled_at: Some(scheduled_at(rows, &parts.job, spec)),
        grace_ms: parts.job.policy.grace_ms,
        steps: if step_outcomes {
            history.read_for_grant(rows, &parts.job)
        } else {
            steps::granted_steps(rows, &parts.job)
        },
        step_outcomes,
        last_attempt: step_outcomes && parts.job.is_last_attempt(),
        final_run: parts.job.final_run().map(describe_final_run),
        gpus: parts.job.lease().filter(|lease| lease.id == claimed.lease).map_or_default(|lease| lease.gpus.clone()),
    }
}

pub fn scheduled_at(rows: &dyn RowReader, job: &Job, spec: &Spec) -> WallMs {
    let has_delay = matches!(spec.when, StartTime::Delay(_));
    spec.scheduled_at(if has_delay { last_submitted_at(rows, job) } else { job.received_at })
}

/// A submission that replaces a job restarts its delay, and only the spec's row has that time.
fn last_submitted_at(rows: &dyn RowReader, job: &Job) -> WallMs {
    let stored = rows.read(keys::Spec(job.id));
    stored.map_or(job.received_at, |stored| stored.submitted_at.clocks.wall.max(job.received_at))
}

fn claimed_op(rows: &dyn RowReader, claimed: &ClaimGrant, spec: &Spec) -> Option<ClaimedOp> {
    let op = spec.ops.get(claimed.op as usize)?;
    let (args, body) = match &op.payload {
        Payload::Args(args) => (Some(stored_value(args)), None),
        Payload::Text(text) => (None, Some(Body::Text(text.clone()))),
        Payload::Binary(bytes) => (None, Some(Body::Binary(bytes.to_vec()))),
    };
    let timeout_ms = spec.policy.time_limits_ms.get(&claimed.op).copied();
    let replaces_stdout = stream_files::replaces_stdout(rows, claimed.job, spec, claimed.op);

    Some(ClaimedOp {
        index: claimed.op,
        kind: op.kind.clone(),
        args,
        body,
        attempts: claimed.attempts,
        timeout_ms,
        replaces_stdout,
        declared_outputs: stream_files::declared_outputs(spec, op),
    })
}

fn rejected_job(id: JobId, refusal: &Refusal) -> ClaimedJob {
    let job = ClaimedSummary { id, ..ClaimedSummary::default() };
    ClaimedJob { ok: false, job, error: Some(refusal.into()), ..Default::default() }
}
