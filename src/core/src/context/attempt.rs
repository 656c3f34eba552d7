//! Records attempts, enforces a job's size limit, and handles failed attempts (docs/reference/scheduling.md, Retries).

use raftq_types::{
    command::FinishReport,
    fail_reason,
    ids::{ClusterMs, JobId, WallMs},
    job::{Attempt, Job, NotBefore, OnFailure, PRECEDING_OP, Reason, Suspension, WaitState},
    limits::{self, OUTPUT_OMITTED},
    refusal::{Refusal, StateCause},
    workflow::FinalRun,
};

use crate::{
    context::{job_log, writer::JobRowWriter},
    rows::keys,
};

/// How often a lost final run is granted again, if the job's loss limit is lower.
const LOST_FINAL_RUNS_MIN: u32 = 2;

/// A loss after a run of this length is not attributed to the job, and resets the count of earlier losses.
const LONG_RUN_MS: u64 = 86_400_000;

/// Records the current op's attempt. Must be called while the op still has its lease.
///
/// If the op never ran, the attempt has number 0 and is stored only for its failure reason.
pub fn record(job: &mut Job, writer: &mut JobRowWriter, reason: Option<&str>, report: &FinishReport) {
    let op = job.current();
    let lease = job.ops[op].status.lease().expect("an attempt is recorded before its lease ends");
    let runs = job.ops[op].runs();
    let has_run = runs.exec_at.time().is_some();

    let attempt = Attempt {
        number: if has_run { runs.attempts } else { 0 },
        lease: lease.id,
        worker: lease.holder.worker.clone(),
        host: lease.holder.host.clone(),
        pid: lease.holder.pid,
        started_at: runs.exec_at.time(),
        ended_at: Some(writer.clocks.wall),
        exit_code: report.exit_code,
        fail_reason: reason.map(Into::into),
        error: report.error.clone(),
        wall_ms: report.wall_ms,
        cpu_ms: report.cpu_ms,
        peak_ram_mb: report.peak_ram_mb,
        stdout: report.stdout.clone(),
        stderr: report.stderr.clone(),
        shell: report.shell.clone(),
        signal: report.facts.signal,
        process_started: report.facts.process_started.filter(|_| reason.is_some()),
        gpus: lease.gpus.clone(),
        summary: report.summary.clone(),
    };

    writer.recorded_lease = Some(lease.id);
    put(job, writer, op, attempt);
}

/// Records why an op that was never leased failed. The record is stored as an attempt.
pub fn record_without_lease(job: &mut Job, writer: &mut JobRowWriter, op: usize, reason: &str, error: Option<&str>) {
    let attempt = Attempt {
        ended_at: Some(writer.clocks.wall),
        fail_reason: Some(reason.into()),
        error: error.map(Into::into),
        ..Attempt::default()
    };
    put(job, writer, op, attempt);
}

fn put(job: &mut Job, writer: &mut JobRowWriter, op: usize, mut attempt: Attempt) {
    // An op's attempts form a ring buffer. Evict the oldest attempt first to free space for the new outputs.
    let recorded = job.ops[op].runs().recorded;
    let key = keys::Attempt(job.id, op as u32, recorded % limits::ATTEMPTS_KEPT);
    if recorded >= limits::ATTEMPTS_KEPT {
        evict_attempt(job, writer, key.clone());
    }

    // Within the job's size limit, outputs take precedence over the log.
    fit_outputs(job, &mut attempt);
    job_log::drop_oldest(job, writer);

    job.ops[op].runs_mut().recorded = recorded.wrapping_add(1);
    writer.buffer_attempt(key, Box::new(attempt));
}

/// Adds an attempt's outputs to the job's size. Outputs that do not fit are replaced with [`OUTPUT_OMITTED`].
fn fit_outputs(job: &mut Job, attempt: &mut Attempt) {
    let bytes = output_bytes(attempt);
    if fits_size_limit(job, bytes) {
        return add_output_bytes(job, bytes);
    }
    for output in [&mut attempt.stdout, &mut attempt.stderr] {
        *output = output.as_ref().map(|_| OUTPUT_OMITTED.into());
    }
}

