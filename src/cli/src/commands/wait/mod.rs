//! `raftq wait`: waits until jobs finish or require intervention.
//!
//! The command sends successive long polls with the job's last known version. The node responds immediately if the job
//! is final. The wait also stops if the job is buried. If the job depends on a buried job or no worker can run the job,
//! the command prints a warning, because the wait could last indefinitely.

pub mod blockers;
mod child_jobs;
pub mod ctrl_c;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

use raftq_api::{LogDoc, WhyResponse};
use raftq_client::{Call, path_with_query};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::wait::{
    blockers::{BlockerReporter, REPORT_INTERVAL, buried_blocker_message},
    ctrl_c::PendingJobs,
};
use crate::{
    context::{CliContext, UNREACHABLE_MAX},
    error::{CliError, CliResult, ExitKind},
    output::format,
    parse::{selector::SelectorArgs, units},
    requests::{
        decoded::Decoded,
        job_json::{JobJson, buried_blockers},
        pagination::{JobPage, PAGE_MAX},
        resolve_selector,
    },
};

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct WaitArgs {
    #[command(flatten)]
    select: SelectorArgs,
}

/// The duration of one long poll. A short poll quickly detects a newly buried dependency or a frozen node.
pub const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The duration of the long poll between two reads of many jobs.
const BATCH_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between two such reads, because a job with heavy output changes constantly.
const READ_MS_MIN: usize = 50;
const LIVE_FIELDS: &str = "id,status,version,held_by,blocked_by";
/// The page size for finished jobs, which is small because ops can contain output.
const FINISHED_JOBS_PER_REQUEST: usize = 100;
/// The response to one poll.
#[derive(Deserialize)]
pub struct PollResponse {
    /// The job, if it has changed.
    pub job: Option<JobJson>,
    #[serde(default)]
    pub log: Vec<Decoded<LogDoc>>,
}

/// The job state that the caller has already seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastSeen {
    pub version: Option<u64>,
    pub log_serial: Option<u64>,
}

pub async fn run(context: &CliContext, args: WaitArgs) -> CliResult {
    let ids = match args.select.is_by_property() {
        true => resolve_selector::resolve_ids(context, &args.select).await?,
        false => args.select.ids.iter().flat_map(|ids| ids.iter()).collect(),
    };
    if ids.is_empty() {
        context.output.note("no active job matches, so there is nothing to wait for");
        return Ok(ExitKind::Ok);
    }
    if let [id] = ids[..] {
        let job = PendingJobs::new(&ids).unless_interrupted(context, wait_until_settled(context, id)).await?;
        report(context, &job)?;
        report_child_jobs(context, &job);
        return Ok(ExitKind::ok_if(job.succeeded()));
    }
    wait_for_jobs(context, &ids).await
}

/// Waits for a job that was just submitted. Exits with the exit code of its command.
pub async fn wait_for_job(context: &CliContext, id: u64) -> CliResult {
    let job = PendingJobs::new(&[id]).unless_interrupted(context, wait_until_settled(context, id)).await?;
    if context.output.is_json() {
        context.output.json(&job.raw)?;
    }
    report_child_jobs(context, &job);
    if !context.output.is_json() && !job.succeeded() {
        report_output_files(context, &job);
        context.output.note(&describe_failure(&job));
    }
    Ok(command_exit(&job))
}

/// Reports the location of the command's output if the output was redirected to files.
pub fn report_output_files(context: &CliContext, job: &JobJson) {
    if let Some(files) = job.output_files() {
        context.output.note(&files);
    }
}

/// Prints what became of the jobs that this job's commands submitted. They don't change this job's result.
pub fn report_child_jobs(context: &CliContext, job: &JobJson) {
    if let Some(sentence) = child_jobs::describe_child_jobs(job) {
        context.output.note(&sentence);
    }
}

/// Waits for many jobs with a progress bar and prints each job when it finishes.
pub async fn wait_for_jobs(context: &CliContext, ids: &[u64]) -> CliResult {
    let awaited = PendingJobs::new(ids);
    awaited.unless_interrupted(context, Box::pin(until_all_settled(context, ids, &awaited))).await
}

