//! `raftq show`: shows all fields of one or more jobs.

mod piped;
mod steps;
mod view;

use raftq_api::{
    Field, JobId, OpRecord,
    endpoints::{ShowJob, ShowOutput, SummarizeSteps},
};

use super::wait;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{self, control_lines::without_control_lines},
    parse::{selector::SelectorArgs, units::IdRange},
    requests::{job_json::JobJson, resolve_selector},
};

/// Which fields of a job to show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DetailMode {
    All,
    /// Omits fields that have their default value.
    Brief,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct ShowArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Show every field, including fields that have their default value
    #[arg(long, short)]
    all: bool,
    /// Print only the command's standard output and standard error
    #[arg(long)]
    output: bool,
}

impl ShowArgs {
    /// Returns the jobs if only their output was requested.
    pub fn output_only_jobs(&self) -> Option<&SelectorArgs> {
        self.output.then_some(&self.select)
    }

    /// `show --output`.
    pub fn for_output(ids: Vec<IdRange>) -> Self {
        Self { select: SelectorArgs { ids, ..SelectorArgs::default() }, all: false, output: true }
    }
}

pub async fn run(context: &CliContext, args: ShowArgs) -> CliResult {
    let mut missing = false;
    let ids = resolve_selector::resolve_for_printing(context, &args.select).await?;
    let is_selection = args.select.ids.len() > 1 || args.select.is_by_property();
    for (index, id) in ids.into_iter().enumerate() {
        let printed = match args.output {
            true => print_output(context, id).await,
            false => print_job(context, id, index > 0, &args).await,
        };
        match printed {
            Ok(()) => {}
            Err(failure) if failure.rejection().is_some() && is_selection => {
                context.output.report_rejection("job", id, &failure.body());
                missing = true;
            }
            Err(failure) => return Err(failure),
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::ok_if(!missing))
}

async fn print_job(context: &CliContext, id: u64, is_later_job: bool, args: &ShowArgs) -> Result<(), CliError> {
    let job: &JobJson = &context.request(ShowJob(JobId(id))).send_decoded().await?;
    let workflow = match job.step_count {
        0 => None,
        _ => Some(context.request(SummarizeSteps(JobId(id))).send_decoded().await?),
    };
    if context.output.is_json() {
        let mut document = job.raw.clone();
        if let Some(workflow) = workflow {
            document["workflow"] = workflow.raw;
        }
        return Ok(context.output.json(&document)?);
    }
    if is_later_job {
        context.output.line("")?;
    }
    let mode = if args.all { DetailMode::All } else { DetailMode::Brief };
    if !context.output.is_terminal() {
        let mut record = piped::record(job, mode);
        record.extend(workflow.iter().flat_map(|workflow| steps::record(workflow)));
        return Ok(context.output.record(&record)?);
    }
    let render_context = context.output.render_context();
    context.output.details(&view::describe(job, mode, render_context.now))?;
    if let Some(workflow) = workflow {
        context.output.raw(steps::render(id, &workflow, render_context).as_bytes())?;
    }
    Ok(())
}

/// Prints the output of the running attempt so far, or of the last attempt.
async fn print_output(context: &CliContext, id: u64) -> Result<(), CliError> {
    let output = context.request(ShowOutput(JobId(id))).send_decoded().await?;
    if context.output.is_json() {
        return Ok(context.output.json(&output.raw)?);
    }
    if output.attempt == 0 {
        context.output.note(&format!("job {id} has not run yet"));
    }
    let stdout = output.stdout.as_deref().unwrap_or_default();
    let stderr = output.stderr.as_deref().unwrap_or_default();
    match context.output.is_terminal() {
        true => context.output.command_stdout(without_control_lines(stdout).as_bytes())?,
        false => context.output.command_stdout(stdout.as_bytes())?,
    }
    context.output.raw_stderr(stderr);
    if stdout.is_empty() || stderr.is_empty() {
        let job = context.read_job(id, &[Field::Id, Field::Ops]).await?;
        wait::report_output_files(context, &job);
    }
    Ok(())
}

/// Formats an op's result, unless the result is absent or 0.
fn describe_result(op: &OpRecord) -> Option<String> {
    let result = op.result.to_value();
    (!result.is_null() && result != 0).then(|| output::format_cell("result", &result))
}
