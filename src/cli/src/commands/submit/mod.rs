//! `raftq submit`: submits one job from flags, or many from a file, an array or a table.

mod array;
mod batch_deps;
mod bulk;
mod dry_run;
mod files;
mod ignored_settings;
mod job_reader;
mod keyed;
mod list_plan;
mod no_worker_warning;
mod plan;
mod session_keys;
mod spec_size;
mod spec_stream;
mod table;

use std::path::PathBuf;

use raftq_api::{Field, JobStatus, Spec, SubmitAnswer, SubmitOutcome, SubmitRequest, endpoints::SubmitJobs};
use raftq_client::EndpointCall;
use serde_json::json;

use self::{
    array::ArrayIndexes,
    ignored_settings::IgnoredSettings,
    job_reader::JobList,
    keyed::{KeyArgs, KeyedList, KeyedPlan, Purpose},
    table::TableJobs,
};
use crate::{
    context::{CliContext, running_job},
    error::{CliError, CliResult, ExitKind},
    job_output,
    parse::input::InputFile,
    requests::batches,
    spec_args::{self, conflict_args::ConflictArgs, cwd::resolve_working_dir, warnings::References},
    waiting::{self, ctrl_c::PendingJobs},
};

const NO_GROUP: &str = "cannot start a new batch: the jobs have no group; add --group NAME";

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("many").args(["file", "commands", "array", "table"]))]
pub struct SubmitArgs {
    #[command(flatten)]
    spec: spec_args::SpecArgs,
    /// Read JSON job specs from this file, or from standard input with `-`. Cannot be combined with the flags that
    /// describe a job
    #[arg(help_heading = "Multiple jobs", long, short, value_name = "FILE", conflicts_with_all = spec_args::flags())]
    file: Option<PathBuf>,
    /// Submit one job per shell command in this file, or in standard input with `-`. The other flags apply to every job
    #[arg(
        help_heading = "Multiple jobs",
        long,
        value_name = "FILE",
        conflicts_with_all = ["file", "command", "shell", "sleep", "kind", "args", "body", "text", "unique"]
    )]
    commands: Option<PathBuf>,
    /// Submit one job per index, with the index in RAFTQ_INDEX. Accepts up to a million indexes, such as `1-1000`,
    /// `0-99:10` or `1,5,10-19`. Without --group, the jobs get a generated group [default: one job]
    #[arg(
        help_heading = "Multiple jobs",
        long,
        value_name = "INDEXES",
        conflicts_with_all = ["kind", "args", "body", "text", "unique"]
    )]
    array: Option<ArrayIndexes>,
    /// Submit one job per row of a CSV, TSV or JSON Lines file. `-` is standard input. `{NAME}` in the command's
    /// arguments, --shell, --name, --env, --cwd, file paths and resource requests becomes the value of the column NAME,
    /// which is also in RAFTQ_PARAM_NAME. Without --group, the jobs get a generated group
    #[arg(
        help_heading = "Multiple jobs",
        long,
        value_name = "FILE",
        conflicts_with_all = ["kind", "args", "body", "text", "sleep", "unique"]
    )]
    table: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    /// Submit either all jobs in the file, array or table, or none
    #[arg(help_heading = "Multiple jobs", long, requires = "many")]
    atomic: bool,
    /// Start a new batch in each group of the jobs, even if there are no jobs or the previous batch is unfinished
    #[arg(help_heading = "Multiple jobs", long)]
    new_batch: bool,
    /// Check the jobs and print the first ten commands, without submitting anything. With --key or --once,
    /// also print which jobs would be kept, added, replaced and removed
    #[arg(help_heading = "Multiple jobs", long)]
    dry_run: bool,
    #[command(flatten)]
    conflict: ConflictArgs,
    /// Number of jobs per request, up to 10000
    #[arg(
        help_heading = "Multiple jobs",
        long = "per-request",
        value_name = "N",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    batch: u32,
    /// Wait for the job to finish, and exit with the command's exit code
    #[arg(help_heading = "Waiting for the result", long, short)]
    wait: bool,
    /// Wait like --wait, and print the job's log and output. With several jobs, print each job's output when the job
    /// finishes
    #[arg(help_heading = "Waiting for the result", long)]
    follow: bool,
}

/// The counterpart of [`bulk::BulkOptions`] for one job.
struct SingleJobOptions {
    keys: KeyArgs,
    conflict: ConflictArgs,
    new_batch: bool,
    dry_run: bool,
    waiting: WaitMode,
    references: References,
    /// The queue, if the user specified one.
    queue: Option<String>,
}

/// `raftq run`: submits a job and follows it, as if the command ran locally.
pub async fn submit_and_follow(context: &CliContext, args: SubmitArgs) -> CliResult {
    let is_file = args.file.is_some() || args.commands.is_some();
    Box::pin(run(context, SubmitArgs { follow: args.follow || !is_file, wait: true, ..args })).await
}

