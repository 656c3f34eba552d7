//! Attempt records and a job's size limit. A job retains the last ten attempts of each op, and 2 MiB in total.
//!
//! Log lines are evicted first, starting with the oldest. Outputs that do not fit are omitted. Specs and results that
//! do not fit are rejected.

use std::sync::Arc;

use raftq_types::{
    command::FinishReport,
    ids::JobId,
    job::{Attempt, LogLine, Spec},
    refusal::Refusal,
};

use super::{
    Model,
    job::{Job, Op, OpStatus},
    rejections::too_large,
};

const ATTEMPTS_MAX: usize = 10;
const REASONS_MAX: usize = 100;
const SPEC_BYTES_MAX: usize = 1 << 20;
const JOB_BYTES_MAX: usize = 2 << 20;
/// Replaces an output that would exceed the job's size limit.
const OMITTED: &str = "... omitted: the job has kept all that it may ...";

/// Returns the last `few` items.
pub fn last<T>(all: &[T], few: usize) -> &[T] {
    &all[all.len().saturating_sub(few)..]
}

impl Op {
    /// Returns the retained attempts, oldest first.
    pub fn retained_attempts(&self) -> &[Arc<Attempt>] {
        last(&self.history, ATTEMPTS_MAX)
    }
}

impl Job {
    pub fn retained_reasons(&self) -> &[raftq_types::job::Reason] {
        last(&self.reasons, REASONS_MAX)
    }

    /// Returns the retained log lines with their serial numbers.
    pub fn retained_log(&self) -> impl Iterator<Item = (u64, &LogLine)> {
        let numbered = self.log.iter().enumerate().skip(self.log_dropped);
        numbered.map(|(at, line)| (at as u64 + 1, &**line))
    }

    pub fn output_bytes(&self) -> usize {
        let results = self.ops.iter().filter_map(|op| op.result.result.as_ref()).map(|json| json.0.len());
        let attempts = self.ops.iter().flat_map(Op::retained_attempts).map(|attempt| output_size(attempt));
        results.chain(attempts).sum()
    }

    /// The per-line overhead is an implementation choice of the core.
    pub fn log_bytes(&self) -> usize {
        self.retained_log().map(|(_, line)| line.kind.len() + line.text.len() + 16).sum()
    }

    /// Returns how many more bytes of results and outputs the job can store.
    pub fn free_bytes(&self) -> usize {
        JOB_BYTES_MAX.saturating_sub(self.spec.bytes() + self.output_bytes())
    }

    /// Drops the oldest log lines until the job is within its limit.
    pub(super) fn evict_log_lines(&mut self) {
        while self.log_dropped < self.log.len()
            && self.spec.bytes() + self.output_bytes() + self.log_bytes() > JOB_BYTES_MAX
        {
            self.log_dropped += 1;
        }
    }

    /// The oldest attempt is evicted before the new attempt's outputs are measured.
    fn push_attempt(&mut self, op: usize, attempt: Attempt) {
        self.ops[op].history.push(Arc::new(attempt));
        if self.spec.bytes() + self.output_bytes() > JOB_BYTES_MAX {
            let attempt = self.ops[op].history.last_mut().map(Arc::make_mut).expect("it was pushed above");
            for output in [&mut attempt.stdout, &mut attempt.stderr] {
                *output = output.as_ref().map(|_| OMITTED.into());
            }
        }
        self.evict_log_lines();
    }

    pub fn has_omitted(&self) -> bool {
        let attempts = self.ops.iter().flat_map(|op| &op.history);
        attempts.flat_map(|attempt| [&attempt.stdout, &attempt.stderr]).any(|output| output.as_deref() == Some(OMITTED))
    }
}

fn output_size(attempt: &Attempt) -> usize {
    let outputs = [&attempt.stdout, &attempt.stderr].into_iter().flatten();
    outputs.filter(|output| &***output != OMITTED).map(|output| output.len()).sum()
}

impl Model {
    /// Records the attempt of a lease that is about to end.
    pub(super) fn record_attempt(&mut self, id: JobId, op: usize, reason: Option<&str>, report: &FinishReport) {
        let wall = self.now.wall;
        let job = self.job_mut(id);
        let op_state = &job.ops[op];
        let lease = op_state.lease().expect("its lease was found");

        let attempt = Attempt {
            number: op_state.exec_at.map_or(0, |_| op_state.attempts),
            lease: lease.id,
            worker: lease.worker.clone(),
            host: lease.host.clone(),
            pid: lease.pid,
            started_at: op_state.exec_at,
            ended_at: Some(wall),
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
            process_started: reason.and(report.facts.process_started),
            gpus: Vec::new(),
            summary: report.summary.clone(),
        };
        job.push_attempt(op, attempt);
    }

    /// A lease that ends without an outcome counts as an attempt only if the op was started.
    pub(super) fn record_if_started(&mut self, id: JobId, op: usize, reason: &str, report: &FinishReport) {
        if !matches!(self.jobs[&id].ops[op].status, OpStatus::Reserved(_)) {
            self.record_attempt(id, op, Some(reason), report);
        }
    }

    /// Records why an op that never ran was finished or suspended.
    pub(super) fn record_without_lease(&mut self, id: JobId, op: usize, reason: &str, error: Option<&str>) {
        let ended_at = Some(self.now.wall);
        let job = self.job_mut(id);
        let fail_reason = Some(reason.into());
        let error = error.map(Into::into);
        job.push_attempt(op, Attempt { ended_at, fail_reason, error, ..Attempt::default() });
    }

    /// Fails this op and all later ops, each with a reason.
    pub(super) fn fail_from(&mut self, id: JobId, op: usize) {
        let ops = self.jobs[&id].ops.len();
        (op + 1..ops).for_each(|later| self.record_without_lease(id, later, "preceding_op", None));
        self.job_mut(id).end_unfinished(&OpStatus::Error);
    }
}

/// Rejects a spec that is too large, alone or together with the data that the job stores.
pub fn check_size(spec: &Spec, stored_bytes: usize) -> Option<Refusal> {
    let bytes = spec.bytes();
    (bytes > SPEC_BYTES_MAX || bytes + stored_bytes > JOB_BYTES_MAX).then(too_large)
}