/// Subtracts the attempt that is about to be overwritten from the job's size, and deletes the record of its lease
/// holder.
fn evict_attempt(job: &mut Job, writer: &mut JobRowWriter, key: keys::Attempt) {
    let Some(evicted) = writer.read(key) else { return };
    if writer.rules.attempts_record_holder {
        writer.changes.delete(keys::WasHeldBy(job.id, evicted.lease.0));
    }

    let extras = job.extras_mut();
    extras.output_bytes = extras.output_bytes.saturating_sub(output_bytes(&evicted) as u32);
}

fn output_bytes(attempt: &Attempt) -> u64 {
    let outputs = [&attempt.stdout, &attempt.stderr].into_iter().flatten();
    outputs.filter(|output| &***output != OUTPUT_OMITTED).map(|output| output.len() as u64).sum()
}

/// Returns whether this many bytes of results and outputs fit the job's size limit. Log lines are ignored, because they
/// are dropped as needed.
pub fn fits_size_limit(job: &Job, bytes: u64) -> bool {
    u64::from(job.spec_bytes) + u64::from(job.extras().output_bytes) + bytes <= limits::JOB_TOTAL_BYTES_MAX
}

pub fn too_large() -> Refusal {
    StateCause::JobTooLarge { max: limits::JOB_TOTAL_BYTES_MAX }.into()
}

/// Returns whether a replacement spec of this size fits the job's size limit.
pub fn spec_fits_size_limit(job: &Job, bytes: usize) -> bool {
    bytes as u64 + u64::from(job.extras().output_bytes) <= limits::JOB_TOTAL_BYTES_MAX
}

/// Sets the size of the job's spec, and drops log lines if the job becomes too large. The caller must have checked that
/// the spec fits.
pub fn set_spec_bytes(job: &mut Job, writer: &mut JobRowWriter, bytes: usize) {
    job.spec_bytes = u32::try_from(bytes).expect("the size of a spec was checked");
    job_log::drop_oldest(job, writer);
}

/// Adds results and outputs to the job's size. The caller must have checked that they fit. Recording the attempt drops
/// log lines if the job becomes too large.
pub fn add_output_bytes(job: &mut Job, bytes: u64) {
    if bytes > 0 {
        job.extras_mut().output_bytes += u32::try_from(bytes).expect("the job had room for it");
    }
}

/// Appends a reason. Only the latest [`limits::REASONS_KEPT`] reasons are retained.
pub fn append_reason(job: &mut Job, writer: &mut JobRowWriter, source: &str, text: &str) {
    let count = job.extras().reasons;
    let reason = Reason { source: source.into(), text: text.into(), at: writer.clocks.wall };
    writer.changes.put(keys::Reason(job.id, count % limits::REASONS_KEPT), reason);
    job.extras_mut().reasons = count.wrapping_add(1);
}

/// Suspends or fails a job whose op will not be retried, according to the job's policy.
pub fn give_up(job: &mut Job, writer: &mut JobRowWriter) {
    if job.is_compensating() && !writer.rules.reliable_compensation {
        return job.cancel_rest(writer.clocks.wall);
    }

    // A final run that has recorded nothing must not hide why the job ran out of attempts. A cancellation stays
    // due instead, so that a retry delivers it.
    let final_run = job.final_run().filter(|cause| !job.is_compensating() || **cause != FinalRun::canceled());
    if let Some(FinalRun { reason, error, summary }) = final_run.cloned() {
        job.step_state_mut().final_run = None;
        let ended_at = Some(writer.clocks.wall);
        let attempt = Attempt { ended_at, fail_reason: Some(reason), error, summary, ..Attempt::default() };
        put(job, writer, job.current(), attempt);
    }

    writer.give_up();
    // A job with work to undo stays live whatever the policy, because only that job can undo it.
    let stays_live = job.is_compensating() || (writer.rules.workflows_keep_history && job.owes_undos());
    match job.policy.on_failure.action() {
        OnFailure::Error if !stays_live => fail(job, writer),
        OnFailure::Error | OnFailure::Bury => job.wait.suspend(Suspension::Failed),
    }
}

/// Handles a job whose attempts are used up. A workflow first gets a final run.
pub fn run_out_of_attempts(job: &mut Job, writer: &mut JobRowWriter) {
    if !job.has_earned_final_run() {
        return give_up(job, writer);
    }

    let attempt = writer.latest_attempt().expect("the last attempt was just recorded");
    let reason = attempt.fail_reason.clone().unwrap_or_else(|| fail_reason::OTHER.into());
    job.step_state_mut().begin_final_run(FinalRun {
        reason,
        error: attempt.error.clone(),
        summary: attempt.summary.clone(),
    });
}