pub async fn run(context: &CliContext, args: SubmitArgs) -> CliResult {
    if running_job().is_none() && std::env::var_os("RAFTQ_SCHEDULED_AT").is_some() {
        return Err(CliError::usage(raftq_types::runner::LOST_RUN));
    }
    args.spec.warnings().iter().for_each(|remark| context.output.note(remark));
    if !args.wait && !args.follow {
        context.warn_about_timeout();
    }

    let SubmitArgs { mut conflict, keys, atomic, wait, follow, new_batch, dry_run, .. } = args;
    conflict.once |= keys.is_keyed();
    keys.files.check(keys.is_keyed())?;
    if keys.is_keyed() && args.file.is_none() && !args.spec.has_group() {
        return Err(CliError::usage("cannot use --key: keys belong to a group; add --group NAME"));
    }

    let references = args.spec.references();
    references.check(context).await?;

    let waiting = WaitMode::from_flags(wait, follow);
    let queue = args.spec.queue();
    let spec_args = args.spec.with_command_key(conflict.needs_key());
    let jobs = match (args.file, args.commands, args.array, args.table) {
        (Some(file), ..) => {
            // If the current directory was deleted, or its name is not UTF-8, the jobs get no directory.
            let directory = resolve_working_dir(None).ok().map(|directory| directory.path);
            let input = InputFile::open(&file)?;
            JobList::Specs {
                input: if keys.is_keyed() { input.make_rereadable()? } else { input },
                directory,
                is_keyed: keys.is_keyed(),
            }
        }
        (_, Some(file), ..) => {
            JobList::Commands { input: InputFile::open(&file)?, template: Box::new(spec_args.into_template()?) }
        }
        (.., Some(indexes), _) => {
            JobList::Array { indexes, template: Box::new(array::template(spec_args.into_spec()?)?) }
        }
        (.., Some(file)) => {
            let input = InputFile::open(&file)?;
            let jobs = Box::new(TableJobs::read(&input, spec_args)?);
            jobs.check_not_blank(context, &input, &keys)?;
            jobs.warnings().iter().for_each(|remark| context.output.note(remark));
            JobList::Table { input, jobs }
        }
        (None, None, None, None) => {
            let options = SingleJobOptions { keys, conflict, new_batch, dry_run, waiting, references, queue };
            return Box::pin(run_single_job(context, spec_args, options)).await;
        }
    };

    if new_batch && jobs.template().is_some_and(|template| template.spec.groups.is_empty()) {
        return Err(CliError::usage(NO_GROUP));
    }

    let batch = args.batch as usize;
    let options = bulk::BulkOptions { jobs, keys, atomic, new_batch, conflict, batch, waiting, references };
    if dry_run {
        return Box::pin(dry_run::run(context, options)).await;
    }
    Box::pin(bulk::run(context, options)).await
}

/// Submits the one job that the flags describe.
async fn run_single_job(context: &CliContext, args: spec_args::SpecArgs, options: SingleJobOptions) -> CliResult {
    let SingleJobOptions { keys, conflict, new_batch, dry_run, waiting, references, queue } = options;
    let mut spec = args.into_spec()?;
    conflict.apply(&mut spec);

    if new_batch && spec.groups.is_empty() {
        return Err(CliError::usage(NO_GROUP));
    }

    let purpose = if dry_run { Purpose::DryRun } else { Purpose::Submission };
    let mut plan = None;
    if keys.is_keyed() {
        check_spec(&spec)?;
        let mut list = KeyedList::of_job(&spec, &keys.key, purpose)?;
        list.files = files::FilePlan::of_job(&spec, &keys.files)?;
        plan = Some(Box::pin(KeyedPlan::read(context, list, &keys, new_batch)).await?);
    }

    if dry_run {
        return Box::pin(dry_run::print_job(context, spec, conflict, plan)).await;
    }
    if let Some(plan) = &mut plan {
        Box::pin(plan.begin(context)).await?;
    }
    if new_batch {
        start_batches(context, &spec).await?;
    }

    let submitted = match plan {
        Some(plan) => Box::pin(submit_keyed_job(context, spec, plan)).await,
        None => submit_job(context, spec, conflict.once).await,
    };
    let (id, existed) = submitted.map_err(CliError::with_flag_names)?;
    print_job_id(context, id, existed, waiting == WaitMode::WithOutput)
        .map_err(|failure| failure.with_progress(format!("job {id} was submitted")))?;

    if !existed {
        references.warn(context, id).await;
        no_worker_warning::warn_if_unserved(context, id, queue.as_deref()).await;
    }
    await_job(context, id, waiting).await
}

/// Validates the job first, because an empty batch counts as a success.
async fn start_batches(context: &CliContext, spec: &Spec) -> Result<(), CliError> {
    check_spec(spec)?;
    for group in &spec.groups {
        batches::start(context, group).await?;
    }
    Ok(())
}

fn check_spec(spec: &Spec) -> Result<(), CliError> {
    spec.clone().check().map_err(|rejection| CliError::Rejected(rejection.into()).with_flag_names())
}

/// What the command does after the submission.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitMode {
    No,
    ForOutcome,
    WithOutput,
}

