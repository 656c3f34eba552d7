//! `raftq submit`: submits one job from flags, or many from a file.

mod batch_deps;
mod bulk;
mod cwd;
mod job_reader;
mod json_splitter;
mod no_worker_warning;
mod resolve_program;
pub mod spec_args;
mod spec_size;
mod stale_failures;
mod warnings;

use std::path::PathBuf;

use raftq_api::{JobView, Spec, SubmitAnswer, SubmitRequest, SubmitResult};
use raftq_client::Method;
use serde_json::json;

use self::{cwd::resolve_working_dir, job_reader::InputFormat, warnings::UnchangedJobs};
use super::{
    wait::{self, ctrl_c::PendingJobs},
    watch,
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::input::InputFile,
};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("many").args(["file", "commands"]))]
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
    /// Submit either all jobs in the file or none
    #[arg(help_heading = "Multiple jobs", long, requires = "many")]
    atomic: bool,
    /// Skip jobs whose command or --unique key has already succeeded, and retry matching jobs that failed
    #[arg(help_heading = "Deduplication", long)]
    once: bool,
    /// Number of jobs per request, up to 10000
    #[arg(
        help_heading = "Multiple jobs",
        long,
        value_name = "N",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    batch: u32,
    /// Wait for the job to finish, and exit with the command's exit code
    #[arg(help_heading = "Waiting for the result", long, short)]
    wait: bool,
    /// Wait like --wait, and print the job's log and output
    #[arg(help_heading = "Waiting for the result", long, conflicts_with_all = ["file", "commands"])]
    follow: bool,
}

/// `raftq run`: submits a job and follows it, as if the command ran locally.
pub async fn submit_and_follow(context: &CliContext, args: SubmitArgs) -> CliResult {
    let is_one = args.file.is_none() && args.commands.is_none();
    Box::pin(run(context, SubmitArgs { follow: is_one, wait: true, ..args })).await
}

pub async fn run(context: &CliContext, args: SubmitArgs) -> CliResult {
    args.spec.warnings().iter().for_each(|remark| context.output.note(remark));
    if !args.wait && !args.follow && context.wait_deadline().is_some() {
        context.output.note("--timeout limits how long this command waits; to limit the job, use --time-limit");
    }
    let once = args.once;
    let named = args.spec.references();
    let queue = args.spec.queue();
    if let Some(file) = args.file.as_ref().or(args.commands.as_ref()) {
        let input = InputFile::open(file)?;
        let form = match args.commands {
            Some(_) => InputFormat::Commands(Box::new(args.spec.with_command_key(once).into_template()?)),
            // If the current directory was deleted, or its name is not UTF-8, the jobs get no directory.
            None => InputFormat::Specs { directory: resolve_working_dir(None).ok().map(|directory| directory.path) },
        };
        let (atomic, batch, wait) = (args.atomic, args.batch as usize, args.wait);
        let plan = bulk::BulkOptions { input, form, atomic, once, batch, wait, named };
        return bulk::run(context, plan).await;
    }
    let spec = args.spec.with_command_key(once).into_spec()?;
    let mut result = submit_one(context, &spec, once).await.map_err(CliError::with_flag_names)?;
    if let (id, true) = into_accepted(&result).map_err(CliError::with_flag_names)? {
        let remark = match once {
            true => once_message(context, id).await,
            false => unique_key_message(context, id, &spec, &mut result).await?,
        };
        let mut kept = UnchangedJobs::default();
        kept.add(&result);
        kept.warnings().chain([remark]).for_each(|remark| context.output.note(&remark));
    }
    let (id, existed) = into_accepted(&result).map_err(CliError::with_flag_names)?;
    print_job_id(context, id, existed, args.follow)
        .map_err(|failure| failure.with_progress(format!("job {id} is submitted")))?;
    if !existed {
        named.warn(context, id).await;
        no_worker_warning::warn_if_unserved(context, id, queue.as_deref()).await;
    }
    match (args.wait, args.follow) {
        (_, true) => PendingJobs::new(&[id]).unless_interrupted(context, Box::pin(watch::follow(context, id))).await,
        (true, false) => wait::wait_for_job(context, id).await,
        (false, false) => Ok(ExitKind::Ok),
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

async fn submit_one(context: &CliContext, spec: &Spec, once: bool) -> Result<SubmitResult, CliError> {
    let request = SubmitRequest { jobs: vec![spec.clone()], once, ..SubmitRequest::default() };
    let answer: SubmitAnswer = context.write(Method::POST, "/v1/jobs", &request).await?;
    Ok(answer.results.into_iter().next().unwrap_or_default())
}

/// Describes how `--once` handled the existing job.
async fn once_message(context: &CliContext, id: u64) -> String {
    // A submit-only token cannot read jobs.
    let job: JobView =
        context.read(&format!("/v1/jobs/{id}"), &[("fields", "status".to_owned())]).await.unwrap_or_default();
    match job.status.as_deref() {
        Some("success") => format!("nothing new to run: job {id} is the same and has succeeded"),
        Some("buried" | "error") => format!("job {id} is the same, and does not run for now: see `raftq why {id}`"),
        _ => format!("job {id} is the same, so no other was submitted; if it had failed, it runs again"),
    }
}

/// Handles the live job that holds the unique key. A failed job is retried or replaced according to this spec.
/// Otherwise, that job would keep the key and block every nightly submission until an operator intervened. A job that
/// must not run twice is left to the user.
async fn unique_key_message(
    context: &CliContext,
    id: u64,
    spec: &Spec,
    result: &mut SubmitResult,
) -> Result<String, CliError> {
    let fields = [("fields", "status,rerun_on_loss".to_owned())];
    // A submit-only token cannot read jobs.
    let job = async || context.read::<JobView>(&format!("/v1/jobs/{id}"), &fields).await.unwrap_or_default();
    let before = job().await;
    if before.status.as_deref() != Some("buried") {
        return Ok(format!("job {id} already has this unique key; no other was submitted"));
    }
    if before.rerun_on_loss != Some(false) {
        *result = submit_one(context, spec, true).await?;
    }
    if result.id.is_some_and(|now| now.0 != id) {
        // Submit without `once`, which would match a successful job from an earlier night.
        if result.existed == Some(true) {
            *result = submit_one(context, spec, false).await?;
        }
        return Ok(format!(
            "job {id} had this unique key and had failed; a new one takes its place, and waits as you say now"
        ));
    }
    Ok(match job().await.status.as_deref() == Some("buried") {
        true => format!(
            "job {id} has this unique key and has failed or was set aside, so nothing runs: see `raftq why {id}`"
        ),
        false => format!("job {id} has this unique key and had failed; it runs again"),
    })
}

/// Returns the ID and whether the job already existed, or the job's rejection.
fn into_accepted(result: &SubmitResult) -> Result<(u64, bool), CliError> {
    match (result.id, &result.error) {
        (Some(id), _) => Ok((id.0, result.existed == Some(true))),
        (None, Some(error)) => Err(CliError::Rejected(error.clone())),
        (None, None) => Err(anyhow::anyhow!("a submission was answered with neither an id nor an error").into()),
    }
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
    fn job_file_rejects_spec_flags() {
        for line in ["submit --file jobs.jsonl -q etl", "submit --file jobs.jsonl -- ls", "submit -f - --retries 2"] {
            assert!(TestCli::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
        assert!(TestCli::try_parse_from("submit --file - --wait --atomic".split(' ')).is_ok());
    }
}