/// Reads up to a thousand jobs per request to keep the number of requests low. Between reads, long-polls one of the
/// jobs, so that the completion of the last job is detected immediately.
async fn until_all_settled(context: &CliContext, ids: &[u64], awaited: &PendingJobs) -> CliResult {
    let progress = context.output.job_progress(ids.len() as u64, "ended");
    let (mut open, mut failed, mut holds) = (ids.to_vec(), 0, BlockerReporter::default());
    let mut tell_at = Instant::now() + BATCH_POLL_INTERVAL;
    while !open.is_empty() {
        let read_at = Instant::now();
        let rest = open.split_off(open.len().min(PAGE_MAX));
        let mut found = fetch_jobs(context, &open, LIVE_FIELDS).await?;
        let live: Vec<JobJson> =
            open.iter().filter_map(|id| found.remove(id)).filter(|job| !job.is_settled()).collect();
        let is_live: HashSet<u64> = live.iter().map(JobJson::id).collect();
        let (mut live_ids, over): (Vec<u64>, Vec<u64>) = open.iter().partition(|id| is_live.contains(*id));
        for some in over.chunks(FINISHED_JOBS_PER_REQUEST) {
            let mut jobs = fetch_jobs(context, some, "id,status,ops").await?;
            for id in some {
                let settled = match jobs.remove(id) {
                    Some(job) if job.is_settled() => Ok(job),
                    // The job was just kicked.
                    Some(_) => {
                        live_ids.push(*id);
                        continue;
                    }
                    // The response explains why the job is missing.
                    None => wait_until_settled(context, *id).await,
                };
                awaited.mark_settled(*id);
                failed += u64::from(!progress.suspend(|| report_outcome(context, *id, settled))?);
                progress.inc(1);
            }
        }
        if Instant::now() >= tell_at {
            holds.report_for_jobs(context, &live).await;
            tell_at = Instant::now() + REPORT_INTERVAL;
        }
        if let Some(job) = live.first() {
            let known = LastSeen { version: Some(job.version()), log_serial: None };
            let pause = if rest.is_empty() { BATCH_POLL_INTERVAL } else { Duration::ZERO };
            match poll_once(context, job.id(), known, pause).await {
                // The next read reports a deleted job.
                Err(failure) if failure.rejection().is_none() => return Err(failure),
                _ => {}
            }
            // Limit the load on the node to a thousand jobs per second.
            tokio::time::sleep_until(read_at + Duration::from_millis(live.len().max(READ_MS_MIN) as u64)).await;
        }
        open = [rest, live_ids].concat();
    }
    progress.finish_and_clear();
    if context.output.is_terminal() {
        context.output.line(&format!("{} ended, {failed} of them failed or were canceled", ids.len()))?;
    }
    Ok(ExitKind::ok_if(failed == 0))
}

/// Reads the given jobs and omits missing jobs.
async fn fetch_jobs(context: &CliContext, ids: &[u64], fields: &str) -> Result<HashMap<u64, JobJson>, CliError> {
    let named = ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let query = [("ids", named), ("fields", fields.to_owned()), ("limit", PAGE_MAX.to_string())];
    let page: JobPage = context.read_between_polls("/v1/jobs", &query).await?;
    let found = page.jobs.into_iter().filter(|job| !job.missing);
    Ok(found.map(|job| (job.id(), job)).collect())
}

/// Returns whether the job has succeeded.
fn report_outcome(context: &CliContext, id: u64, settled: Result<JobJson, CliError>) -> Result<bool, CliError> {
    let job = match settled {
        Ok(job) => job,
        Err(failure) => {
            let Some(error) = failure.rejection() else { return Err(failure) };
            context.output.report_rejection("job", id, error);
            return Ok(false);
        }
    };
    if !context.output.is_terminal() || !job.succeeded() {
        report(context, &job)?;
    }
    report_child_jobs(context, &job);
    Ok(job.succeeded())
}

/// Waits until the job is final or buried.
pub async fn wait_until_settled(context: &CliContext, id: u64) -> Result<JobJson, CliError> {
    let mut known = LastSeen::default();
    let mut obstacles = BlockerLookup::default();
    loop {
        let answer = poll_once(context, id, known, LONG_POLL_TIMEOUT).await?;
        let job = answer.job;
        known.version = job.as_ref().map(JobJson::version).or(known.version);
        match job {
            Some(job) if job.is_settled() => return Ok(job),
            job => obstacles.warn(context, id, job.as_ref()).await?,
        }
    }
}

