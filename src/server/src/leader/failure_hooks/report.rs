//! The content of a failure notification: the job, the reason and the last lines of output.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::{attempt_error_line, spec::exec_args::format_command_line};
use raftq_core::{
    State,
    rows::{RowReader, TypedRows, keys},
};
use raftq_types::{
    ids::JobId,
    job::{Attempt, FailureRule, OpSpec, PRECEDING_OP, Payload, Spec, is_command},
    limits,
    notice::FailureNotice,
};
use serde_json::Value;

/// The variable that holds the full report, which is also the command's standard input.
pub const REPORT_VARIABLE: &str = "RAFTQ_FAILURE";
/// The maximum amount of output in a report.
const LINES_MAX: usize = 20;
const OUTPUT_BYTES_MAX: usize = 4 << 10;
/// The maximum length of the command in a report. The original command can be as long as a spec.
const COMMAND_BYTES_MAX: usize = 4 << 10;
/// No directory has a longer path, so the failed command cannot have run in one.
const PATH_BYTES_MAX: usize = 4 << 10;

/// The details of a failure, read from the rows that still exist.
pub struct FailureReport {
    pub rule: FailureRule,
    pub job: Option<JobId>,
    /// The queue for the notification job, which is the failed command's queue. `None` selects the default queue.
    pub queue: Option<Arc<str>>,
    pub directory: Option<String>,
    pub environment: Option<u128>,
    /// The `run_as` user of a command in the failed job.
    pub run_as: Option<String>,
    /// A spec with only the user, the queue and the grant of the failed job.
    pub rights: Spec,
    /// The size of the spec that was read.
    pub spec_bytes: usize,
    pub schedule: Option<Arc<str>>,
    name: Option<Box<str>>,
    command: Option<String>,
    reason: String,
    error_line: Option<String>,
    output: String,
}

impl FailureReport {
    /// `None` if the job or the schedule was deleted.
    pub fn read(state: &State, rows: &dyn RowReader, notice: &FailureNotice) -> Option<Self> {
        match notice {
            FailureNotice::Job(id) | FailureNotice::FailureJob(id) => Self::from_job(rows, *id),
            FailureNotice::Slot { schedule, why, .. } => Self::from_slot(state, rows, schedule, why.to_string()),
            FailureNotice::Run { schedule, at, job } => {
                let time = raftq_calendar::format_utc(*at).unwrap_or_default();
                let report = Self::from_slot(state, rows, schedule, format!("job {job} failed in the run of {time}"))?;

                // The report of another user's job has only its ID.
                let owner = state.batch_owner(report.rights.submitted_by.as_deref());
                let failed = Self::from_job(rows, *job);
                let own = failed.filter(|failed| state.batch_owner(failed.rights.submitted_by.as_deref()) == owner);
                let (error_line, output) = own.map_or_default(|failed| (failed.error_line, failed.output));
                Some(Self { job: Some(*job), error_line, output, ..report })
            }
            FailureNotice::RejectedSlot { schedule, slot, refusal, .. } => {
                Self::from_slot(state, rows, schedule, format!("slot {slot} got no job: {refusal}"))
            }
        }
    }

    fn from_slot(state: &State, rows: &dyn RowReader, schedule: &Arc<str>, reason: String) -> Option<Self> {
        let spec = rows.read(keys::ScheduleSpec(schedule.clone()))?;
        let mut report = Self { schedule: Some(schedule.clone()), reason, ..Self::from_spec(&spec) };
        report.rights.submitted_by = state.schedules().all().get(schedule).map(|known| known.created_by.clone());
        Some(report)
    }

    fn from_job(rows: &dyn RowReader, id: JobId) -> Option<Self> {
        let spec = rows.read(keys::Spec(id))?.spec;
        let attempt = last_attempt(rows, id);
        let reason = attempt.as_deref().map_or_else(|| "no attempt was recorded".to_owned(), reason);
        let error_line = attempt.as_deref().and_then(attempt_error_line);
        let error_line = error_line.map(|line| limits::truncate_text(&line, OUTPUT_BYTES_MAX).into_owned());
        let output = attempt.map_or_default(|attempt| output_tail(&attempt));

        Some(Self { job: Some(id), reason: format!("failed: {reason}"), error_line, output, ..Self::from_spec(&spec) })
    }

    fn from_spec(spec: &Spec) -> Self {
        let op = &spec.ops[0];
        let args = args(op);
        let submitted_by = spec.submitted_by.clone();
        let mut rights = Spec { queue: spec.queue.clone(), submitted_by, ..Spec::of_ops(Vec::new()) };
        rights.copy_grant(spec);

        Self {
            rule: spec.policy.on_failure.clone(),
            job: None,
            queue: is_command(&op.kind).then(|| spec.queue.clone()),
            directory: args["cwd"].as_str().filter(|path| path.len() < PATH_BYTES_MAX).map(str::to_owned),
            environment: spec.environment,
            run_as: spec.ops.iter().find_map(user),
            rights,
            spec_bytes: spec.bytes(),
            schedule: None,
            name: spec.name.clone(),
            command: command(&args),
            reason: String::new(),
            error_line: None,
            output: String::new(),
        }
    }

