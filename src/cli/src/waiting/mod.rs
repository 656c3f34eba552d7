//! Waits until jobs finish or require intervention.
//!
//! A command sends successive long polls, which the node answers as soon as the job settles. The wait also stops if the
//! job is suspended, or depends on a suspended job and on nothing that can run. If no worker can run the job, the
//! command prints a warning, because the wait could last indefinitely.

pub mod blockers;
mod child_jobs;
pub mod ctrl_c;
mod outcome;
mod poll;
pub mod stuck;
mod suspended;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

use futures::{TryStreamExt, future::LocalBoxFuture};
use indicatif::ProgressBar;
use raftq_api::{
    Field, JobId, JobStatus,
    endpoints::{JobListQuery, JobQuery, ShowJob, WhyJob},
};
use serde_json::json;
use tokio::time::Instant;

use self::{
    blockers::{BlockerReporter, REPORT_INTERVAL, suspended_blocker_message, suspended_causes},
    ctrl_c::PendingJobs,
    outcome::{describe_delay, describe_failure},
    poll::await_settling,
    stuck::CauseReporter,
};
pub use self::{
    outcome::{command_exit, describe_outcome},
    poll::{LastSeen, poll_once},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{format::pluralize, job_text::SUBJECT_FIELDS, vocabulary::state_name},
    parse::selector::join_ids,
    requests::{job_json::JobJson, pagination::PAGE_MAX},
};

/// The duration of one long poll. A short poll quickly detects a newly suspended dependency or a frozen node.
pub const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The duration of the long poll between two reads of many jobs.
const BATCH_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between two such reads, because a job with heavy output changes constantly.
const READ_MS_MIN: usize = 50;
/// This many IDs of up to 12 digits fit in a request line, which common proxies limit to 8 KiB.
const JOBS_PER_READ: usize = 500;
const LIVE_FIELDS: &[Field] =
    &[Field::Id, Field::Status, Field::State, Field::Version, Field::WaitReasons, Field::BlockedBy];
const SUCCESS_FIELDS: &[Field] = &[Field::Status, Field::State, Field::ExitCode];
const DETAIL_FIELDS: &[Field] = &[Field::Status, Field::State, Field::Suspended, Field::ErrorLine, Field::Ops];
/// The page size for finished jobs, which is small because ops can contain output.
const FINISHED_JOBS_PER_REQUEST: usize = 100;

/// How much of a settled job the caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Report,
    Whole,
}

/// Waits for any number of jobs, and reports them as `raftq wait` does.
pub async fn wait_for_selected(context: &CliContext, ids: &[u64]) -> CliResult {
    if ids.is_empty() {
        context.output.note("no active job matches, so there is nothing to wait for");
        return Ok(ExitKind::Ok);
    }
    if let [id] = *ids {
        let settled = Box::pin(wait_until_settled(context, id, Detail::Report));
        let job = PendingJobs::new(ids).unless_interrupted(context, settled).await?;
        report(context, &job)?;
        report_child_jobs(context, &job);
        return Ok(ExitKind::ok_if(job.succeeded()));
    }
    wait_for_jobs(context, ids).await
}

/// Waits for a job that was just submitted. Exits with the exit code of its command.
pub async fn wait_for_job(context: &CliContext, id: u64) -> CliResult {
    let detail = if context.output.is_json() { Detail::Whole } else { Detail::Report };
    let settled = Box::pin(wait_until_settled(context, id, detail));
    let job = PendingJobs::new(&[id]).unless_interrupted(context, settled).await?;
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
    let failed = await_all(context, ids, None).await?;
    if context.output.is_terminal() {
        context.output.line(&describe_totals(ids.len() as u64, failed))?;
    }
    Ok(ExitKind::ok_if(failed == 0))
}

/// Prints the output of a job that has finished.
pub type OutputPrinter<'a> = &'a dyn Fn(u64) -> LocalBoxFuture<'a, Result<(), CliError>>;

/// Waits for many jobs and prints each job's output when the job finishes, so that outputs do not interleave.
pub async fn follow_jobs(context: &CliContext, ids: &[u64], print_output: OutputPrinter<'_>) -> CliResult {
    let failed = await_all(context, ids, Some(print_output)).await?;
    context.output.note(&describe_totals(ids.len() as u64, failed));
    Ok(ExitKind::ok_if(failed == 0))
}

