//! Submits jobs from a file, an array or a table in ordered batches.
//!
//! A regular file is fully validated before any job is submitted, so that the user can correct and resubmit the file. A
//! stream is submitted as it arrives. If a line cannot be read, the error reports the line to resume from.
//!
//! Batches are sent sequentially, so IDs increase with line numbers and each rejection maps to a known line.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{ErrorBody, Spec, SubmitAnswer, SubmitResult, endpoints::SubmitJobs, job_key};
use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;
use serde_json::{Value, json};

use super::{
    WaitMode,
    batch_deps::DependencyResolver,
    files::FilePlan,
    ignored_settings::IgnoredSettings,
    job_reader::{InputJob, JobList, JobReader, ParsedJob},
    keyed::{KeyArgs, KeyedList, KeyedPlan, Purpose},
    list_plan::ListPlan,
    spec_stream::SyntaxError,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind, exit_for_code},
    job_output::{self, OutputFilter},
    output::format::pluralize,
    parse::input::InputFile,
    requests::batches::{start, start_if_absent},
    spec_args::{conflict_args::ConflictArgs, warnings::References},
    waiting,
};

pub struct BulkOptions {
    pub jobs: JobList,
    pub keys: KeyArgs,
    pub atomic: bool,
    pub new_batch: bool,
    pub conflict: ConflictArgs,
    pub batch: usize,
    pub(super) waiting: WaitMode,
    /// The dependencies and limit groups that the shared flags reference.
    pub references: References,
}

/// This limit is well below the maximum request size of 16 MiB.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The size limit of a request. An atomic submission cannot be split, so reading more would be pointless.
const ATOMIC_BYTES_MAX: usize = 16 << 20;
/// The maximum number of invalid lines to report individually.
const ERRORS_REPORTED_MAX: usize = 20;

/// What is known about a list before any job is submitted.
#[derive(Default)]
pub struct PreparedList {
    /// See [`validate`].
    job_count: Option<u64>,
    pub keyed: Option<KeyedPlan>,
}

/// The result of the lines so far.
#[derive(Default)]
struct SubmitProgress {
    ids: Vec<u64>,
    /// The first and the last job that the submission created.
    created: Option<(u64, u64)>,
    existed: u64,
    refused: u64,
    ignored_settings: IgnoredSettings,
    /// The code of the last rejection, which determines the exit code if no job was accepted.
    code: Option<String>,
}

/// Returns the number of jobs, unless they come from a stream.
pub fn validate(context: &CliContext, options: &BulkOptions) -> Result<Option<u64>, CliError> {
    validate_flags(options).map_err(CliError::with_flag_names)?;
    match &options.jobs {
        JobList::Array { indexes, .. } => Ok(Some(indexes.0.len() as u64)),
        JobList::Table { .. } => validate_file(context, options).map(Some),
        list if list.input().is_some_and(InputFile::is_stream) => Ok(None),
        _ => validate_file(context, options).map(Some),
    }
}

/// Validates the jobs, and compares a list with `--key` or a table with `--once` with the existing jobs.
pub async fn prepare(
    context: &CliContext,
    options: &mut BulkOptions,
    purpose: Purpose,
) -> Result<PreparedList, CliError> {
    // A keyed table is compared first, so that only the rows that are sent have to be validated.
    let is_keyed_table = options.keys.is_keyed() && options.jobs.table().is_some();
    let mut prepared = PreparedList::default();
    if !is_keyed_table {
        prepared.job_count = validate(context, options)?;
    }

    if options.keys.is_keyed() {
        let mut list = KeyedList::of_list(&options.jobs, &options.keys.key, purpose)?;
        list.files = FilePlan::of_list(&options.jobs, &options.keys.files)?;
        let plan = Box::pin(KeyedPlan::read(context, list, &options.keys, options.new_batch)).await?;
        if let JobList::Table { jobs, .. } = &mut options.jobs {
            jobs.follow(context, &plan, options.new_batch).await?;
            prepared.job_count = validate(context, options)?;
        }
        prepared.keyed = Some(plan);
    } else if let JobList::Table { jobs, .. } = &mut options.jobs
        && options.conflict.once
    {
        Box::pin(jobs.find_earlier_jobs(context)).await?;
    }
    Ok(prepared)
}