    /// The name of the notification job.
    pub fn title(&self) -> String {
        match (self.job, &self.schedule) {
            (_, Some(schedule)) => format!("failure of schedule {schedule}").chars().take(60).collect(),
            (Some(id), None) => format!("failure of job {id}"),
            (None, None) => "failure".to_owned(),
        }
    }

    /// A summary such as `job 17 (backup): failed: exit code 1`. It becomes the reason of the notification job, so it
    /// is truncated to the maximum length of a reason.
    pub fn headline(&self) -> String {
        let name = self.name.as_ref().map_or_default(|name| format!(" ({name})"));
        let subject = match (self.job, &self.schedule) {
            (_, Some(schedule)) => format!("schedule {schedule}"),
            (job, _) => format!("job {}{name}", job.unwrap_or_default()),
        };
        limits::truncate_text(&format!("{subject}: {}", self.reason), limits::TEXT_BYTES_MAX).into()
    }

    fn text(&self) -> String {
        let mut text = format!("{}\n", self.headline());
        if let Some(line) = &self.error_line {
            text += &format!("\nerror: {line}\n");
        }
        if let Some(command) = &self.command {
            text += &format!("\ncommand: {command}\n");
        }
        if !self.output.is_empty() {
            text += &format!("\nlast lines of output:\n\n{}\n", self.output);
        }
        match self.job {
            Some(id) => text + &format!("\ndetails: raftq why {id}; raftq show {id}\nretry: raftq retry {id}"),
            None => text,
        }
    }

    pub fn variables(&self) -> BTreeMap<&'static str, String> {
        let own = [
            ("RAFTQ_FAILED_JOB", self.job.map(|id| id.to_string())),
            ("RAFTQ_FAILED_SCHEDULE", self.schedule.as_deref().map(str::to_owned)),
            ("RAFTQ_FAILED_NAME", self.name.as_deref().map(str::to_owned)),
            ("RAFTQ_FAILED_COMMAND", self.command.clone()),
            ("RAFTQ_FAILED_REASON", Some(self.reason.clone())),
            ("RAFTQ_FAILED_ERROR", self.error_line.clone()),
            ("RAFTQ_FAILED_OUTPUT", Some(self.output.clone())),
            (REPORT_VARIABLE, Some(self.text())),
        ];
        own.into_iter().map(|(name, value)| (name, value.unwrap_or_default().replace('\0', "\u{fffd}"))).collect()
    }
}

/// The args of a command, `null` for other ops.
fn args(op: &OpSpec) -> Value {
    match &op.payload {
        Payload::Args(args) if is_command(&op.kind) => serde_json::from_str(&args.0).unwrap_or_default(),
        _ => Value::Null,
    }
}

fn user(op: &OpSpec) -> Option<String> {
    args(op)["run_as"].as_str().map(str::to_owned)
}

/// Returns the last attempt that actually ran. Ops after a failed op only record the preceding failure.
fn last_attempt(rows: &dyn RowReader, id: JobId) -> Option<Box<Attempt>> {
    if let Some(attempt) = rows.read(keys::Ended(id)).and_then(|finished| finished.attempt) {
        return Some(attempt);
    }

    let mut last: Option<(u32, Box<Attempt>)> = None;
    rows.scan_prefix(keys::Attempt(id, 0, 0)).for_each(|keys::Attempt(_, op, _), attempt| {
        let is_newer =
            last.as_ref().is_none_or(|(last_op, known)| (*last_op, known.ended_at) <= (op, attempt.ended_at));
        if is_newer && attempt.fail_reason.as_deref() != Some(PRECEDING_OP) {
            last = Some((op, attempt));
        }
    });
    last.map(|(_, attempt)| attempt)
}

fn reason(attempt: &Attempt) -> String {
    let why = attempt.fail_reason.as_deref().unwrap_or("failure");
    let details = match (attempt.exit_code, attempt.error.as_deref()) {
        (Some(code), None) => format!(", exit code {code}"),
        (_, Some(error)) => format!(", {error}"),
        (None, None) => String::new(),
    };
    format!("{why}{details}")
}

/// The last lines of standard error, or of standard output if standard error is empty.
fn output_tail(attempt: &Attempt) -> String {
    let trimmed = |text: &Option<Box<str>>| text.as_deref().map_or_default(str::trim_end).to_owned();
    let text =
        Some(trimmed(&attempt.stderr)).filter(|text| !text.is_empty()).unwrap_or_else(|| trimmed(&attempt.stdout));
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines[lines.len().saturating_sub(LINES_MAX)..].join("\n");
    let from = tail.ceil_char_boundary(tail.len().saturating_sub(OUTPUT_BYTES_MAX));
    tail[from..].to_owned()
}

fn command(args: &Value) -> Option<String> {
    let argv = || Some(format_command_line(args["argv"].as_array()?.iter().filter_map(Value::as_str)));
    let whole = args["shell"].as_str().map(str::to_owned).or_else(argv)?;
    Some(limits::truncate_text(&whole, COMMAND_BYTES_MAX).into())
}