impl WaitMode {
    fn from_flags(wait: bool, follow: bool) -> Self {
        if follow {
            Self::WithOutput
        } else if wait {
            Self::ForOutcome
        } else {
            Self::No
        }
    }
}

async fn await_job(context: &CliContext, id: u64, waiting: WaitMode) -> CliResult {
    match waiting {
        WaitMode::No => Ok(ExitKind::Ok),
        WaitMode::ForOutcome => waiting::wait_for_job(context, id).await,
        WaitMode::WithOutput => {
            PendingJobs::new(&[id]).unless_interrupted(context, Box::pin(job_output::follow(context, id))).await
        }
    }
}

/// Prints the id alone on its line, for `id=$(raftq submit ...)`.
fn print_job_id(context: &CliContext, id: u64, existed: bool, follow: bool) -> Result<(), CliError> {
    if context.output.is_json() {
        context.output.json(&json!({ "id": id, "existed": existed }))?;
    } else if follow {
        context.output.note(&format!("job {id}"));
    } else {
        context.output.line(&id.to_string())?;
    }
    Ok(())
}

/// Submits one job and reports how an existing job was handled. Returns the ID and whether the job already existed.
async fn submit_job(context: &CliContext, spec: Spec, once: bool) -> Result<(u64, bool), CliError> {
    let request = SubmitRequest { jobs: vec![spec], once, ..SubmitRequest::default() };
    let response: SubmitAnswer =
        context.request(SubmitJobs).map_call(from_running_job).body(&request).send_as().await?;
    let (id, existed) = accept(context, &response)?;
    if existed {
        context.output.note(&describe_existing(context, id, response.results[0].outcome).await);
    }
    Ok((id, existed))
}

/// Like [`submit_job`], with the plan's summary as the report.
async fn submit_keyed_job(context: &CliContext, mut spec: Spec, mut plan: KeyedPlan) -> Result<(u64, bool), CliError> {
    spec.unique = Some(plan.rows[0].unique.clone());
    plan.prune_before(context, 1, &[]).await?;

    let spec = serde_json::to_string(&spec).expect("specs encode");
    let response = bulk::send(context, &format!(r#""once":true,{}"jobs":[{spec}]"#, plan.fields(&[0]))).await?;
    let (id, existed) = accept(context, &response)?;
    plan.actions.record(response.results, |_| None);

    plan.finish(context, &[id]).await.map_err(|failure| failure.with_progress(format!("job {id} was submitted")))?;
    plan.report(context, None);
    Ok((id, existed))
}

/// Describes what the submission did with the job that has its unique key.
async fn describe_existing(context: &CliContext, id: u64, outcome: Option<SubmitOutcome>) -> String {
    match outcome {
        Some(SubmitOutcome::Retried) => return format!("job {id} has this unique key and had failed; it runs again"),
        Some(SubmitOutcome::Replaced) => return format!("job {id} has this unique key and was updated"),
        _ => {}
    }
    // A submit-only token cannot read jobs.
    match context.read_job(id, &[Field::Status]).await.unwrap_or_default().status {
        JobStatus::Success => format!("nothing new to run: job {id} has this unique key and has succeeded"),
        JobStatus::Buried | JobStatus::Error => {
            format!("job {id} has this unique key and has failed or is on hold, so nothing runs; see `raftq why {id}`")
        }
        _ => format!("job {id} already has this unique key; no new job was submitted"),
    }
}

/// Prints the warnings. Returns the ID and whether the job already existed, or the job's rejection.
fn accept(context: &CliContext, response: &SubmitAnswer) -> Result<(u64, bool), CliError> {
    let result = response.results.first().cloned().unwrap_or_default();
    let mut ignored = IgnoredSettings::default();
    ignored.add_warnings(response);
    ignored.add(&result);
    ignored.warnings().for_each(|warning| context.output.note(&warning));

    match (result.id, result.error) {
        (Some(id), _) => Ok((id.0, result.existed == Some(true))),
        (None, Some(error)) => Err(CliError::Rejected(error)),
        (None, None) => Err(anyhow::anyhow!("invalid response to the submission: expected an ID or an error").into()),
    }
}

/// Names the job whose command runs this CLI, so that the callbacks of its batch also wait for the new members.
fn from_running_job(call: EndpointCall<'_, SubmitJobs>) -> EndpointCall<'_, SubmitJobs> {
    call.map_call(|call| call.sent_by_job(running_job()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: SubmitArgs,
    }

    #[test]
    fn prune_without_key_is_rejected() {
        for flags in ["--once", "--on-conflict keep", "--debounce 1s"] {
            let line = format!("submit -g g --table t.csv --prune {flags} -- ls");
            assert!(TestCli::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }

    #[test]
    fn job_file_rejects_spec_flags() {
        for line in ["submit --file jobs.jsonl -q etl", "submit --file jobs.jsonl -- ls", "submit -f - --retries 2"] {
            assert!(TestCli::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
        assert!(TestCli::try_parse_from("submit --file - --wait --atomic".split(' ')).is_ok());
    }
}