pub async fn run(context: &CliContext, mut options: BulkOptions) -> CliResult {
    let mut prepared = prepare(context, &mut options, Purpose::Submission).await?;
    let mut batches = BatchReader::open(&options)?;
    if let Some(plan) = &mut prepared.keyed {
        Box::pin(plan.begin(context)).await?;
        batches.positions = options.jobs.sent_positions(plan.rows.len()).collect();
        batches.request_starts = plan.request_starts();
    } else if options.conflict.once {
        batches.plan = Some(ListPlan::new(Some(&options.jobs), Purpose::Submission));
    }

    let progress = context.output.progress(prepared.job_count, "submitted");
    let mut tally = SubmitProgress::default();
    let mut started = BTreeSet::new();

    while let Some(batch) =
        batches.next(prepared.keyed.as_ref()).map_err(|failure| tally.add_progress(failure, None))?
    {
        if options.new_batch {
            let starting = start_new_batches(context, &batches.groups, &mut started);
            starting.await.map_err(|failure| tally.add_progress(failure, None))?;
        }
        let lines = &batch.lines;
        let next = lines.first().map(|first| (options.jobs.position_name(), *first));
        if let Some(plan) = &mut batches.plan {
            plan.compare(context, false).await.map_err(|failure| tally.add_progress(failure, next))?;
        }
        if let Some(plan) = prepared.keyed.as_mut().filter(|_| tally.refused == 0) {
            let pruning = plan.prune_before(context, batches.count, &tally.ids);
            pruning.await.map_err(|failure| tally.add_progress(failure, None))?;
        }

        let mut answer = send(context, &batch.fields).await.map_err(|failure| tally.add_progress(failure, next))?;
        tally.ignored_settings.add_warnings(&answer);
        batches.links.record_results(&mut answer.results);

        let actions = prepared.keyed.as_mut().map(|plan| &mut plan.actions);
        let (result_lines, results) = match actions.or(batches.plan.as_mut().map(|plan| &mut plan.actions)) {
            Some(actions) => actions.record(answer.results, |position| options.jobs.finished_job(position)),
            None => (lines.clone(), answer.results),
        };
        tally.record(context, &options, &result_lines, results)?;
        progress.inc(lines.len() as u64);
    }
    progress.finish_and_clear();

    if tally.ids.is_empty() && tally.refused == 0 {
        start_empty_batches(context, &options).await?;
    }
    tally.report(context, &options)?;
    if let Some(plan) = &batches.plan {
        plan.report(context, &options.jobs);
    }
    if let Some(first) = tally.ids.first().filter(|_| tally.existed == 0) {
        batches.references.warn(context, *first).await;
    }

    // A rejected line has no job, so the job that it should have replaced must stay.
    if let Some(plan) = prepared.keyed.as_mut().filter(|_| tally.refused == 0) {
        plan.finish(context, &tally.ids).await.map_err(|failure| match failure {
            // Submitting again helps only if a request has failed.
            CliError::Rejected(_) => failure.with_progress("the jobs were submitted"),
            _ => failure.with_progress("the jobs were submitted; submit the list again"),
        })?;
        plan.report(context, options.jobs.table());
    }

    let exit = match options.waiting {
        WaitMode::ForOutcome if !tally.ids.is_empty() => waiting::wait_for_jobs(context, &tally.ids).await?,
        WaitMode::WithOutput if !tally.ids.is_empty() => {
            job_output::follow_many(context, &tally.ids, &OutputFilter::default()).await?
        }
        _ => return Ok(tally.exit()),
    };
    Ok(if tally.refused > 0 { ExitKind::Failed } else { exit })
}

/// Starts a batch in each group that has none from this submission yet.
async fn start_new_batches(
    context: &CliContext,
    groups: &BTreeSet<Arc<str>>,
    started: &mut BTreeSet<Arc<str>>,
) -> Result<(), CliError> {
    for group in groups {
        if started.insert(group.clone()) {
            start(context, group).await?;
        }
    }
    Ok(())
}