/// Finds out what keeps a job waiting.
#[derive(Default)]
pub struct BlockerLookup {
    status: String,
    /// The messages that were already printed.
    told: BTreeSet<String>,
}

impl BlockerLookup {
    /// Prints each reason for a potentially long wait once. `seen` is the job if it has changed.
    pub async fn warn(&mut self, context: &CliContext, id: u64, seen: Option<&JobJson>) -> Result<(), CliError> {
        self.status = seen.map_or_else(|| std::mem::take(&mut self.status), |job| job.status().to_owned());
        match (&*self.status, seen) {
            ("blocked", _) => self.warn_of_buried(context, id).await,
            // Most queued jobs run soon. So the reason is printed only if the job has not changed during a whole poll.
            ("queued", None) => self.warn_of_reasons(context, id).await,
            ("delayed", None) => self.report_retry_time(context, id).await,
            _ => Ok(()),
        }
    }

    /// Checks the blockers each time, because the job itself does not change when one of them is buried.
    async fn warn_of_buried(&mut self, context: &CliContext, id: u64) -> Result<(), CliError> {
        // This response also lists blockers within a group.
        let why: WhyResponse = context.read_between_polls(&format!("/v1/jobs/{id}/why"), &[]).await?;
        buried_blockers(&why.blocked_by)
            .for_each(|blocker| self.print_once(context, buried_blocker_message(id, blocker)));
        Ok(())
    }

    /// Reports when a delayed job is due, so that a user who follows a failed command sees the pending retry.
    async fn report_retry_time(&mut self, context: &CliContext, id: u64) -> Result<(), CliError> {
        let fields = [("fields", "status,ready_at".to_owned())];
        let job: JobJson = context.read_between_polls(&format!("/v1/jobs/{id}"), &fields).await?;
        if let Some(at) = job.ready_at.filter(|_| job.status() == "delayed") {
            self.print_once(context, format!("job {id} waits until {}", units::format_time(at)));
        }
        Ok(())
    }

    fn print_once(&mut self, context: &CliContext, text: String) {
        if !self.told.contains(&text) {
            context.output.note(&text);
            self.told.insert(text);
        }
    }

    async fn warn_of_reasons(&mut self, context: &CliContext, id: u64) -> Result<(), CliError> {
        let fields = [("fields", "held_by".to_owned())];
        let job: JobJson = context.read_between_polls(&format!("/v1/jobs/{id}"), &fields).await?;
        let reasons = job.wait_reason().join("; ");
        if !reasons.is_empty() {
            self.print_once(context, format!("job {id} waits: {reasons}"));
        }
        Ok(())
    }
}

/// Sends one long poll. Returns immediately if the job is final or newer than `known`, and otherwise when the job
/// changes or `poll` elapses.
pub async fn poll_once(
    context: &CliContext,
    id: u64,
    known: LastSeen,
    poll: Duration,
) -> Result<PollResponse, CliError> {
    let now = Instant::now();
    let end = context.wait_deadline();
    if end.is_some_and(|end| end <= now) {
        return Err(CliError::TimedOut(format!("job {id} has not ended yet; it is still active")));
    }
    let poll = end.map_or(poll, |end| poll.min(end - now));
    let mut query = vec![("timeout_ms", poll.as_millis().to_string())];
    query.extend(known.version.map(|version| ("since", version.to_string())));
    query.extend(known.log_serial.map(|serial| ("log_serial", serial.to_string())));
    let path = path_with_query(&format!("/v1/jobs/{id}/wait"), &query);
    let deadline = end.map_or(now + poll + UNREACHABLE_MAX, |_| context.deadline_between_polls());
    let call = context.apply_consistency(Call::read(path, deadline).waiting(poll));
    context.send_json(call).await
}

/// Prints one finished job as a row.
fn report(context: &CliContext, job: &JobJson) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context
            .output
            .json(&json!({ "id": job.id(), "status": job.status(), "exit_code": job.exit_code() }))?);
    }
    if context.output.is_terminal() {
        return Ok(context.output.line(&describe_outcome(job))?);
    }
    let code = job.exit_code().map_or_else(|| "-".to_owned(), |code| code.to_string());
    Ok(context.output.rows(&[], &[vec![job.id().to_string(), job.status().to_owned(), code]])?)
}