/// Suspends a waiting job. Before feature level 11, a job stores only one fact, so this erases its start time.
pub fn suspend(job: &mut Job, writer: &JobRowWriter, suspension: Suspension) {
    if !writer.rules.independent_wait_facts {
        job.wait = WaitState::default();
    }
    job.wait.suspend(suspension);
}

/// Fails the current op and all later ops.
pub fn fail(job: &mut Job, writer: &mut JobRowWriter) {
    for op in job.current() + 1..job.ops.len() {
        record_without_lease(job, writer, op, PRECEDING_OP, None);
    }
    job.fail_rest(writer.clocks.wall);
}

/// Counts a lost attempt of the current op, whose lease has already been removed. Requeues the job or applies its
/// failure policy (docs/guides/retries.md, Lost workers).
pub fn record_loss(job: &mut Job, writer: &mut JobRowWriter) {
    let runs = job.current_op_mut().runs_mut();
    let ran_ms = runs.exec_at.time().map_or(0, |since| writer.clocks.wall.0.saturating_sub(since.0));
    // A job that crashes its workers does so sooner. The reset applies since feature level 7.
    let resets_count = writer.rules.long_runs_reset_losses && ran_ms >= LONG_RUN_MS;
    runs.lost = if resets_count { 1 } else { runs.lost.saturating_add(1) };

    let runs_again = match job.final_run() {
        Some(_) if writer.rules.reliable_compensation && !job.run_facts().is_in_compensation_step => {
            absorb_lost_final_run(job)
        }
        _ => job.policy.rerun_on_loss && absorb_loss(job),
    };
    if !runs_again {
        run_out_of_attempts(job, writer);
    }
}

/// Returns whether a lost final run is granted again. It has run no step, so even a job that must not run twice can
/// repeat it.
fn absorb_lost_final_run(job: &mut Job) -> bool {
    let limit = job.policy.lost_limit.max(LOST_FINAL_RUNS_MIN);
    let state = job.step_state_mut();
    state.lost_final_runs += 1;
    state.lost_final_runs <= limit
}

/// Returns whether the job's limits allow another attempt after a loss. A step with its own limit pays with a retry.
fn absorb_loss(job: &mut Job) -> bool {
    let runs_steps = job.final_run().is_none() || job.run_facts().is_in_compensation_step;
    if runs_steps && job.step_retries().is_none() {
        return job.current_op().runs().lost <= job.policy.lost_limit;
    }

    let limit = job.retry_limit();
    let runs = job.current_op_mut().runs_mut();
    let has_retries = runs.retries_used < limit;
    runs.retries_used += u32::from(has_retries);
    has_retries
}

/// Delays the job by `delay_ms`. A delay of 0 makes the job ready.
pub fn delay(job: &mut Job, now: ClusterMs, delay_ms: u64) {
    job.wait.set_not_before((delay_ms > 0).then(|| NotBefore::Cluster(now.after(delay_ms))));
}

/// Returns the delay after `failures` consecutive failures, counting from 1. The delay starts at `backoff_base_ms` and
/// doubles up to `backoff_cap_ms`, plus jitter of up to one base. The jitter is derived from the job and the attempt,
/// so every replica computes the same delay.
pub fn backoff_ms(job: &Job, failures: u32) -> u64 {
    let base_ms = job.policy.backoff_base_ms;
    let factor = 1u64.checked_shl(failures.saturating_sub(1)).unwrap_or(u64::MAX);
    let capped_ms = base_ms.saturating_mul(factor).min(job.policy.backoff_cap_ms);

    // The jitter comes after the cap, or all jobs that have reached the cap would retry together.
    let jitter_ms = mix(job.id, job.current_op().runs().recorded) % base_ms.saturating_add(1);
    capped_ms.saturating_add(jitter_ms).min(limits::DELAY_MS_MAX)
}

/// The splitmix64 hash. This function must never change, because replicas of different versions must agree.
fn mix(id: JobId, attempt: u32) -> u64 {
    let mut bits = id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(u64::from(attempt));
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Returns the attempt's duration as the holder measured it, or else the wall-clock time since the start.
pub fn duration_ms(job: &Job, report: &FinishReport, wall: WallMs) -> u64 {
    let since = |at: WallMs| wall.0.saturating_sub(at.0);
    report.wall_ms.unwrap_or_else(|| job.current_op().runs().exec_at.time().map_or(0, since))
}
