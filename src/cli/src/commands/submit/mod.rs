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
#[command(override_help = HELP, group = clap::ArgGroup::new("many").args(["file", "commands"]))]
pub struct SubmitArgs {
    #[command(flatten)]
    spec: spec_args::SpecArgs,
    /// Specs in JSON, one a line or each over several lines; `-` is standard input
    #[arg(long, short, value_name = "FILE", conflicts_with_all = spec_args::flags())]
    file: Option<PathBuf>,
    /// Shell lines, each a job with the flags of this submission; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "command", "shell", "sleep", "kind", "args", "body", "text", "unique"])]
    commands: Option<PathBuf>,
    /// Submit all of the file's jobs, or none
    #[arg(long, requires = "many")]
    atomic: bool,
    /// Submit only jobs whose command, or --unique KEY, has not succeeded yet
    #[arg(long)]
    once: bool,
    /// Jobs per request
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// Wait until the job has ended, and exit with its exit code
    #[arg(long, short)]
    wait: bool,
    /// Like --wait, and print the job's log and output
    #[arg(long, conflicts_with_all = ["file", "commands"])]
    follow: bool,
}

/// This help is handwritten so that it fits the smallest terminal and puts the common case first. A test compares the
/// text with the flags.
const HELP: &str = "\
Submit a job, or many. Prints the job's id.
  raftq submit -- ./extract --day 2026-11-20      run a command here
  raftq submit --wait --shell 'sort a | uniq > b' wait for its exit code
 what     -- COMMAND [ARG]..., or --shell LINE, or --sleep TIME, or --text TEXT
          or --body TEXT (or @FILE, @- for stdin), or --kind KIND --args JSON
          --cwd DIR  -e --env NAME=VALUE  --env-inherit (this shell's, below -e)
          --stdin-file FILE  --stdout FILE  --stderr FILE (there; %j: its id)
          --env-file FILE  --run-as USER  --time-limit TIME  --ram-limit SIZE
 many     -f --file FILE (JSON, - is stdin), or --commands FILE (shell lines)
          --atomic (all or none)  --batch N (a request)  --once (if not done)
 where    -q --queue NAME  -n --name NAME  -g --group NAME  --comment TEXT
          -p --priority N|high|low  --limit NAME[:N]  --meta JSON  --reason TEXT
          --unique KEY | --unique-command (one live job)  --until-start (waits)
 when     --delay TIME  --run-at TIME  -d --depends ID[:success,...]|group:NAME
 failing  -r --retries N  --backoff BASE[..CAP]  --no-retry-after TIME
          --on-failure bury|error  --no-rerun-on-loss  --lost-limit N
          --on-failure-run COMMAND (stdin: what failed; '': none)  --lease TIME
 needs    --cores N  --ram SIZE  --disk SIZE  --time TIME  --resource-group NAME
          --needs-override 0|1|2 (what was learned, the larger, these)
 then     -w --wait  --follow (print log and output too)  --keep-output
 common   --server HOST:PORT,...  --json  --timeout TIME  --local  --color WHEN
--time-limit ends the job; --time only plans; --timeout ends the wait for it.
TIME: 90, 90s, 5m, 6h, 2d. SIZE: 500, 500M, 2G. Repeat -e, -g, -d, --limit.
";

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
        (_, true) => PendingJobs::new(&[id]).unless_interrupted(context, watch::follow(context, id)).await,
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
    use clap::{CommandFactory, Parser};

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

    #[test]
    fn help_fits_one_screen_and_lists_every_flag() {
        // 24 lines of 80 characters, and a line for the prompt.
        assert!(HELP.lines().count() < 24, "{} lines", HELP.lines().count());
        let too_long = HELP.lines().find(|line| line.chars().count() > 80);
        assert_eq!(too_long, None);
        for argument in TestCli::command().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(HELP.contains(&format!("--{argument}")), "--{argument}");
        }
    }
}