/// Describes the job's outcome, including the cause if its command did not start.
pub fn describe_outcome(job: &JobJson) -> String {
    let id = job.id();
    let reason =
        failure_reason(job).filter(|_| !job.succeeded()).map(|reason| format!(" ({reason})")).unwrap_or_default();
    let error = job.error().map(|error| format::truncate_to_width(&format::sanitize_line(error), ERROR_MAX));
    match (job.status(), error) {
        ("buried", None) if reason.is_empty() => {
            format!("job {id} was set aside: see `raftq show {id}`{}", next_step_hint(job))
        }
        ("buried", None) => format!("job {id} has failed{reason}: see `raftq show {id}`{}", next_step_hint(job)),
        ("buried", Some(error)) => {
            format!("job {id} has failed{reason}: {error}; see `raftq show {id}`{}", next_step_hint(job))
        }
        (status, None) => format!("job {id}: {status}{reason}"),
        (status, Some(error)) => format!("job {id}: {status}{reason}: {error}"),
    }
}

/// Suggests next steps for a buried job.
fn next_step_hint(job: &JobJson) -> String {
    let id = job.id();
    if job.status() == "buried" { format!(", then `raftq retry {id}` or `raftq cancel {id}`") } else { String::new() }
}

/// The maximum length of the last output line that a message quotes.
const LAST_LINE_MAX: usize = 200;
/// The maximum length of a worker's error, which is longer because it contains paths and ends with a hint.
const ERROR_MAX: usize = 600;

/// Describes the failure, the command's last line on standard error, and where to find the full output.
fn describe_failure(job: &JobJson) -> String {
    if job.error().is_some() {
        return describe_outcome(job);
    }
    let written = job.last_attempt().and_then(|attempt| attempt.stderr.as_deref()).unwrap_or_default();
    let Some(last) = written.lines().map(str::trim).rfind(|line| !line.is_empty()) else {
        return describe_outcome(job);
    };
    let reason = failure_reason(job).map(|reason| format!(" ({reason})")).unwrap_or_default();
    let (id, last) = (job.id(), format::truncate_to_width(&format::sanitize_line(last), LAST_LINE_MAX));
    let ended = if job.status() == "canceled" { "was canceled" } else { "has failed" };
    format!("job {id} {ended}{reason}: {last}; see `raftq show {id} --output`{}", next_step_hint(job))
}

/// `exit code 3`, `signal 9`, `time`.
fn failure_reason(job: &JobJson) -> Option<String> {
    let code = job.exit_code().filter(|code| *code != 0).map(|code| format!("exit code {code}"));
    let code = code.or_else(|| job.signal().map(|signal| format!("signal {signal}")));
    match (job.fail_reason()?, code) {
        ("exit_nonzero" | "signal", Some(code)) => Some(code),
        (reason, Some(code)) => Some(format!("{reason}, {code}")),
        (reason, None) => Some(reason.to_owned()),
    }
}

/// The exit code of `timeout` for a command that it had to stop.
const TIMED_OUT: u8 = 124;
/// Shells add this to the number of the signal by which a command died.
const SIGNAL_EXIT_BASE: u8 = 128;

/// The exit code for a job. If the job has a single command, it is that command's exit code, as a shell would give it.
pub fn command_exit(job: &JobJson) -> ExitKind {
    match job.ops.as_slice() {
        _ if job.succeeded() => ExitKind::Ok,
        [_] => command_exit_code(job).map_or(ExitKind::Failed, ExitKind::Command),
        _ => ExitKind::Failed,
    }
}