/// A list without jobs needs its batch too, or a wait or a callback would find no group, or a previous run's outcome.
async fn start_empty_batches(context: &CliContext, options: &BulkOptions) -> Result<(), CliError> {
    for group in options.jobs.template().into_iter().flat_map(|template| &template.spec.groups) {
        if options.new_batch {
            start(context, group).await?;
        } else {
            start_if_absent(context, group).await?;
        }
    }
    Ok(())
}

/// Validates the flags that all jobs share, so that an invalid flag is reported once instead of once per job.
fn validate_flags(options: &BulkOptions) -> Result<(), CliError> {
    let mut sample = match &options.jobs {
        JobList::Specs { .. } => return Ok(()),
        JobList::Commands { template, .. } => template.with_line("true".to_owned()),
        JobList::Array { template, .. } => template.with_index(0),
        JobList::Table { jobs, .. } => match (0..jobs.count()).find_map(|row| jobs.spec(row).ok()) {
            Some(spec) => spec,
            None => return Ok(()),
        },
    };
    options.conflict.apply(&mut sample);
    sample.check().map_err(|rejection| CliError::Rejected(rejection.into()))
}

/// Validates the entire file as the cluster would and returns the number of jobs. Reports all errors together.
fn validate_file(context: &CliContext, options: &BulkOptions) -> Result<u64, CliError> {
    let mut jobs = JobReader::open(&options.jobs)?;
    let (mut count, mut faults) = (0, Vec::new());
    let mut links = DependencyResolver::default();
    while let Some(job) = jobs.next().map_err(|failed| note_nothing_submitted(syntax_failure(&failed)))? {
        count += 1;
        let checked = match job.parsed {
            ParsedJob::Invalid(_, fault) => Err(fault),
            ParsedJob::Spec(spec) => links.check(&spec).and_then(|()| spec.check().map_err(ErrorBody::from)),
        };
        faults.extend(checked.err().map(|fault| (job.line, fault)));
    }

    match &*faults {
        [] => Ok(count),
        [(line, fault)] => Err(note_nothing_submitted(CliError::Rejected(at_line(*line, fault.clone())))),
        faults => {
            faults
                .iter()
                .take(ERRORS_REPORTED_MAX)
                .for_each(|(line, fault)| context.output.report_rejection("line", *line, fault));
            let message = format!("{} of {count} jobs have errors", faults.len());
            Err(note_nothing_submitted(CliError::usage(message)))
        }
    }
}

fn syntax_failure(failed: &SyntaxError) -> CliError {
    CliError::usage(format!("line {}: {}", failed.line, failed.message))
}

fn at_line(line: u64, fault: ErrorBody) -> ErrorBody {
    ErrorBody { message: format!("line {line}: {}", fault.message), ..fault }.with("line", line)
}

fn note_nothing_submitted(failure: CliError) -> CliError {
    let message = format!("{failure}; nothing was submitted");
    match failure {
        CliError::Rejected(fault) => CliError::Rejected(ErrorBody { message, ..fault }),
        _ => CliError::usage(message),
    }
}

/// The jobs of one request.
struct Batch {
    lines: Vec<u64>,
    /// The fields of the body. They are text, because the node must see invalid specs as written.
    fields: String,
}

pub async fn send(context: &CliContext, fields: &str) -> Result<SubmitAnswer, CliError> {
    let call = super::from_running_job(context.client.endpoint(SubmitJobs));
    Ok(call.encoded_body(format!("{{{fields}}}")).deadline(context.deadline()).send_raw().await?.json()?)
}

/// Splits the jobs of a file into requests, each as large as possible.
struct BatchReader<'p> {
    options: &'p BulkOptions,
    jobs: JobReader<'p>,
    atomic: bool,
    once: bool,
    /// With `--key`, the position in the plan of each job that is sent.
    positions: Vec<usize>,
    /// The positions of the jobs that begin a request.
    request_starts: BTreeSet<usize>,
    /// The number of jobs in the batches so far.
    count: usize,
    plan: Option<ListPlan>,
    links: DependencyResolver,
    references: References,
    groups: BTreeSet<Arc<str>>,
    /// A job that did not fit into the last batch.
    deferred: Option<InputJob>,
    /// A reading error. It is reported once the jobs before it have been submitted.
    failed: Option<SyntaxError>,
}