fn describe_totals(total: u64, failed: u64) -> String {
    match failed {
        0 => format!("{} succeeded", pluralize(total, "job")),
        _ => format!("{} succeeded; {failed} failed, on hold or canceled", pluralize(total - failed, "job")),
    }
}

/// Reports each job when it settles. Returns the number of jobs that did not succeed.
pub async fn await_all(context: &CliContext, ids: &[u64], printer: Option<OutputPrinter<'_>>) -> Result<u64, CliError> {
    let awaited = PendingJobs::new(ids);
    awaited.unless_interrupted(context, Box::pin(until_all_settled(context, ids, &awaited, printer))).await
}

/// Reads hundreds of jobs per request to keep the number of requests low. Between reads, long-polls one of the jobs, so
/// that the completion of a lone remaining job is detected promptly.
async fn until_all_settled(
    context: &CliContext,
    ids: &[u64],
    awaited: &PendingJobs,
    printer: Option<OutputPrinter<'_>>,
) -> Result<u64, CliError> {
    // A progress bar would overwrite the jobs' output.
    let progress = match printer {
        Some(_) => ProgressBar::hidden(),
        None => context.output.job_progress(ids.len() as u64, "finished"),
    };

    let mut open = ids.to_vec();
    let mut failed = 0;
    let mut reporter = BlockerReporter::default();
    let mut causes = CauseReporter::default();
    let mut report_at = Instant::now() + BATCH_POLL_INTERVAL;
    while !open.is_empty() {
        let read_at = Instant::now();
        let rest = open.split_off(open.len().min(JOBS_PER_READ));
        let mut found = fetch_jobs(context, &open, LIVE_FIELDS).await?;
        let (settled, mut live): (Vec<JobJson>, Vec<JobJson>) =
            open.iter().filter_map(|id| found.remove(id)).partition(|job| job.status.is_settled());

        let blocked: Vec<u64> = live.iter().filter(|job| awaits_dependencies(job)).map(JobJson::id).collect();
        let stuck = causes.report(context, &blocked).await?;
        live.retain(|job| !stuck.contains(&job.id()));

        let is_live: HashSet<u64> = live.iter().map(JobJson::id).collect();
        let (mut live_ids, settled_ids): (Vec<u64>, Vec<u64>) = open.iter().partition(|id| is_live.contains(*id));
        let needs_details = printer.is_some() || !stuck.is_empty() || !settled.iter().all(JobJson::succeeded);
        for chunk in settled_ids.chunks(FINISHED_JOBS_PER_REQUEST) {
            let mut jobs = fetch_jobs(context, chunk, &report_fields(needs_details)).await?;
            child_jobs::load_ops(context, jobs.values_mut()).await?;
            for id in chunk {
                let settled = match jobs.remove(id) {
                    Some(job)
                        if job.status.is_settled() || (stuck.contains(id) && job.status == JobStatus::Blocked) =>
                    {
                        Ok(job)
                    }
                    // The job was just retried.
                    Some(_) => {
                        live_ids.push(*id);
                        continue;
                    }
                    // The response explains why the job is missing.
                    None => poll_until_settled(context, *id, Detail::Report).await,
                };
                awaited.mark_settled(*id);

                if let Ok(job) = &settled
                    && let Some(mut continuation) = job.continuation()
                {
                    if let Some(print_output) = printer.filter(|_| !context.output.is_json()) {
                        print_output(*id).await?;
                        continuation = next_to_print(context, job).await?.unwrap_or(continuation);
                    }
                    progress.suspend(|| note_continuation(context, *id, continuation));
                    awaited.add(continuation.0);
                    live_ids.push(continuation.0);
                    continue;
                }

                let succeeded = match (printer, settled) {
                    (Some(print_output), Ok(job)) => report_with_output(context, &job, print_output).await?,
                    (_, settled) => progress.suspend(|| report_outcome(context, *id, settled))?,
                };
                failed += u64::from(!succeeded);
                progress.inc(1);
            }
        }

        if Instant::now() >= report_at {
            reporter.report_for_jobs(context, &live).await;
            report_at = Instant::now() + REPORT_INTERVAL;
        }

        if let Some(job) = live.first() {
            let known = LastSeen { version: Some(job.version), log_serial: None };
            let pause = if rest.is_empty() { BATCH_POLL_INTERVAL } else { Duration::ZERO };
            match poll_once(context, job.id(), known, pause, Some(&[Field::Id])).await {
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
    Ok(failed)
}

/// The details are the ops, which include arguments and output. The report of a success does not need them.
fn report_fields(needs_details: bool) -> Vec<Field> {
    [&SUBJECT_FIELDS[..], if needs_details { DETAIL_FIELDS } else { SUCCESS_FIELDS }].concat()
}

fn awaits_dependencies(job: &JobJson) -> bool {
    job.status == JobStatus::Blocked && (!job.blocked_by.is_empty() || !job.awaited_groups().is_empty())
}

/// Prints the job's output and then its outcome. Returns whether the job has succeeded.
async fn report_with_output(
    context: &CliContext,
    job: &JobJson,
    print_output: OutputPrinter<'_>,
) -> Result<bool, CliError> {
    if context.output.is_json() {
        return report_outcome(context, job.id(), Ok(job.clone()));
    }
    if job.last_attempt().is_some() {
        print_output(job.id()).await?;
    }
    context.output.note(&describe_outcome(job));
    report_child_jobs(context, job);
    Ok(job.succeeded())
}

/// Reads the given jobs and omits missing jobs.
async fn fetch_jobs(context: &CliContext, ids: &[u64], fields: &[Field]) -> Result<HashMap<u64, JobJson>, CliError> {
    let query = JobListQuery {
        ids: Some(join_ids(ids)),
        fields: Some(Field::join(fields)),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    let jobs = context.between_polls().list_jobs::<JobJson>(query).try_concat().await?;
    let found = jobs.into_iter().filter(|job| !job.missing);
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

/// Waits until the job, or its last continuation, is final, suspended or stuck.
pub async fn wait_until_settled(context: &CliContext, mut id: u64, detail: Detail) -> Result<JobJson, CliError> {
    loop {
        let mut job = poll_until_settled(context, id, detail).await?;
        let Some(continuation) = job.continuation() else {
            child_jobs::load_ops(context, std::iter::once(&mut job)).await?;
            return Ok(job);
        };
        note_continuation(context, id, continuation);
        id = continuation.0;
    }
}

/// Returns the job whose output follows that of `job`. Retention can have deleted the middle of a chain.
pub async fn next_to_print(context: &CliContext, job: &JobJson) -> Result<Option<JobId>, CliError> {
    let next = job.successor.or(job.continued_as);
    let Some((next, latest)) = next.zip(job.latest_continuation).filter(|(next, latest)| next != latest) else {
        return Ok(next);
    };

    if fetch_jobs(context, &[next.0], &[Field::Id]).await?.is_empty() {
        context.output.note(&format!("job {next} was deleted, so the output before job {latest} is incomplete"));
        return Ok(Some(latest));
    }
    Ok(Some(next))
}

/// Explains why later lines have another ID.
pub fn note_continuation(context: &CliContext, id: u64, continuation: JobId) {
    context.output.note(&format!("job {id} continues as job {continuation}"));
}

async fn poll_until_settled(context: &CliContext, id: u64, detail: Detail) -> Result<JobJson, CliError> {
    let mut known = LastSeen::default();
    let mut blockers = BlockerLookup::default();
    loop {
        let mut job = poll_once(context, id, known, Duration::ZERO, Some(&[Field::Status, Field::Version])).await?.job;
        if job.as_ref().is_some_and(|job| job.status == JobStatus::Blocked) {
            job = Some(context.between_polls().read_job(id, LIVE_FIELDS).await?);
        }
        known.version = job.as_ref().map(|job| job.version).or(known.version);
        let ended = match job {
            Some(job) if job.status.is_settled() => Some(job),
            job => blockers.check(context, id, job.as_ref()).await?,
        };

        let ended = if let Some(ended) = ended {
            ended
        } else {
            let fields = if detail == Detail::Report { report_fields(false) } else { vec![Field::Status] };
            match await_settling(context, id, blockers.shorten(LONG_POLL_TIMEOUT), &fields).await? {
                Some(job) if detail == Detail::Report && job.succeeded() => return Ok(job),
                Some(job) => job,
                None => continue,
            }
        };

        let fields = (detail == Detail::Report).then(|| Field::join(&report_fields(!ended.succeeded())));
        let query = JobQuery { fields };
        let job: JobJson = context.between_polls().request(ShowJob(JobId(id))).query(&query).send_as().await?;
        if job.status == ended.status {
            return Ok(job);
        }
        // The job was just retried.
        known = LastSeen::default();
    }
}

/// Finds out what keeps a job waiting.
#[derive(Default)]
pub struct BlockerLookup {
    status: JobStatus,
    /// The job, while it waits for its dependencies.
    dependent: Option<JobJson>,
    warned_at: Option<Instant>,
    /// The messages that were already printed.
    reported: BTreeSet<String>,
}

impl BlockerLookup {
    /// Keeps a poll short while the job can become stuck, which does not change the job.
    pub fn shorten(&self, poll: Duration) -> Duration {
        if self.dependent.is_some() { poll.min(BATCH_POLL_INTERVAL) } else { poll }
    }

    /// Returns the job if it is stuck. Otherwise, prints each reason for a potentially long wait once. `changed` is the
    /// job if it has changed.
    pub async fn check(
        &mut self,
        context: &CliContext,
        id: u64,
        changed: Option<&JobJson>,
    ) -> Result<Option<JobJson>, CliError> {
        if let Some(job) = changed {
            self.status = job.status.clone();
            self.dependent = awaits_dependencies(job).then(|| job.clone());
        }
        if self.dependent.is_some() && !CauseReporter::default().report(context, &[id]).await?.is_empty() {
            return Ok(self.dependent.take());
        }

        if self.dependent.is_none() || self.warned_at.is_none_or(|at| at.elapsed() >= LONG_POLL_TIMEOUT) {
            self.warned_at = Some(Instant::now());
            self.warn(context, id, changed).await?;
        }
        Ok(None)
    }

    async fn warn(&mut self, context: &CliContext, id: u64, changed: Option<&JobJson>) -> Result<(), CliError> {
        match (&self.status, changed) {
            (JobStatus::Blocked, _) => self.warn_of_blockers(context, id, changed).await,
            // Most queued jobs run soon. So the reason is printed only if the job has not changed during a whole poll.
            (JobStatus::Queued, None) => self.warn_of_reasons(context, id).await,
            (JobStatus::Delayed, None) => self.report_retry_time(context, id).await,
            _ => Ok(()),
        }
    }

    /// Checks the blockers each time, because the job itself does not change when one of them is suspended.
    async fn warn_of_blockers(
        &mut self,
        context: &CliContext,
        id: u64,
        changed: Option<&JobJson>,
    ) -> Result<(), CliError> {
        // This response also lists indirect blockers and those within a group.
        let why = context.between_polls().request(WhyJob(JobId(id))).send().await?;
        suspended_causes(&why)
            .into_iter()
            .for_each(|blocker| self.print_once(context, suspended_blocker_message(id, blocker)));
        // Most suspensions are brief, so report only those that last for a whole poll.
        if changed.is_none() {
            suspended::describe(&why).into_iter().for_each(|note| self.print_once(context, note));
        }
        Ok(())
    }

    /// Reports when a delayed job is due, so that a user who follows a failed command sees the pending retry.
    async fn report_retry_time(&mut self, context: &CliContext, id: u64) -> Result<(), CliError> {
        let fields = [Field::Id, Field::Status, Field::State, Field::ReadyAt, Field::ErrorLine];
        let job = context.between_polls().read_job(id, &fields).await?;
        if let Some(at) = job.ready_at.filter(|_| job.status == JobStatus::Delayed) {
            self.print_once(context, describe_delay(&job, at));
        }
        Ok(())
    }

    fn print_once(&mut self, context: &CliContext, text: String) {
        if !self.reported.contains(&text) {
            context.output.note(&text);
            self.reported.insert(text);
        }
    }

    async fn warn_of_reasons(&mut self, context: &CliContext, id: u64) -> Result<(), CliError> {
        let job = context.between_polls().read_job(id, &[Field::WaitReasons]).await?;
        let reasons = job.wait_messages().join("; ");
        if !reasons.is_empty() {
            self.print_once(context, format!("job {id} is waiting: {reasons}"));
        }
        Ok(())
    }
}

/// Prints one finished job as a row.
fn report(context: &CliContext, job: &JobJson) -> Result<(), CliError> {
    if context.output.is_json() {
        let outcome =
            json!({ "id": job.id(), "status": job.status, "state": job.state(), "exit_code": job.exit_code() });
        return Ok(context.output.json(&outcome)?);
    }
    if context.output.is_terminal() {
        return Ok(context.output.line(&describe_outcome(job))?);
    }
    let code = job.exit_code().map_or_else(|| "-".to_owned(), |code| code.to_string());
    let state = state_name(job.state());
    Ok(context.output.rows(&[], &[vec![job.id().to_string(), state.to_owned(), code]])?)
}