fn command_exit_code(job: &JobJson) -> Option<u8> {
    if job.fail_reason() == Some("time") {
        return Some(TIMED_OUT);
    }
    let code = job.exit_code().and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0);
    code.or_else(|| job.signal()?.checked_add(SIGNAL_EXIT_BASE))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::requests::decoded::sample;

    fn job(status: &str, attempts: Value) -> JobJson {
        sample(json!({ "id": 17, "status": status, "ops": [{ "kind": "exec", "history": attempts }] }))
    }

    #[test]
    fn exit_code_matches_command() {
        for (job, code) in [
            (job("success", json!([{ "exit_code": 0 }])), 0),
            (job("buried", json!([{ "exit_code": 1 }, { "exit_code": 77 }])), 77),
            (job("error", json!([{ "exit_code": null, "fail_reason": "signal" }])), 1),
            (job("buried", json!([{ "fail_reason": "signal", "error": "ended by signal 9" }])), 137),
            (job("buried", json!([{ "fail_reason": "signal", "error": "ended by signal 40 (real-time)" }])), 168),
            (job("buried", json!([{ "fail_reason": "signal", "error": "ended by signal 200" }])), 1),
            (job("canceled", json!([{ "fail_reason": "killed", "error": "ended by signal 15" }])), 143),
            (job("buried", json!([{ "fail_reason": "ram", "error": "the machine ran short of memory" }])), 137),
            (job("buried", json!([{ "fail_reason": "time", "error": "ended by signal 15" }])), 124),
            (job("buried", json!([{ "fail_reason": "time", "exit_code": 0 }])), 124),
            (job("buried", json!([{ "fail_reason": "lost_contact" }])), 1),
            (job("canceled", json!([])), 1),
        ] {
            assert_eq!(command_exit(&job).code(), code, "{job:?}");
        }
    }

    #[test]
    fn outcome_reports_failed_op_instead_of_later_ops() {
        let ops = json!([
            { "history": [{ "exit_code": 0 }] },
            { "history": [{ "exit_code": 3, "fail_reason": "exit_nonzero" }] },
            { "history": [{ "exit_code": null, "fail_reason": "preceding_op" }] },
        ]);
        let job: JobJson = sample(json!({ "id": 17, "status": "error", "ops": ops }));
        assert_eq!(describe_outcome(&job), "job 17: error (exit code 3)");
    }

    #[test]
    fn failure_message_ends_with_last_output() {
        let attempt = json!([{ "exit_code": 3, "fail_reason": "exit_nonzero", "stderr": "one\n\u{1b}[31mno such table\u{1b}[0m\n\n" }]);
        assert_eq!(
            describe_failure(&job("buried", attempt)),
            "job 17 has failed (exit code 3): no such table; see `raftq show 17 --output`, then `raftq retry 17` \
             or `raftq cancel 17`"
        );
        let silent = job("error", json!([{ "exit_code": 3, "fail_reason": "exit_nonzero", "stderr": "" }]));
        assert_eq!(describe_failure(&silent), "job 17: error (exit code 3)");
    }

    #[test]
    fn outcome_messages_include_a_hint() {
        let buried = job("buried", json!([{ "exit_code": 3, "fail_reason": "exit_nonzero" }]));
        assert_eq!(
            describe_outcome(&buried),
            "job 17 has failed (exit code 3): see `raftq show 17`, then `raftq retry 17` or `raftq cancel 17`"
        );
        let aside = "job 17 was set aside: see `raftq show 17`, then `raftq retry 17` or `raftq cancel 17`";
        assert_eq!(describe_outcome(&job("buried", json!([]))), aside);
        assert_eq!(describe_outcome(&job("success", json!([{ "exit_code": 0 }]))), "job 17: success");
        let killed = job("error", json!([{ "fail_reason": "signal", "error": "ended by signal 9" }]));
        assert_eq!(describe_outcome(&killed), "job 17: error (signal 9)");
    }

    #[test]
    fn start_failure_is_explained() {
        let error = "./part: its interpreter /bin/sh\\r is not there; convert it with dos2unix";
        let attempt = json!([{ "exit_code": 127, "fail_reason": "not_found", "error": error }]);
        let told = "job 17 has failed (not_found, exit code 127): ./part: its interpreter /bin/sh\\r is not there; convert it \
                    with dos2unix; see `raftq show 17`, then `raftq retry 17` or `raftq cancel 17`";
        assert_eq!(describe_failure(&job("buried", attempt.clone())), told);
        assert_eq!(describe_outcome(&job("buried", attempt.clone())), told);
        assert!(describe_failure(&job("error", attempt)).ends_with("convert it with dos2unix"));
    }
}