impl<'p> BatchReader<'p> {
    fn open(options: &'p BulkOptions) -> Result<Self, CliError> {
        Ok(Self {
            options,
            jobs: JobReader::open(&options.jobs)?,
            atomic: options.atomic,
            once: options.conflict.once,
            positions: Vec::new(),
            request_starts: BTreeSet::new(),
            count: 0,
            plan: None,
            links: DependencyResolver::default(),
            references: options.references.clone(),
            groups: BTreeSet::new(),
            deferred: None,
            failed: None,
        })
    }

    fn next(&mut self, keyed: Option<&KeyedPlan>) -> Result<Option<Batch>, CliError> {
        if let Some(failed) = &self.failed {
            let message = format!(
                "line {}: {}; the earlier lines were submitted, so fix this line and submit the rest",
                failed.line, failed.message
            );
            return Err(CliError::usage(message));
        }

        let (mut lines, mut list) = (Vec::new(), String::new());
        let mut record_bytes = 0;
        while let Some(job) = self.next_job(!lines.is_empty())? {
            self.atomic |= self.jobs.is_atomic();
            self.once |= self.jobs.is_once();
            let keyed_line = keyed.zip(self.positions.get(self.count).copied());
            let text = match &job.parsed {
                ParsedJob::Invalid(text, _) => text.to_string(),
                ParsedJob::Spec(spec) => {
                    self.groups.extend(spec.groups.iter().cloned());
                    let mut linked = self.links.resolve(spec, lines.len());

                    self.options.conflict.apply(&mut linked);
                    if let Some((plan, position)) = keyed_line {
                        linked.unique = Some(plan.rows[position].unique.clone());
                    } else if (self.once || self.options.conflict.needs_key()) && spec.unique.is_none() {
                        linked.unique = Some(job_key(spec).into());
                    }
                    serde_json::to_string(&linked).expect("specs encode")
                }
            };

            let is_full = lines.len() >= self.options.batch || list.len() + record_bytes + text.len() > BATCH_BYTES_MAX;
            if !lines.is_empty() && !self.atomic && (is_full || self.request_starts.contains(&self.count)) {
                // The job was already read, so it must become the first job of the next request.
                self.deferred = Some(job);
                break;
            }

            list.push_str(if lines.is_empty() { "" } else { "," });
            list.push_str(&text);
            lines.push(job.line);
            record_bytes += keyed_line.and_then(|(plan, at)| plan.files().record(at)).map_or(0, |record| record.len());
            self.count += 1;
            match (&mut self.plan, &job.parsed) {
                (Some(plan), ParsedJob::Spec(spec)) => plan.add(job.line, spec),
                (Some(plan), ParsedJob::Invalid(..)) => plan.add(job.line, &Spec::default()),
                (None, _) => {}
            }
            self.links.add(&job.parsed);

            if self.atomic && list.len() > ATOMIC_BYTES_MAX {
                let message = "cannot submit these jobs atomically: they exceed 16 MiB; split them into smaller lists";
                let error = ErrorBody::new(ErrorCode::TooLarge.as_str(), message);
                return Err(CliError::Rejected(at_line(job.line, error)));
            }
        }

        if lines.is_empty() {
            return Ok(None);
        }

        let environment = self.options.jobs.template().and_then(|template| template.environment.as_ref());
        let environment = environment.map(|environment| format!(r#""environment":{},"#, json!(environment)));
        let environment = environment.unwrap_or_default();
        let once = if self.once { r#""once":true,"# } else { "" };
        // The file can have gained lines since it was compared. The node then rejects the request for its missing revisions.
        let positions = self.positions.get(self.count - lines.len()..self.count).unwrap_or_default();
        let keys = keyed.map_or_default(|plan| plan.fields(positions));
        let earlier = self.links.earlier.filter(|_| self.once).map_or_default(|id| format!(r#""earlier":{id},"#));
        let fields = format!(r#""atomic":{},{earlier}{once}{keys}{environment}"jobs":[{list}]"#, self.atomic);
        Ok(Some(Batch { lines, fields }))
    }

    /// Returns the next job. If reading fails mid-batch, the batch stops here and the next call returns the error.
    fn next_job(&mut self, has_begun: bool) -> Result<Option<InputJob>, CliError> {
        if let Some(deferred) = self.deferred.take() {
            return Ok(Some(deferred));
        }
        match self.jobs.next() {
            Ok(job) => Ok(job),
            Err(failed) if has_begun && !self.atomic => {
                self.failed = Some(failed);
                Ok(None)
            }
            Err(failed) => Err(syntax_failure(&failed)),
        }
    }
}

/// Returns the group of an array or a table, whose name may have been generated.
fn sweep_group(options: &BulkOptions) -> Option<&str> {
    let template = options.jobs.template().filter(|_| options.jobs.is_sweep())?;
    template.spec.groups.first().map(|group| &**group)
}

impl SubmitProgress {
    /// Tallies the results and prints the IDs in a pipe. A command that waits prints each job when it finishes instead.
    fn record(
        &mut self,
        context: &CliContext,
        options: &BulkOptions,
        lines: &[u64],
        results: Vec<SubmitResult>,
    ) -> Result<(), CliError> {
        let print_ids = options.waiting == WaitMode::No && !context.output.is_terminal();
        for (line, result) in lines.iter().zip(results) {
            if let Some(id) = result.id {
                self.ids.push(id.0);
                if result.existed == Some(true) {
                    self.existed += 1;
                } else {
                    self.created = Some((self.created.map_or(id.0, |(first, _)| first), id.0));
                }
                self.ignored_settings.add(&result);
            }

            if let Some(error) = &result.error {
                self.refused += 1;
                self.code = Some(error.code.to_string());
                context.output.report_rejection(options.jobs.position_name(), *line, error);
            }

            if context.output.is_json() {
                let mut value = json!(result);
                value[options.jobs.position_name()] = Value::from(*line);
                if let Some(group) = sweep_group(options) {
                    value["group"] = group.into();
                }
                context.output.json(&value)?;
            } else if print_ids && let Some(id) = result.id {
                context.output.line(&id.to_string())?;
            }
        }
        Ok(())
    }

    /// Prints a summary on a terminal. In a pipe, the IDs were already printed.
    fn report(&self, context: &CliContext, options: &BulkOptions) -> Result<(), CliError> {
        if let Some(input) = options.jobs.input().filter(|_| self.ids.is_empty() && self.refused == 0) {
            context.output.note(&format!("there are no jobs in {}", input.name()));
        }
        if self.refused > 0 && !self.ids.is_empty() {
            let advice = if options.conflict.once {
                "fix the errors and submit the whole list again"
            } else {
                "resubmit only the rejected jobs"
            };
            context.output.note(&format!("the other jobs were submitted; {advice}"));
        }
        self.ignored_settings.warnings().for_each(|remark| context.output.note(&remark));

        if !context.output.is_terminal() {
            return Ok(());
        }

        let range = match self.created {
            Some((first, last)) if first != last => format!(", {first} to {last}"),
            Some((only, _)) => format!(", job {only}"),
            None => String::new(),
        };
        let new = self.ids.len() as u64 - self.existed;
        let others = [(self.existed, "existed"), (self.refused, "rejected")].into_iter().filter(|other| other.0 > 0);
        let others: String = others.map(|(count, label)| format!("; {count} {label}")).collect();
        let group = sweep_group(options).map_or_default(|group| format!(", in group {group}"));
        context.output.line(&format!("{} submitted{range}{group}{others}", pluralize(new, "job")))?;
        Ok(())
    }

    fn exit(&self) -> ExitKind {
        match &self.code {
            Some(code) if self.ids.is_empty() => exit_for_code(code),
            Some(_) => ExitKind::Failed,
            None => ExitKind::Ok,
        }
    }

    /// Adds to a failure which jobs were submitted, and with which line to continue.
    fn add_progress(&self, failure: CliError, next: Option<(&str, u64)>) -> CliError {
        let Some(last) = self.ids.last() else { return failure };
        let done = format!("{} jobs were already submitted, ending with job {last}", self.ids.len());
        // If the outcome of a request is unknown, its jobs may or may not have been submitted.
        let is_unknown = matches!(failure, CliError::Client(ClientError::OutcomeUnknown { .. }));
        match next.filter(|_| !is_unknown) {
            Some((name, position)) => failure.with_progress(format!("{done}; continue with {name} {position}")),
            None => failure.with_progress(done),
        }
    }
}
